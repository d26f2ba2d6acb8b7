"""The data that `prepare` makes once for all runs of a test with a database."""

import os
import sys
import time
from pathlib import Path

import pytest

from stormcellar import Postgres, Redis, Scenario, Service, operation, run

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux", "cc", "redis-server")]

SHORT = {"cluster": "sim", "seed": 1, "time_limit": 0.2, "rate": 20, "faults": []}
PREPARE = """
import os, pathlib, sys, time
data = pathlib.Path(sys.argv[1])
time.sleep(30)
(data / "place").write_text(str(data))
(data / "link").symlink_to(data / "place")
(data / "mode").write_text(os.environ["MODE"])
pathlib.Path("ended").write_text(str(time.time()))
"""


class Prepared(Scenario):
    def __init__(self, data):
        self.data = Path(data)
        self.age_s = time.time() - float(Path("ended").read_text())
        Path((self.data / "link").read_text(), "used").touch(exist_ok=False)

    @operation
    def look(self):
        assert (self.data / "used").exists()
        assert (self.data / "mode").read_text() == os.environ["MODE"]
        assert 0 < self.age_s < 3


@pytest.fixture
def service(tmp_path, monkeypatch):
    monkeypatch.setenv("MODE", "one")
    (tmp_path / "project").mkdir()
    prepare = {"app": [sys.executable, "-c", PREPARE, "{data}"]}
    return Service({"app": Prepared, "cache": Redis()}, prepare=prepare, cwd=tmp_path / "project")


def test_runs_have_their_own_data(service):
    result = run(service, **SHORT, runs=3, jobs=1)
    assert (result.status, result.runs.total()) == ("valid", 3), result.text


def test_each_call_prepares_again(service, monkeypatch):
    for mode in ("one", "two"):
        monkeypatch.setenv("MODE", mode)
        result = run(service, **SHORT)
        assert result.valid, result.text


@pytest.mark.needs("postgres")
def test_data_is_kept_until_inputs_change(tmp_path, monkeypatch):
    """Each call has a new `Postgres()`, and so would have a new password."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("STORMCELLAR_CACHE_MB", "200")
    monkeypatch.setenv("MODE", "one")
    (project := tmp_path / "project").mkdir()
    prepare = {"app": [sys.executable, "-c", PREPARE + "os.path.exists('settings.ini')", "{data}"]}

    def outcome():
        result = run(
            Service({"app": Prepared, "db": Postgres()}, prepare=prepare, cwd=project, clients=["app"]),
            **SHORT,
        )
        assert all(op.type != "fail" for op in result.history), result.text
        return (result.path / "nodes/app-prepare-0.log").exists(), result.history

    has_prepared, history = outcome()
    monkeypatch.setenv("PYTEST_CURRENT_TEST", "another")
    assert (has_prepared, outcome()) == (True, (False, history))
    (project / "settings.ini").touch()
    assert outcome()[0]
    monkeypatch.setenv("MODE", "two")
    assert outcome()[0]
