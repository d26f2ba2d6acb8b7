"""What every data store must do. A further kind only needs a class like those here."""

import sqlite3
from contextlib import closing
from random import Random
from urllib.parse import urlsplit

import psycopg
import pymysql
import pytest
import redis

from stormcellar import Postgres, Redis, SQLite
from stormcellar.harness.statements.accesses import EVERYTHING, may_meet
from stormcellar.harness.statements.datastores.base import Role
from tests.support.seeds import seeds
from tests.support.servers import ChosenMySQL, running

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.needs("linux", "postgres", "mariadbd", "redis-server"),
]
TEXTS = ("", "a", "\\N", "NULL", 'a "b", (c)', "tab\tline\n", "\\\\", '\\""', "it's", "ünï $$ %s")


class SmallTable:
    server = Postgres
    old_rows = 0
    read, write = "SELECT value FROM pairs WHERE key = '{}'", "UPDATE pairs SET value = '' WHERE key = '{}'"
    begin, commit = "BEGIN", "COMMIT"

    def __init__(self, url):
        self.db = psycopg.connect(url, autocommit=True)
        self.db.execute("CREATE TABLE pairs (key text PRIMARY KEY, value text)")
        self.db.execute(
            "INSERT INTO pairs SELECT 'k' || n, n FROM generate_series(3, %s::int) n", [self.old_rows]
        )

    def put(self, key, value):
        upsert = "INSERT INTO pairs VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value = excluded.value"
        self.db.execute(upsert, [key, value])

    def remove(self, key):
        self.db.execute("DELETE FROM pairs WHERE key = %s", [key])

    def send(self, statement):
        self.db.execute(statement)

    def everything(self):
        return dict(self.db.execute("SELECT * FROM pairs").fetchall())


class LargeTable(SmallTable):
    old_rows = 600


class MySQLTable(SmallTable):
    server = ChosenMySQL
    read, write = (
        sql.replace("key", '"key"') for sql in (SmallTable.read, SmallTable.write)
    )  # a reserved word

    def __init__(self, url):
        url = urlsplit(url)
        login = {"user": url.username, "password": url.password, "database": url.path[1:]}
        self.db = pymysql.connect(host=url.hostname, port=url.port, autocommit=True, **login)
        self.send("CREATE TABLE pairs (`key` varchar(9) PRIMARY KEY, value text)")

    def put(self, key, value):
        self.send("REPLACE INTO pairs VALUES (%s, %s)", key, value)

    def remove(self, key):
        self.send("DELETE FROM pairs WHERE `key` = %s", key)

    def send(self, statement, *values):
        with self.db.cursor() as cursor:
            cursor.execute(statement, values)
            return cursor.fetchall()

    def everything(self):
        return dict(self.send("SELECT * FROM pairs"))


class SQLiteFile(SmallTable):
    server = SQLite
    journal_mode = "DELETE"

    def __init__(self, url):
        self.db = sqlite3.connect(url.removeprefix("sqlite:///"), isolation_level=None)
        self.db.executescript(f"PRAGMA journal_mode = {self.journal_mode}; PRAGMA synchronous = OFF")
        self.send("CREATE TABLE pairs (key text PRIMARY KEY, value text)")

    def put(self, key, value):
        self.db.execute("REPLACE INTO pairs VALUES (?, ?)", [key, value])

    def remove(self, key):
        self.db.execute("DELETE FROM pairs WHERE key = ?", [key])


class SQLiteWithLog(SQLiteFile):
    journal_mode = "WAL"


class Keys:
    server = Redis
    read, write = "GET {}", "SET {} 1"
    begin, commit = "MULTI", "EXEC"

    def __init__(self, url):
        self.db = redis.Redis.from_url(url, decode_responses=True, single_connection_client=True)
        self.put, self.remove, self.send = self.db.set, self.db.delete, self.db.execute_command

    def everything(self):
        return {key: self.db.get(key) for key in self.db.scan_iter()}


@pytest.fixture(scope="module", params=[SmallTable, LargeTable, MySQLTable, SQLiteFile, SQLiteWithLog, Keys])
def both(request):
    server = request.param.server()
    with running(server) as node, closing(server.state(node)) as state:
        application = request.param(server.url(node))
        with closing(application.db):
            yield application, state


def applied(changes, pairs):
    pairs = dict(pairs)
    for change in changes:
        assert change.key
        assert change.values != change.before
        if change.kind != "new":
            assert pairs.pop(change.before["key"]) == change.before["value"]
        if change.kind != "gone":
            assert change.values["key"] not in pairs
            pairs[change.values["key"]] = change.values["value"]
    return pairs


@pytest.mark.parametrize("seed", seeds(3))
def test_any_contents_in_any_order(both, seed):
    application, state = both
    random, points = Random(seed), [(state.read(), application.everything())]
    for _ in range(40):
        application.put(f"k{random.randrange(6)}", random.choice(TEXTS))
        application.remove(f"k{random.randrange(9)}")
        contents, pairs = random.choice(points)
        assert applied(state.changes(contents, state.read()), pairs) == application.everything()
        points.append((state.read(), application.everything()))
        if random.random() < 0.1:
            state.close()
        if random.random() < 0.5:
            state.restore(contents, shift_ids=random.random() < 0.5)
            assert application.everything() == pairs
            assert state.changes(contents, state.read()) == []


def test_only_commits_are_read(both):
    application, state = both
    before = state.read()
    application.send(application.begin)
    assert not state.is_busy()
    application.put("pending", "a")
    assert state.is_busy() == application.server.store.has_tables
    assert state.changes(before, state.read()) == []
    application.send(application.commit)
    assert not state.is_busy()
    [change] = state.changes(before, state.expired(before, state.read()))
    assert change.kind == "new"
    assert list(state.columns().get(change.table, change.values)) == list(change.values)


@pytest.mark.parametrize("application", [SmallTable, MySQLTable, SQLiteFile, Keys])
def test_statements_are_understood(application):
    store = application.server.store
    [read] = store.accesses(application.read.format("a"))
    [same], [other] = (store.accesses(application.write.format(key)) for key in "ab")
    assert (read.changes, same.changes) == (False, True)
    assert (may_meet(read, same), may_meet(read, other)) == (True, False)
    assert [(access.use, access.name) for access in store.accesses("FROBNICATE a")] == [("write", EVERYTHING)]
    assert Role.BEGINS in store.roles(application.begin)
    assert Role.COMMITS in store.roles(application.commit)
    assert store.wire().protocol == store.protocol
