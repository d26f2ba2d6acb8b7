"""A kept cluster outlives its run, so its relay must let go of what belongs to that run."""

from stormcellar.harness.cluster.local.kept import KeptProcesses
from stormcellar.harness.cluster.local.tap import Tap
from stormcellar.harness.core.interleaving.gate import Gate
from stormcellar.harness.core.interleaving.turns import Turn

POLL = b"*2\r\n$4\r\nLPOP\r\n$4\r\njobs\r\n"


async def test_finished_run_gets_no_more_steps():
    """A worker keeps polling in the cluster's thread, while the search reads the names of the last try."""
    cluster, gate = object.__new__(KeptProcesses), Gate([Turn("end", 0)])
    cluster._is_kept, cluster._tap = True, Tap(["queue"])
    cluster.follow(gate)
    await cluster._tap.watch("worker", "queue").meet("request", POLL)
    await cluster.teardown()
    await cluster._tap.watch("worker", "queue").meet("request", POLL)
    assert len(gate.names.of_requests) == 1
