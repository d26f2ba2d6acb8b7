"""The order in which events at rest meet the settings."""

from typing import ClassVar

import pytest

from stormcellar.checkers.dumps.check import CommandCoverage
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.servers.model.result import result_of
from stormcellar.harness.servers.strategies.commands.planner import CommandPlanner
from stormcellar.harness.servers.strategies.commands.report import pair_coverage
from tests.support.shelves import Shelves


class Configurable(Shelves):
    search_settings: ClassVar = {
        "codec": ("raw", "zip", "lz"),
        "packs": (False, True),
        "syncs": (True, False),
    }

    def __init__(self, codec="raw", packs=False, syncs=True):
        super().__init__()
        self.survives = {"kill": syncs}


def planner_of(earlier=(), **given):
    space = space_of({"system": f"{__name__}:Configurable", "cluster": "local", "seed": 1, **given})
    return CommandPlanner(space, earlier=earlier)


def played(plan, has_effect=True):
    facts = {"seed": 1, "workload": "dumps", "level": "", "status": "valid", "seconds": 1}
    record = RoundRecord(
        situation=plan.situation, has_effect=has_effect, commands=CommandCoverage(across_fault=1), **facts
    )
    return result_of(plan, Trial(1, "valid", "", "", 0, "", "")).with_coverage(rounds=(record,))


@pytest.mark.parametrize("is_resumed", [False, True])
def test_three_rounds_cover_an_event(tmp_path, is_resumed):
    planner, journal = planner_of(), Journal(tmp_path)
    for number in range(3 * len(planner.pairs[1].events)):
        assert any(row[-1] for row in pair_coverage(planner, journal).tables[0].rows)
        planner = planner_of(journal.runs) if is_resumed else planner
        journal.add(played(planner.plan_at_rest(number).own_plan))
    rows = {event: met for event, _, met, _ in pair_coverage(planner, journal).tables[0].rows}
    assert rows == {"kill:all": "5 of 5", "restart:graceful@all": "5 of 5", "restore": "7 of 7"}
    assert (journal.runs[0].rounds[0].situation, journal.runs[0].settings) == ("kill:all", ())


def test_event_without_effect_covers_nothing():
    planner = planner_of()
    assert not planner.pairs[1].covered([played(planner.plan_at_rest(0).own_plan, has_effect=False)])


@pytest.mark.parametrize("given", [{"rate": 5.0}, {"fault_interval_s": 3.0}, {"writers": 2}])
def test_options_that_need_a_cluster(given):
    assert not planner_of(**given).resting
