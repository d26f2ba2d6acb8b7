"""gevent and eventlet. `test_like_linux.py` compares the simulator's loop with libev."""

import sys
from pathlib import Path
from urllib.request import urlopen

import pytest

from stormcellar import Postgres, Redis, Service, run
from tests.support.programs.snippets import Machine

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc")]
PROGRAMS = Path(__file__).parents[3] / "support/programs"
GUNICORN = [sys.executable, "-m", "gunicorn", "-k", "gevent", "-b", "{address}", "green_counter:app"]
MIGRATE = """import os, psycopg
with psycopg.connect(os.environ["DB_URL"]) as connection:
    connection.execute("CREATE TABLE totals (key text, total bigint)")"""


def read(node, key):
    with urlopen(f"{node.url}/{key}") as response:
        return int(response.read())


def add(node, key, amount):
    urlopen(f"{node.url}/{key}/{amount}", b"").close()


@pytest.mark.slow
@pytest.mark.needs("postgres", "redis-server")
@pytest.mark.parametrize(("locks", "status"), [("1", "valid"), ("", "invalid")])
def test_flask_under_gevent(locks, status, tmp_path, monkeypatch):
    """One worker loses an update only if its greenlets really take turns."""
    monkeypatch.chdir(tmp_path)
    env = {"DB_URL": "{db_url}", "CACHE_URL": "{cache_url}", "LOCKS": locks, "PYTHONPATH": str(PROGRAMS)}
    nodes = {"app": GUNICORN, "db": Postgres(), "cache": Redis()}
    service = Service(nodes, env=env, prepare={"app": [sys.executable, "-c", MIGRATE]})
    options = {"seed": 1, "time_limit": 0.3, "rate": 200, "faults": [], "shrink": False, "model": "counter"}
    result = run(service, {"read": read, "add": add}, cluster="sim", check_determinism=bool(locks), **options)
    assert result.status == status, result.text


def test_eventlet_is_refused_by_name(tmp_path):
    """The package has only the shape of eventlet."""
    (package := tmp_path / "eventlet").mkdir()
    (package / "__init__.py").write_text(
        "from eventlet import hubs\nfrom eventlet.patcher import monkey_patch"
    )
    (package / "hubs.py").touch()
    (package / "patcher.py").touch()
    with Machine(tmp_path) as machine:
        output = machine.run("import eventlet\nprint('imported')\neventlet.monkey_patch()")
    assert output.startswith("imported\n")
    assert "snippet.py:3: `eventlet.monkey_patch()` uses eventlet" in output
