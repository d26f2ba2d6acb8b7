"""The samples of the leaders in the simulator, with a real library of Raft."""

import pytest

from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.trial import summarized

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("cc")]


def test_simulator_sees_the_successor():
    options = {"system": "pysyncobj", "cluster": "sim", "seed": 1, "time_limit_s": 0.1, "rate": 20.0}
    plan = complete({**options, "situation": "partition:isolate@primary", "fault_interval_s": 0.4}, ())
    run = summarized(plan, catalog.assemble(plan))
    (failover,) = run.reactions.failovers
    succession = next(part for part in run.verdict.parts if part.checker == "succession")
    assert run.status == "valid"
    assert failover.leader in succession.details["deposed"]
    assert succession.details["leaders"] == [failover.successor]
