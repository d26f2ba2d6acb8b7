"""What the rounds cover in ten pretended minutes of etcd, however much the other strategies find."""

import heapq
from itertools import count

import pytest

from stormcellar.harness.one_run.analysis.evidence import Evidence
from stormcellar.harness.servers.scheduling.scheduler import TimeScheduler
from tests.support.planning import PretendedSearch

pytestmark = pytest.mark.slow

SECONDS, PLACES = 600, 2
START_S, ROUND_S, OTHER_JOB_S = 8.0, 4.5, 20.0


def outcome(plan):
    """Each fault takes effect, so the planner learns that it may try all those of the clock."""
    return {
        "steps": {"sync.wal": 200},
        "evidence": Evidence(faults={spec.name: True for spec in plan.fault_specs}),
    }


@pytest.mark.parametrize("finders", [(), ("sweep", "commands")])
def test_etcd_meets_every_fault(finders):
    given = {"system": "etcd", "cluster": "netns", "seed": 1}
    search = PretendedSearch(given, 0, outcome)
    now_s, running, seeds = 0.0, [], count(1)
    scheduler = TimeScheduler(("sweep", "rounds", "commands", "alone"), "rounds", SECONDS, lambda: now_s)
    while now_s < SECONDS - 60:  # the rest is for finishing the last jobs
        owing = ["alone"] if search.planner.is_in_first_pass(is_alone=True) else []
        kind, seed, took_s = scheduler.in_turn(owing)[0], next(seeds), OTHER_JOB_S
        if kind in ("rounds", "alone"):
            before = len(search.plans)
            search.play(seed, is_alone=kind == "alone")
            took_s = START_S + ROUND_S * sum(
                (1 + len(each.program.parts)) / 2 for each in search.plans[before:]
            )
        scheduler.begin(kind, str(seed))
        heapq.heappush(running, (now_s + took_s, seed, kind))
        if len(running) == PLACES:
            now_s, seed, kind = heapq.heappop(running)
            scheduler.end(str(seed), [seed], has_new_defect=kind in finders)
    played, singles = search.coverage.programs, search.planner.singles
    assert not [fault for fault, programs in singles.items() if played.keys().isdisjoint(programs)]
    assert len(played) >= 80
