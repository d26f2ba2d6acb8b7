"""One filling of namespaces that meets several events."""

from pathlib import Path

import pytest

from stormcellar import fault
from stormcellar.harness.core.interfaces.situation import parse_program, text_of
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.executors.assignment import Assignment, Deadline, Knowledge
from stormcellar.harness.servers.executors.single_node.tour import events_of, with_events
from stormcellar.harness.servers.jobs.dispatch import play_here
from stormcellar.harness.servers.strategies.commands.planner import CommandPlanner, tour_of
from tests.support.shelves import Shelves

KILL, STOP = "kill:all", "restart:graceful@all"
COMPACT, SPOIL, MARK, TRIM = [f"kill:same after {task}" for task in ("compact", "spoil", "mark", "trim")]


class WithTasks(Shelves):
    namespaces_per_round = 8

    @fault
    def compact(self, node):
        """It forgets all items."""
        log = Path(node.data, "log")
        log.write_text("".join(line for line in log.read_text().splitlines(True) if '"put"' not in line))
        return "it has rewritten its log"

    @fault
    def spoil(self, node):
        """The node cannot read this, whatever its data."""
        Path(node.data, "log").write_text("{")
        return "it has rewritten its log"

    @fault
    def mark(self, node):
        Path(node.data, "mark").touch()
        return "it has left a mark"

    @fault
    def trim(self, node):
        """It only does harm after `mark`."""
        return self.compact(node) if Path(node.data, "mark").exists() else "it has nothing to trim"


def play(folder, *events, deadline=Deadline(), sorts_later=True):  # noqa: B008
    space = space_of({"system": f"{__name__}:WithTasks", "cluster": "local", "seed": 1})
    resting = CommandPlanner(space).resting
    case = tour_of(resting[KILL], list(map(parse_program, events)))
    known = Knowledge(resting=(resting[KILL],), sorts_later=sorts_later)
    return play_here(Assignment(case, deadline, known), space.definition, folder / "job")


def test_events_survive_their_text():
    events = list(map(parse_program, (COMPACT, KILL, "restore", STOP, SPOIL)))
    assert events_of(with_events(Plan(), events).program) == events


@pytest.mark.real
@pytest.mark.needs("linux")
class TestOnNode:
    def test_correct_events_pass(self, tmp_path):
        result = play(tmp_path, KILL, STOP, TRIM)
        assert (result.trial.status, result.proofs, result.backlog.failures) == ("valid", (), ())
        assert len(events_of(result.coverage.rounds[0].program)) == 3

    def test_guilty_event_is_named(self, tmp_path):
        result = play(tmp_path, KILL, COMPACT, STOP)
        assert {failure.plan.situation for failure in result.backlog.failures} == {COMPACT}
        (proof,) = result.proofs
        assert "compact" in proof.failures[0].place.moment
        assert not proof.evidence.is_shrunk

    def test_failure_may_need_earlier_event(self, tmp_path):
        (proof,) = play(tmp_path, MARK, STOP, TRIM, sorts_later=False).proofs
        assert proof.evidence.is_shrunk
        assert {"mark", "trim"} <= set(proof.outline.plan.faults)

    def test_crash_hides_no_later_event(self, tmp_path):
        result = play(tmp_path, KILL, SPOIL, COMPACT)
        assert result.failures[0].cause.checker == "crashes"
        assert "dumps: lost */items" in [proof.main_cause for proof in result.proofs]

    def test_late_tour_keeps_its_beginning(self, tmp_path):
        result = play(tmp_path, KILL, COMPACT, deadline=Deadline(0.0, owes_round=True))
        assert (result.trial.status, text_of(result.outline.plan.program)) == ("valid", KILL)
