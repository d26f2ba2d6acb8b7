"""A run shows nothing about a database that the application never queries."""

import sys

import psycopg
import pytest
import redis

from stormcellar import Postgres, Redis, Scenario, Service, operation, run

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.needs("linux", "cc", "postgres", "redis-server"),
]

MIGRATE = """
import sys, psycopg, redis
psycopg.connect(sys.argv[1]).execute("select 1")
redis.from_url(sys.argv[2]).set("version", 1)
"""


class Forgetful(Scenario):
    @operation(reads=True)
    def look(self): ...


class QueriesOnce(Forgetful):
    """Only before the kill, which resets the statistics of both servers."""

    def __init__(self, db_url, cache_url):
        with psycopg.connect(db_url) as db, redis.from_url(cache_url) as cache:
            db.execute("select 1")
            cache.get("version")


def run_of(app: type, cluster: str):
    migrate = [sys.executable, "-c", MIGRATE, "{db_url}", "{cache_url}"]
    service = Service({"app": app, "db": Postgres(), "cache": Redis()}, prepare=migrate)
    return run(service, cluster=cluster, seed=1, faults=["kill:db+cache"], time_limit=1)


@pytest.mark.parametrize(("cluster", "status"), [("local", "vacuous"), ("sim", "valid")])
def test_unused_databases_are_named(cluster, status):
    result = run_of(Forgetful, cluster)
    assert result.status == status, result.text
    assert any(note.startswith("db and cache never received a query") for note in result.notes)
    assert ("probably uses another server" in result.verdict.summary) == (cluster == "local")


@pytest.mark.parametrize("cluster", ["local", "sim"])
def test_query_before_a_kill_counts(cluster):
    result = run_of(QueriesOnce, cluster)
    assert result.valid, result.text
    assert not any("never received" in note for note in result.notes)
