"""A restore gives back exactly what was saved, while other connections stay open."""

import json

import psycopg
import pytest
import redis

from stormcellar import Postgres, Redis
from tests.support.servers import running

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux", "postgres", "redis-server")]
SCHEMA = """
CREATE SCHEMA other;
CREATE TABLE "it's" (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, body json, raw bytea, text text,
    double int GENERATED ALWAYS AS (2 * id) STORED);
CREATE TABLE other.children (parent int REFERENCES "it's" ON DELETE CASCADE);
CREATE TABLE parts (day int) PARTITION BY LIST (day);
CREATE TABLE part_one PARTITION OF parts FOR VALUES IN (1);
CREATE TABLE log (text text);
CREATE FUNCTION note() RETURNS trigger
    AS $$ BEGIN INSERT INTO log VALUES (TG_OP); RETURN NULL; END $$ LANGUAGE plpgsql;
CREATE TRIGGER noting AFTER INSERT OR DELETE ON "it's" FOR EACH ROW EXECUTE FUNCTION note();
INSERT INTO "it's" (body, raw, text)
    VALUES ('{"b":  1, "a": 2}', '\\x00ff', E'tab\\t\\\\N\\nünï'), ('null', NULL, '');
INSERT INTO other.children VALUES (1), (1);
INSERT INTO parts VALUES (1)
"""
TABLES = ('"it\'s"', "other.children", "parts", "log")


def test_postgres_is_restored_exactly():
    server = Postgres()
    with running(server) as node, psycopg.connect(server.url(node), autocommit=True) as db:

        def everything():
            return [db.execute(f"SELECT t::text FROM {table} t").fetchall() for table in TABLES]

        db.execute(SCHEMA)
        state, before = server.state(node), everything()
        saved = state.read()
        for change in (
            'DELETE FROM "it\'s" WHERE id = 1',
            "TRUNCATE parts",
            "UPDATE \"it's\" SET text = 'x'",
        ):
            db.execute(change)
            assert db.execute('INSERT INTO "it\'s" DEFAULT VALUES RETURNING id').fetchone() == (3,)
            state.restore(saved)
            assert everything() == before
        db.execute("ALTER TABLE log ADD more int")
        state.restore(saved)
        assert everything() == before
        state.close()


def test_redis_is_restored_exactly():
    server = Redis()
    with running(server) as node:
        first, second = (redis.Redis(node.host, node.port, db=number) for number in (0, 3))
        first.set(b"\xff\r\n", "a", ex=1000)
        second.rpush("list", 1, 2)
        state = server.state(node)
        saved = state.read()
        first.persist(b"\xff\r\n")
        first.set("more", 1)
        second.lpop("list")
        state.restore(saved)
        assert first.keys() == [b"\xff\r\n"]
        assert first.ttl(b"\xff\r\n") > 0
        assert second.lrange("list", 0, -1) == [b"1", b"2"]
        first.close()
        second.close()


def test_redis_values_are_whole():
    server = Redis()
    with running(server) as node, redis.Redis(node.host, node.port) as db:
        state = server.state(node)
        before = state.read()
        db.hset("hash:1", mapping={"b": 1, "a": "é"})
        db.rpush("list", b"\xff", r"b'\xff'")
        db.sadd("set", "b", "a")
        db.zadd("zset", {"a": 1.5})
        db.xadd("stream", {"n": 7}, id="1-1")
        db.set("lock", "1", ex=1000)
        changes = state.changes(before, state.expired(before, state.read()))
    assert {change.table: json.loads(change.values["value"]) for change in changes} == {
        "db:hash:?": {"a": "é", "b": "1"},
        "db:list": [repr(b"\xff"), repr(rb"b'\xff'")],
        "db:set": {"a": True, "b": True},
        "db:zset": {"a": "1.5"},
        "db:stream": [{"id": "1-1", "fields": {"n": "7"}}],
    }
