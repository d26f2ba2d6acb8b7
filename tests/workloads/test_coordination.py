"""The workloads for the store's client library, in the simulator."""

from __future__ import annotations

import pytest

from stormcellar.checkers.verdict import Status
from stormcellar.harness.bundled_store.library import LibraryCalls
from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.bundled_store.sim.cluster import SimCluster, SimOptions
from stormcellar.harness.core.plan.plan import Plan, node_names
from tests.support.judged import judged_conclusively
from tests.support.seeds import seeds


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize(
    ("workload", "faults"),
    [
        ("expiry", "packets:delay,pause"),
        ("lock", "packets:delay,pause"),
        ("watch", "kill,partition"),
        ("revisions", "kill,partition"),
    ],
)
def test_promises_hold_under_faults(workload, faults, seed, tmp_path):
    plan = Plan(
        workload=workload,
        nodes=node_names(3),
        faults=tuple(faults.split(",")),
        time_limit_s=4,
        fault_interval_s=1,
        rate=150,
        seed=seed,
    )
    verdict = judged_conclusively(plan, tmp_path, options=SimOptions(core=PACE))
    assert verdict.status is Status.VALID, verdict


class OneSlowClient(SimCluster):
    """The client of n1 has a round trip of 300 ms."""

    async def connect(self, node):
        session = await super().connect(node)
        request = session.request

        async def slowly(body, timeout_s):
            await self.world.sleep(150_000_000)
            response = await request(body, timeout_s)
            await self.world.sleep(150_000_000)
            return response

        if node == "n1":
            session.request = slowly
        return session


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2))
def test_lock_workload_with_slow_client(seed, tmp_path):
    plan = Plan(workload="lock", nodes=node_names(3), concurrency=3, time_limit_s=8, rate=30, seed=seed)
    for name in ("first", "again"):
        verdict = judged_conclusively(plan, tmp_path / name, cluster=OneSlowClient)
        assert verdict.status is Status.VALID, verdict
    first, again = (file.read_bytes() for file in tmp_path.glob("*/run/history.jsonl"))
    assert first == again


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("elects", [False, True])
def test_slow_client_gets_its_turns(elects, seed, tmp_path):
    cluster, turns = OneSlowClient(node_names(3), 3, seed), []
    world = cluster.world

    async def compete(node):
        store = LibraryCalls(await cluster.connect(node))._store
        while len(turns) < 20:
            lock = store.election("job", node) if elects else store.lock("job")
            token = await lock.acquire()
            turns.append((token, node))
            await world.sleep(700_000_000)
            assert (await store.leader("job")).token == token
            await lock.release()

    world.complete(cluster.setup(tmp_path))
    done = []
    for node in cluster.nodes:
        world.spawn(compete(node), done.append)
    while len(done) < 3 and world.now < 120e9:
        world.complete(asleep(world))
    assert len(done) == 3
    assert turns == sorted(turns)
    assert all("n1" in dict(turns[at : at + 5]).values() for at in range(15))


async def asleep(world):
    await world.sleep(1_000_000_000)
