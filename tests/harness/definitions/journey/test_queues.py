"""A job is an operation of a journey, whichever library runs it."""

import sys
from pathlib import Path

import pytest

from stormcellar import Postgres, Redis, Service, journey, run
from tests.support import programs
from tests.support.box_office import MARKS, post

pytestmark = [*MARKS, pytest.mark.usefixtures("shared_imports")]
WORKERS = {
    "celery": ["-m", "celery", "--app=dispatch", "worker", "--concurrency=1"],
    "rq": ["-m", "rq.cli", "worker", "--url={queue_url}", "--worker-class=rq.SimpleWorker"],
    "dramatiq": ["-m", "dramatiq", "dispatch", "--processes=1", "--threads=2"],
    "arq": ["-m", "arq", "dispatch.settings"],
    "table": ["dispatch.py", "work"],
}
NO_CRASHES = {"skip_aims": ["steps"]}
"""Without an outbox, a crash between the commit and the queue really loses the job."""


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@journey
def order_and_cancel(node):
    post(node, "/order/lamp")
    post(node, "/cancel/lamp")


@journey
def only_order(node):
    post(node, "/order/lamp")


def search(
    queue, bug, walk=order_and_cancel, workers=1, poll_s=1, job_s=0, timer="", shrink=False, **options
):
    nodes = {"app": [sys.executable, "dispatch.py", "{host}", "{port}"], "db": Postgres()}
    nodes |= {f"worker{number}": [sys.executable, *WORKERS[queue]] for number in range(workers)}
    env = {"DB": "{db_url}", "QUEUE": queue, "BUG": bug, "POLL_S": str(poll_s), "JOB_S": str(job_s)}
    env["TIMER"] = timer
    if timer or queue not in ("table", "thread"):
        nodes["queue"], env["REDIS"] = Redis(), "{queue_url}"
    prepare = {"app": [sys.executable, "dispatch.py", "migrate"]}
    service = Service(nodes, env=env, prepare=prepare, cwd=Path(programs.__file__).parent)
    return run(service, walk, cluster="sim", seed=1, keep_going=False, shrink=shrink, **options)


@pytest.mark.parametrize("queue", ["celery", "rq", "dramatiq", "arq", "table"])
def test_correct_job_passes(queue):
    result = search(queue, "none", **NO_CRASHES)
    assert result.valid, result.text
    assert "did nothing" not in result.text
    assert "did not reach" not in result.text


@pytest.mark.parametrize(
    ("queue", "bug", "name"),
    [
        ("celery", "unlocked", "race: extra row in refunds"),
        ("rq", "early", "race: missing row in parcels, orders.state"),
        ("dramatiq", "careless", "race: extra row in parcels"),
        ("arq", "early", "race: missing row in parcels, orders.state"),
        ("table", "careless", "race: extra row in parcels"),
    ],
)
def test_race_of_job_is_found(queue, bug, name):
    result = search(queue, bug, skip_aims=["steps", "twins"], shrink=queue == "celery")
    assert result.status == "invalid", result.text
    assert result.cause.kinds == (name,), result.text
    if (queue, bug) == ("rq", "early"):  # its worker has been waiting for a job since before the try
        assert "Task sent before the commit" in result.text


@pytest.mark.parametrize("bug", ["unlocked", "none"])
def test_two_workers_share_a_job(bug):
    result = search("table", bug, only_order, workers=2, **NO_CRASHES)
    assert result.valid if bug == "none" else result.cause.kinds == ("race: extra row in parcels",), (
        result.text
    )


@pytest.mark.parametrize(("bug", "status"), [("unlocked", "invalid"), ("none", "valid")])
def test_idle_worker_keeps_its_lock(bug, status):
    walk = journey(settle=5)((only_order if bug == "none" else order_and_cancel).function)
    result = search("table", bug, walk, poll_s=0.7, timer="lock", skip_aims=["steps", "twins"])
    assert result.status == status, result.text
    assert "LockNotOwnedError" not in result.text


def test_heartbeat_hides_no_job():
    walk = journey(settle=12)(order_and_cancel.function)
    options = {"skip_aims": ["steps", "twins"]}
    result = search("table", "unlocked", walk, poll_s=6, timer="heartbeat", **options)
    assert result.status == "invalid", result.text
    assert result.cause.kinds == ("race: extra row in refunds",), result.text


def test_proof_may_take_hours():
    walk = journey(settle=130)(order_and_cancel.function)
    result = search("table", "unlocked", walk, poll_s=60, skip_aims=["steps", "twins"])
    assert result.status == "invalid", result.text
    assert result.cause.kinds == ("race: extra row in refunds",), result.text


@pytest.mark.parametrize("bug", ["lost", "none"])
def test_slow_job_survives_a_crash(bug):
    skipped = {"skip_aims": ["twins", "holds"]}
    if bug == "lost":  # SIGTERM loses the job, too, and would be found first
        skipped["skip_faults"] = ["restart"]
    result = search("table", bug, only_order, poll_s=10, job_s=4, **skipped)
    lost = ("crash: missing row in parcels, orders.state",)
    assert result.valid if bug == "none" else result.cause.kinds == lost, result.text


@pytest.mark.parametrize(("bug", "status"), [("unlocked", "invalid"), ("none", "valid")])
def test_job_in_a_thread(bug, status):
    result = search("thread", bug, workers=0, skip_aims=["steps", "twins"])
    assert result.status == status, result.text
