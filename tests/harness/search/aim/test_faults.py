"""A journey meets stalls, SIGTERM, failed starts and a second crash."""

import sys
from pathlib import Path

import httpx
import pytest

from stormcellar import Postgres, Service, journey, run
from tests.support import programs
from tests.support.box_office import MARKS

pytestmark = [*MARKS, pytest.mark.usefixtures("shared_imports")]
PROGRAM = [sys.executable, str(Path(programs.__file__).with_name("laundry.py"))]


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@journey
def pay(node):
    httpx.post(f"{node.url}/pay").raise_for_status()


@journey(settle=10)
def wash(node):
    httpx.post(f"{node.url}/wash").raise_for_status()


def search(walk, bug, workers=0, cluster="sim", **options):
    nodes = {"app": [*PROGRAM, "serve", "{host}", "{port}"], "db": Postgres()}
    nodes |= {f"worker{number}": [*PROGRAM, "work"] for number in range(workers)}
    env = {"DB": "{db_url}", "BUG": bug, "POLL_S": "1" if cluster == "sim" else "0.05"}
    service = Service(nodes, env=env, prepare={"app": [*PROGRAM, "migrate"]})
    return run(service, walk, cluster=cluster, seed=1, shrink=False, **options)


def names(result):
    return [name for each in (result, *result.others) if each.cause for name in each.cause.kinds]


def test_short_stall_fails():
    result = search(pay, "card", skip_faults=["kill"])
    assert names(result) == ["stall: cards.spent"], result.text
    assert "if a request stalls for more than 5 s" in result.text
    assert "stall: cards.spent too low in POST /pay" in result.text


def test_fencing_token_passes():
    result = search(pay, "none", skip_faults=["reset"])
    assert result.valid, result.text


@pytest.mark.parametrize(
    ("bug", "workers", "skipped", "name"),
    [
        ("job", 2, ["kill", "restart"], "stall: extra row in washed"),
        ("shutdown", 1, ["kill", "slow"], "shutdown: missing row in washed"),
        ("abrupt", 1, ["kill", "slow"], "shutdown: missing row in washed"),
        ("deaf", 1, ["restart", "slow"], "failed start: missing row in washed"),
        ("rescue", 1, ["reset", "restart", "slow"], "crash: missing row in washed"),
    ],
)
def test_fault_of_a_worker(bug, workers, skipped, name):
    result = search(wash, bug, workers, skip_faults=skipped, skip_aims=["twins"])
    assert names(result) == [name], result.text


def test_sigterm_of_a_real_worker():
    quick = journey(settle=1)(wash.function)
    skipped = {"skip_faults": ["kill", "slow"], "skip_aims": ["twins", "holds"]}
    result = search(quick, "shutdown", workers=1, cluster="local", **skipped)
    assert names(result) == ["shutdown: missing row in washed"], result.text


def test_application_that_keeps_failing():
    result = search(pay, "priceless", skip_aims=["twins", "holds"])
    assert "failed start: POST /pay" in names(result), result.text


def test_correct_workers_pass():
    result = search(wash, "none", workers=2)
    assert result.valid, result.text
    assert "these faults: lost connections (they need a scenario); second crashes (the" in result.text
