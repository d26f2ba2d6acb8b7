"""Scenarios that send awkward statements through the real drivers."""

import asyncio
import datetime
import decimal
import uuid
from contextlib import suppress

from stormcellar import Scenario, operation

VALUES = [
    ("int", -7),
    ("float8", 1.5),
    ("bool", True),
    ("numeric", decimal.Decimal("10.50")),
    ("numeric", decimal.Decimal("-0.00012")),
    ("text", "it's $1 -- a  b"),
    ("date", datetime.date(2024, 1, 1)),
    ("time", datetime.time(10, 20, 30)),
    ("timestamp", datetime.datetime(1999, 1, 2, 3, 4, 5)),
    ("timestamptz", datetime.datetime(2024, 1, 2, 3, 4, 5, tzinfo=datetime.UTC)),
    ("interval", datetime.timedelta(days=2, seconds=30)),
    ("uuid", uuid.UUID(int=77)),
    ("bytea", b"\0\xff"),
    ("int[]", [[1, 2], [3, None]]),
    ("text[]", ["a b", 'c"', ""]),
]


class Echoes(Scenario):
    """Sends each value with psycopg in both formats, with psycopg2 and with asyncpg, and gets it back."""

    def __init__(self, db_url):
        self.url = db_url

    @operation
    def talk(self):
        import psycopg
        import psycopg2
        import psycopg2.extras

        psycopg2.extras.register_uuid()
        with psycopg.connect(self.url, autocommit=True) as db:
            for kind, value in VALUES:
                for binary, prepare in ((False, False), (True, True)):
                    db.execute(f"SELECT %s::{kind} AS echo, 0", [value], binary=binary, prepare=prepare)
        with psycopg2.connect(self.url) as db, db.cursor() as cursor:
            for kind, value in VALUES:
                cursor.execute(f"SELECT %s::{kind} AS echo, 0", [value])
        asyncio.run(self.with_asyncpg())

    async def with_asyncpg(self):
        import asyncpg

        db = await asyncpg.connect(self.url)
        for kind, value in VALUES:
            await asyncio.wait_for(db.fetch(f"SELECT $1::{kind} AS echo, 0", value), 5)
        await db.close()


class Pipelines(Scenario):
    def __init__(self, db_url, cache_url):
        self.url, self.cache_url = db_url, cache_url

    @operation
    def talk(self):
        self.with_psycopg()
        asyncio.run(self.with_asyncpg())
        for protocol in (2, 3):
            self.with_redis(protocol)

    def with_psycopg(self):
        import psycopg

        with psycopg.connect(self.url, autocommit=True) as db:
            db.execute("CREATE TEMP TABLE t (n int UNIQUE DEFERRABLE INITIALLY DEFERRED, password text)")
            with db.pipeline():
                for number in range(3):
                    db.execute("SELECT %s + 100", [number])
            with suppress(psycopg.Error), db.pipeline():
                db.execute("SELECT 1 / length(pg_sleep(0.01)::text)")
                db.execute("SELECT 'skipped'")
            with db.cursor().copy("COPY t (n) FROM STDIN") as copy:
                copy.write_row([1])
            with suppress(psycopg.errors.UniqueViolation):
                db.execute("INSERT INTO t (n, password) VALUES (%s, %s)", [1, "hunter2"])
            db.execute("UPDATE t SET password = %s RETURNING n, password", ["hunter2"])
            db.execute("SELECT 5; SELECT 6")

    async def with_asyncpg(self):
        import asyncpg

        db = await asyncpg.connect(self.url)
        with suppress(asyncpg.UndefinedTableError):
            await db.fetch("SELECT * FROM missing")
        await db.executemany("SELECT $1::int + 200", [(0,), (1,)])
        await db.close()

    def with_redis(self, protocol):
        import redis

        cache = redis.Redis.from_url(self.cache_url, protocol=protocol)
        listener = cache.pubsub()
        listener.subscribe("a", "b")
        listener.get_message(timeout=1)
        cache.publish("a", "news")
        listener.unsubscribe()
        cache.pipeline().set("state", "QUEUED").get("state").incr("state").execute(raise_on_error=False)
        cache.pipeline(transaction=False).get("state").get("nothing").execute()
        cache.hset("user", "password", "hunter2")
