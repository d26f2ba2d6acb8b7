"""After a crash, a journey waits for the jobs that may come back, although the data are right."""

import sys
from pathlib import Path

import pytest

from stormcellar import Postgres, Redis, Service, journey, run
from tests.support import programs
from tests.support.box_office import MARKS, post

pytestmark = [*MARKS, pytest.mark.usefixtures("shared_imports")]


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@journey(settle=3)
def credit(node):
    post(node, "/ann")


def search(bug, lease_s=10, in_thread="", celery=""):
    program = [sys.executable, "credits.py"]
    nodes = {"app": [*program, "{host}", "{port}"], "db": Postgres(), "queue": Redis()}
    if celery:
        nodes["worker"] = [sys.executable, "-m", "celery", "--app=credits", "worker", "--pool=solo"]
    elif not in_thread:
        nodes["worker"] = [*program, "work"]
    env = {"DB": "{db_url}", "REDIS": "{queue_url}", "BUG": bug, "LEASE_S": str(lease_s)}
    env |= {"IN_THREAD": in_thread, "CELERY": celery}
    prepare = {"app": [*program, "migrate"]}
    service = Service(nodes, env=env, prepare=prepare, cwd=Path(programs.__file__).parent)
    skipped = {"skip_aims": ["twins", "holds"], "skip_faults": ["restart", "reset"]}
    return run(service, credit, cluster="sim", seed=1, keep_going=False, shrink=False, **skipped)


@pytest.mark.parametrize("in_thread", ["", "yes"])
def test_late_duplicate_is_found(in_thread):
    result = search("yes", in_thread=in_thread)
    assert result.status == "invalid", result.text
    assert result.cause.kinds == ("crash: extra row in credits",), result.text


def test_timer_during_wait_is_correct():
    result = search("")
    assert result.valid, result.text
    assert "time alone changed credits" in result.text


def test_longer_lease_is_named():
    result = search("yes", lease_s=3600)
    assert "the workers had 18 s to recover" in result.text
    assert "3,600 s" in result.text


def test_pop_of_celery_is_named():
    result = search("", celery="yes")
    assert result.cause.kinds == ("broker: missing row in credits",), result.text
