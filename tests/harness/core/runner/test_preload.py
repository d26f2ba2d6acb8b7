"""Keys that are written before a run, and read back after it."""

import pytest
from msgspec.structs import replace

import stormcellar
from stormcellar.checkers.verdict import Status
from stormcellar.harness import cli
from stormcellar.harness.bundled_store.calls import StoreCalls
from stormcellar.harness.core.generators import clients
from stormcellar.harness.core.interfaces.calls import Refused
from stormcellar.harness.core.runner import preload
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.core.runner.scheduler import Dispatch, Finished, Scheduler
from stormcellar.harness.one_run.analysis.stored_data import verdicts_on_data
from stormcellar.harness.one_run.assembly.catalog import assemble
from stormcellar.harness.one_run.trial import summarized
from tests.support.simulated_runs import short_plan, verdicts


@pytest.fixture
def sabotage(monkeypatch):
    """Replaces the result of a method for the third preloaded key."""
    monkeypatch.setattr(preload, "PATIENCE_S", 1)
    original = StoreCalls.call

    def install(method, result):
        async def sabotaged(self, call, timeout_s):
            if (call.method, call.key) != (method, "preloaded3"):
                return await original(self, call, timeout_s)
            if result is Refused:
                raise Refused("no room")
            return result

        monkeypatch.setattr(StoreCalls, "call", sabotaged)

    return install


@pytest.mark.parametrize(
    ("method", "result", "status", "kinds"),
    [
        ("read", b"3", Status.VALID, ()),
        ("write", None, Status.INVALID, ("lost",)),
        ("read", b"4", Status.INVALID, ("changed",)),
        ("read", Refused, Status.UNKNOWN, ()),
    ],
)
def test_each_key_is_judged(sabotage, method, result, status, kinds):
    sabotage(method, result)
    found = verdicts(preload_keys=10, value_size=100, recovery_limit_s=0.0)
    assert (found["run"].status, found["preloaded"].status, found["preloaded"].kinds) == (
        status,
        status,
        kinds,
    )


def test_refused_preload_fails_run(sabotage):
    sabotage("write", Refused)
    plan = short_plan(preload_keys=10, recovery_limit_s=0.0)
    (failure,) = summarized(plan, assemble(plan)).failures
    assert "only 9 of the 10 keys" in failure
    assert "no room" in failure


@pytest.mark.parametrize(
    ("promise", "may_lose", "appears_s", "status", "lost"),
    [
        ("linearizable", (), 1, Status.INVALID, 1),
        ("eventual", (), 1, Status.VALID, 0),
        ("eventual", (), 1000, Status.INVALID, 1),
        ("eventual", ("own",), 1000, Status.VALID, 1),
    ],
)
def test_promise_decides_about_missing_key(promise, may_lose, appears_s, status, lost):
    plan = replace(
        short_plan(preload_keys=1), offers=(), level="own", promises={"own": promise}, may_lose=may_lose
    )
    reading, now = preload.ReadingBack(plan, bool(may_lose)), 0
    scheduler = Scheduler(clients(reading), plan.concurrency, lambda op: None)
    while not isinstance(step := scheduler.poll(now), Finished):
        if isinstance(step, Dispatch):
            value = 1 if now > appears_s * 1e9 else None
            scheduler.complete(step.thread, replace(step.op, type="ok", value=value), now)
        else:
            now = step.until
    (verdict,) = verdicts_on_data(plan, RecordedRun(stored_data=[reading.report(was_stopped=False)]))
    assert (verdict.status, verdict.details["lost"]) == (status, lost)


@pytest.mark.real
def test_loss_is_analyzed_and_shrunk(sabotage, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    sabotage("write", None)
    options = "--faults none --time-limit 0.2 --nodes 3 --seed 1 --value-size 1KiB --preload-keys 12"
    assert cli.main(["run", *options.split()]) == 1
    assert cli.main(["analyze", "latest"]) == 1
    assert cli.main(["run", "--plan", "runs/latest"]) == 1
    cli.main(["shrink", "latest"])
    assert "with 3 preloaded keys\n" in capsys.readouterr().out


@pytest.mark.real
def test_options_in_python(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = stormcellar.run(
        "store", workload="kv", faults="none", time_limit=1, seed=1, value_size="1KiB", preload_keys=7
    )
    assert result.valid
    assert [part.details["intact"] for part in result.verdict.parts if part.checker == "preloaded"] == [7]
