"""A restore gives back exactly what was saved, while other connections stay open."""

import os
import signal
import socket
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import psycopg
import pytest
import redis

from stormcellar import Node, Postgres, Redis
from stormcellar.harness.datastores.errors import NotRestorable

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


@contextmanager
def running(server):
    with TemporaryDirectory() as home, socket.create_server(("127.0.0.1", 0)) as probe:
        node = Node("db", "127.0.0.1", probe.getsockname()[1], home)
        os.mkdir(node.data)
        for name, text in server.files(node).items():
            Path(home, name).write_text(text)
        for words in server.prepare(node):
            subprocess.run(words, check=True, capture_output=True)
        probe.close()
        with subprocess.Popen(
            server.command(node), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as process:
            try:
                wait_for(server, node, process)
                yield node
            finally:
                process.send_signal(signal.SIGINT)


def wait_for(server, node, process):
    while process.poll() is None:
        with suppress(OSError):
            if server.has_started(node):
                return
        time.sleep(0.02)
    raise AssertionError("the server has exited")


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
        with pytest.raises(NotRestorable, match="schema"):
            state.restore(saved)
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
