"""When the rounds end a search."""

import pytest
from msgspec.structs import replace

from stormcellar.checkers.verdict import Status
from stormcellar.harness.one_run.analysis.evidence import Evidence, Tally
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.servers.model.purpose import ROUNDS, NewCase
from stormcellar.harness.servers.model.result import result_of
from stormcellar.harness.servers.strategies.rounds.strategy import (
    LEADERLESS_MAX,
    OF_CLUSTER,
    OF_ONE_NODE,
    RoundStrategy,
)
from stormcellar.harness.servers.strategies.strategy import SearchContext, Turn
from tests.support.diary import Leaderless

SERVED = Evidence({"add": Tally(1, has_worked=True)})


class AloneOrThree(Leaderless):
    search_nodes = (1, 3)


@pytest.mark.parametrize(
    ("purpose", "share", "ends"),
    [(ROUNDS, OF_CLUSTER, True), (ROUNDS, OF_ONE_NODE, False), (NewCase("commands"), OF_ONE_NODE, False)],
)
def test_only_clusters_need_a_leader(tmp_path, purpose, share, ends):
    """The tours come first, and nobody asks for the leader of their single node."""
    journal = Journal(tmp_path)
    space = space_of({"system": f"{__name__}:AloneOrThree", "cluster": "netns", "seed": 1})
    strategy = RoundStrategy(SearchContext(space, journal))
    plan = strategy.propose(Turn(share, False)).case.plans[0]
    played = RoundRecord(
        situation="kill:all",
        seed=1,
        workload="set",
        level="",
        status="valid",
        seconds=1.0,
        evidence=SERVED,
        lacks_leader=True,
    )
    result = result_of(plan, Trial(1, "valid", "", "", 1, "", ""))
    journal.add(replace(result, purpose=purpose).with_coverage(rounds=(played,) * LEADERLESS_MAX))

    assert strategy.ends_search == ends
    verdict = strategy.verdict()
    assert (verdict and verdict.status) == (Status.VACUOUS if ends else None)
