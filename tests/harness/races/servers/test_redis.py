"""`pytest --races` for an application that uses Redis."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import redis

from stormcellar.harness.races.servers.private_redis import Keys, PrivateRedis

pytestmark = [pytest.mark.real, pytest.mark.needs("redis-server")]


@pytest.fixture
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PrivateRedis]:
    server = PrivateRedis(tmp_path_factory.mktemp("r"))
    with server.running(shutil.which("redis-server")):
        yield server


def search(folder: Path, server: PrivateRedis, bug: str, **variables: str) -> tuple[int, str]:
    """The `server` plays the user's own, and must only get the commands of the tests' ordinary run."""
    shutil.copy(Path(__file__).parents[1] / "projects/rooms/checks.py", folder / "test_rooms.py")
    variables |= {"BUG": bug, "REDIS_URL": f"unix://:sesame@{server.path}?db=2"}
    words = ["-m", "pytest", "-p", "stormcellar.harness.pytest_plugin", "--races-db=sqlite"]
    with redis.Redis(unix_socket_path=str(server.path)) as client:
        client.config_set("requirepass", "sesame")
        env = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables}
        done = subprocess.run([sys.executable, *words], cwd=folder, env=env, capture_output=True, text=True)
        calls = {name: counts["calls"] for name, counts in client.info("commandstats").items()}
    assert (calls["cmdstat_flushdb"], calls["cmdstat_rpush"]) == (3, 1)
    return done.returncode, done.stdout + done.stderr


def test_races_beside_and_in_redis(tmp_path: Path, server: PrivateRedis) -> None:
    status, output = search(tmp_path, server, bug="1")
    assert status == 1, output
    assert "stock is 8 instead of 7" in output
    assert "value is 4 instead of 1" in output


def test_locks_of_redis_work(tmp_path: Path, server: PrivateRedis) -> None:
    status, output = search(tmp_path, server, bug="")
    assert status == 0, output
    assert "Of 5 places that write, 5 were searched." in output


def test_missing_server_has_remedy(tmp_path: Path, server: PrivateRedis) -> None:
    status, output = search(tmp_path, server, bug="1", PATH="")
    assert status == 5, output
    assert "apt install redis-server" in output


def test_queues_and_caches_are_no_data(server: PrivateRedis) -> None:
    with closing(Keys(server, compares_expiring=False)) as keys:
        keys.load([(b"RPUSH", b"jobs", b"a", b"b"), (b"SET", b"text", b'["a", "b"]')])
        before = keys.read()
        keys.load([(b"RPUSH", b"jobs", b"b", b"c", b"a"), (b"SET", b"text", b'["b", "a"]')])
        with redis.Redis(unix_socket_path=str(server.path)) as client:
            client.set("cached", 1, ex=600)
        changes = keys.changes(before, keys.read())
    assert [(change.table, change.kind, change.values["value"]) for change in changes] == [
        ("redis:jobs", "new", "c"),
        ("redis:text", "changed", '["b", "a"]'),
    ]
