"""The faults at the steps of real nodes, among other faults, on child processes and on hosts."""

from contextlib import asynccontextmanager, suppress

import pytest
import trio

from stormcellar.harness.cluster.hosts import processes
from stormcellar.harness.core.interfaces.cluster import (
    ClusterError,
    Failpoint,
    StepFailure,
    StruckStep,
    Unfinished,
)
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from tests.support.diary import DIARY

PLACES = ["local", pytest.param("netns", marks=pytest.mark.needs("root", "sshd", "iptables"))]
AT_START = "truncate.diary"
"""Each node takes this step once, before it listens."""
LIMIT_S = 120


def pieces_of(place, *faults, system=DIARY):
    given = {"system": system, "cluster": place, "nodes": ("n1", "n2"), "faults": faults}
    return catalog.assemble(complete(given, ()))


@asynccontextmanager
async def running(place, folder, *faults, system=DIARY):
    cluster = pieces_of(place, *(faults or ["step:watch"]), system=system).cluster
    try:
        with trio.fail_after(LIMIT_S):
            await cluster.setup(folder)
            cluster.begin_steps()
            yield cluster
            assert (cluster.unexpected_deaths(), cluster.stayed_down()) == ([], {})
    finally:
        await cluster.teardown()


async def until(condition):
    while not condition():  # noqa: ASYNC110
        await trio.sleep(0.01)


async def restart(cluster, *nodes):
    await cluster.kill(nodes)
    return await cluster.start(nodes)


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize("place", PLACES)
class TestArmedSteps:
    async def test_crash_during_another_start(self, place, tmp_path):
        async with running(place, tmp_path) as cluster:
            await cluster.arm_step(Failpoint("crash-after", AT_START), 0, False)
            assert cluster.struck_step() is None
            await restart(cluster, "n1", "n2")
            healed = await cluster.disarm_step(False)
            (strike,) = healed.strikes
            assert healed.took_effect
            assert cluster.struck_step() == StruckStep(strike.node, AT_START, "crash-after", False)
            assert cluster.states() == {"n1": "up", "n2": "up"}
            await cluster.fetch_logs()
            assert cluster.step_counts()[AT_START] == 3

            cluster.begin_steps()
            await cluster.arm_step(Failpoint("hold", "unlink.nothing"), 1, False)
            assert cluster.struck_step() is None
            assert (await cluster.pause(("n1",))).took_effect
            assert (await cluster.resume(("n1",))).took_effect
            missed = await cluster.disarm_step(False)
            assert (missed.took_effect, missed.strikes, bool(missed.remedy)) == (False, [], True)
            assert AT_START not in cluster.step_counts()

    async def test_held_start_is_not_blamed(self, place, tmp_path, monkeypatch):
        """The hold outlasts the limit of the start."""
        async with running(place, tmp_path) as cluster:
            monkeypatch.setattr(processes, "START_LIMIT_S", 4)
            cluster._ready_s = 4
            await cluster.arm_step(Failpoint("hold", AT_START), 10 * LIMIT_S, False)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(restart, cluster, "n2")
                await until(lambda: cluster._steps._held_s > 5)
                assert cluster.struck_step() == StruckStep("n2", AT_START, "hold", True)
                healed = await cluster.disarm_step(False)
            assert (healed.took_effect, cluster.struck_step().is_held) == (True, False)
            assert cluster.states()["n2"] == "up"

    async def test_failed_restart_names_its_step(self, place, tmp_path):
        async with running(place, tmp_path, system="tests.support.diary:Locking") as cluster:
            await cluster.arm_step(Failpoint("crash-before", "unlink.lock"), 0, False)
            with suppress(ClusterError):
                await restart(cluster, "n2")
            with pytest.raises(Unfinished, match=r"n2 was killed just before unlink\.lock") as failed:
                await cluster.disarm_step(False)
            assert [strike.node for strike in failed.value.evidence.strikes] == ["n2"]
            assert list(cluster.stayed_down()) == ["n2"]
            cluster.deaths.forgive(["n2"])

    async def test_occasions_are_undone(self, place, tmp_path):
        async with running(place, tmp_path, "step:watch@isolation") as cluster:
            points = Failpoint("crash-before", AT_START), Failpoint("hold-after", "sync.data")
            injected = await cluster.fail_steps(StepFailure(points, "outage", 2), False)
            assert (injected.stopped, injected.started) == ({"n2": "killed"}, ["n2"])
            healed = await cluster.disarm_step(False)
            assert [(strike.failure, strike.step) for strike in healed.strikes] == list(points)
            await cluster.fail_steps(StepFailure((), "isolation", 0.1), False)
            await cluster.disarm_step(False)
            await restart(cluster, "n2")  # which only listens once it has reached n1


@pytest.mark.real
@pytest.mark.needs("linux")
async def test_killed_tracer_fails_the_run(tmp_path):
    cluster = pieces_of("local", "step").cluster
    try:
        await cluster.setup(tmp_path)
        cluster.deaths.is_supervised = True
        cluster._tracers._tracers["n2"].child.kill()
        await until(cluster.unexpected_deaths)
        assert "n2: the tracer has exited" in cluster.unexpected_deaths()[0]
        assert (cluster.deaths.unhandled, cluster.stayed_down()) == ([], {})
    finally:
        await cluster.teardown()


async def test_other_faults_need_no_tracer():
    with pytest.raises(ClusterError, match="without tracers"):
        await pieces_of("local", "kill").cluster.arm_step(None, 1, False)


@pytest.mark.parametrize(
    ("place", "fault", "reason"),
    [
        ("local", "step:lose=log.began", "must be crash-before, crash-after, hold, hold-after"),
        ("netns", "step:crash-all", "must be crash-before"),
        ("netns", "step:hold=vote", "sees no messages"),
        ("local", "power-step", "does not support the fault power-step"),
        ("sim", "step:hold-after=sync.diary", "must be crash-after, crash-before, crash-all"),
        ("sim", "step:hold=sync.diary", "must be crash-after"),
    ],
)
def test_impossible_steps_are_refused(place, fault, reason):
    with pytest.raises(PlanError, match=reason):
        pieces_of(place, fault)
