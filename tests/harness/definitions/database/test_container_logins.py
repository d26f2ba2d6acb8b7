"""The bundled clients take their login from a container."""

import pytest

from stormcellar.harness.definitions.database import lookup
from stormcellar.systems import Node, WrongSetting

pytestmark = [
    pytest.mark.slow,
    pytest.mark.needs("pip install redis", "pip install psycopg", "pip install pymongo"),
]


def in_container(name, environment, command=(), settings=()):
    database = lookup.create(name, settings)
    database.secret = ""
    database.read_container(environment, command)
    return database


@pytest.mark.parametrize(
    "command",
    [
        ["redis-server", "--requirepass", "it is", "--port", "7000"],
        ["sh", "-c", 'redis-server --port 7000 --requirepass "${PASS}"'],
    ],
)
def test_redis_options_in_command(command):
    redis = in_container("redis", {"PASS": "it is"}, command)
    assert (redis.secret, redis.port) == ("it is", 7000)


def test_postgresql_settings_win():
    environment = {"POSTGRES_USER": "app", "POSTGRES_PASSWORD": "secret"}
    postgresql = in_container("postgresql", environment)
    assert (postgresql.login["user"], postgresql.login["dbname"], postgresql.secret) == (
        "app",
        "app",
        "secret",
    )
    assert in_container("postgresql", environment, settings=["database=shop"]).login["dbname"] == "shop"


def test_mongodb_with_and_without_user():
    environment = {"MONGO_INITDB_ROOT_USERNAME": "root", "MONGO_INITDB_ROOT_PASSWORD": "secret"}
    login = {"username": "root", "password": "secret", "authSource": "admin"}
    assert (in_container("mongodb", environment).login, in_container("mongodb", {}).login) == (login, {})


@pytest.mark.parametrize("name", ["redis", "postgresql", "mongodb"])
def test_login_is_only_for_containers(name):
    with pytest.raises(WrongSetting):
        lookup.create(name, ["password=secret"]).files(Node("n1", "", 0), [])
