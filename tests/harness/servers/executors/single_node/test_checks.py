"""Single checks on a real node."""

from contextlib import ExitStack

import pytest
from msgspec.structs import replace

from stormcellar.harness.cluster.local.single_node import SingleNode
from stormcellar.harness.core.interfaces.step_failures import CRASH, STOP, Failpoint
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.executors.assignment import Assignment, Deadline
from stormcellar.harness.servers.executors.single_node.checks import Checks
from stormcellar.harness.servers.executors.single_node.session import NodeSession
from stormcellar.harness.servers.strategies.sweep.guide import SweepGuide
from stormcellar.harness.servers.strategies.sweep.planner import plan_of
from tests.support.ledger import LEDGER, Ledger

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

UNFINISHED = Failpoint("tasks", CRASH, "rename.snapshot", "write.new")
FLAWS = {
    "rename": ((Failpoint("tasks", "io-error", "rename.snapshot"),), "set: lost after a failed rename"),
    "short": ((Failpoint("work", "short-write", "write.log", nth=3),), "set: lost after a failed write"),
    "stop": ((Failpoint("recovery", STOP, "log.replaying"),), "set: lost after a stop in the recovery"),
    "repair": (
        (UNFINISHED, Failpoint("recovery", CRASH, "write.new")),
        "set: lost after a fault in the recovery from a crash",
    ),
    "refuses": ((UNFINISHED,), "crashes: exited with status 1 after a crash"),
    "notes": ((UNFINISHED,), "dumps: lost after a crash"),
}


@pytest.fixture
def checks_of(tmp_path):
    async def checks_of(flaw, outcome="passed", **fields):
        plan = replace(plan_of(space_of({"system": LEDGER, "cluster": "local", "seed": 1}), 0), **fields)
        checks = Checks(SingleNode(Ledger(flaw), "n1", str(tmp_path), stack), plan, Masking(), ())
        assert (await checks.set_up(60)).outcome == outcome
        return checks

    with ExitStack() as stack:
        yield checks_of


@pytest.mark.parametrize("flaw", FLAWS)
async def test_flaw_is_found(checks_of, flaw):
    (failpoints, cause), checks = FLAWS[flaw], await checks_of(flaw)
    result = await checks.check(failpoints)
    assert str(checks.judge.finding(result.violations, failpoints).cause) == cause


async def test_correct_twin_passes(checks_of):
    checks = await checks_of("")
    for failpoints, _ in FLAWS.values():
        assert (await checks.check(failpoints, is_thorough=True)).outcome == "passed"
    assert (await checks.check((Failpoint("work", CRASH, "unlink.nothing"),))).outcome == "missed"


async def test_plain_restart_is_checked(checks_of):
    await checks_of("forgets", "failed")


async def test_unstable_dumps_are_incidental(checks_of):
    checks = await checks_of("shaky")
    result = await checks.check((Failpoint("tasks", CRASH, "write.log", nth=3),))
    assert result.outcome == "passed"
    assert list(checks.judge.findings(result.incidental, result.failpoints)) == ["dumps: lost notes"]


async def test_first_start_owes_nothing(checks_of):
    checks = await checks_of("refuses")
    assert (await checks.check((Failpoint("first start", CRASH, "rename.snapshot"),))).outcome == "excused"


async def test_acknowledged_commands_are_owed(checks_of):
    checks = await checks_of("", workload="dumps")
    result = await checks.check((Failpoint("first start", CRASH, "rename.snapshot"),))
    assert (result.outcome, checks._owes_nothing(result)) == ("passed", False)


@pytest.mark.parametrize(("is_quick", "outcome"), [(True, "failed"), (False, "undecided")])
async def test_silence_needs_quick_control(checks_of, monkeypatch, is_quick, outcome):
    async def control(self, result):
        return is_quick

    async def recover_briefly(*arguments):
        monkeypatch.setattr(Checks, "_limit_s", 0.1)
        await recover(*arguments)

    checks, recover = await checks_of("hangs"), Checks._recover
    monkeypatch.setattr(Checks, "_recovers_quickly", control)
    monkeypatch.setattr(Checks, "_recover", recover_briefly)
    assert (await checks.check((UNFINISHED,))).outcome == outcome


@pytest.mark.parametrize("text", ["lost", "set: lost", "set: lost after a failed rename"])
async def test_symptom_alone_needs_an_experiment(checks_of, text):
    checks = await checks_of("rename", accept=(text,))
    result = await checks.check(FLAWS["rename"][0])
    is_accepted = checks.judge.finding(result.violations, result.failpoints) is None
    assert is_accepted == (text != "set: lost")
    assert is_accepted or checks.judge.milder_failpoints(result.violations[0], result.failpoints) == [
        (Failpoint("tasks", CRASH),)
    ]


async def test_unfinished_check_keeps_its_suspicion(checks_of, tmp_path):
    """The time runs out after a dump has differed, but before that has been judged."""
    checks, failpoints = await checks_of("notes"), (UNFINISHED,)
    (await checks.check(failpoints)).verdicts.clear()
    assignment = Assignment(ServerCase((checks.plan,), strikes=failpoints), Deadline(0), guide=SweepGuide())
    session = NodeSession(assignment, Definition(), tmp_path / "run")
    session._note_unfinished(checks, failpoints)
    _, failed, (suspicion,), *_ = session.results()
    assert (failed, suspicion.was_repeated) == ((), False)
    assert (tmp_path / suspicion.folder / "report.html").exists()
