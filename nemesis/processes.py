"""Faults of whole processes: killed, without power, paused, or restarted."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import ClassVar, Final, Protocol

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.seeded import fork, log_uniform, shuffled
from stormcellar.harness.core.interfaces.cluster import (
    Awaited,
    Cluster,
    Evidence,
    Kill,
    Launches,
    Pause,
    Power,
    StartsSlowly,
    Stop,
    Timed,
    listed,
)
from stormcellar.harness.core.interfaces.fault import Effect, HostNeed
from stormcellar.harness.core.interfaces.moves import ROLES
from stormcellar.nemesis.amounts import Amount, Measure
from stormcellar.nemesis.base import Fault, FaultKind
from stormcellar.nemesis.targets import Target, nodes_of, own_name

STORM_ROUNDS: Final = 3
STORM_SHARES: Final = (0.25, 0.8)
"""The range of the share of a recovery's duration after which a storm interrupts it."""
ELECTION_LIMIT_S: Final = 12.0
"""A rolling restart or a storm waits so much longer than other starts, as a node may need a new leader."""


async def start_again(op: Op, cluster: Kill) -> Evidence:
    """Starts the nodes of the operation that do not run. Any fault may have ended them, so it is no evidence
    that the fault of the operation took effect. A script whose start is going to fail asks for a `launch`."""
    if op.value.get("launch") and isinstance(cluster, Launches):
        return await cluster.launch(nodes_of(op))
    started = await cluster.start(nodes_of(op))
    return Evidence(False, started.detail)


class KillFault(Fault):
    """Kills nodes with SIGKILL. On hosts, that includes the daemons' descendants, the members of their
    sessions, and the processes that carry their mark in the environment.

    A simulated program can be killed in the middle of a write, which is only cut at a multiple of 4,096 bytes
    in the file, as on Linux. The healing waits until each node accepts connections."""

    name = "kill"
    summary = "kill node processes with SIGKILL, and start them again from their disks"
    kinds: ClassVar = {
        "": FaultKind("kill", Effect.DOWN, ("one",) * 3 + ("minority",) * 2 + ("majority",) * 2 + ("all",)),
    }
    end = "start"
    abilities = (Kill,)
    restarts_nodes = True
    crashes = True

    @property
    def suits_quick_restart(self) -> bool:
        target = self._spec.choice
        return target is None or own_name(target, ROLES) == ROLES[0]

    async def invoke(self, op: Op, cluster: Kill) -> Evidence:
        return await (start_again(op, cluster) if op.f == self.end else cluster.kill(nodes_of(op)))


class PowerFault(Fault):
    """All nodes are a likely target, since only that loses for good what every node acknowledged before a
    sync.

    In the simulator, a node's private copies of files outside its data directory are lost too, but not shared
    or temporary files. On hosts, all disks are synced before the first operation, so that the fault cannot
    take away a configuration file that the system never syncs. A peer only gets a reset once the node runs
    again, so a peer that only listens needs a timeout of its own. The fault never tears synced writes, and
    does not imitate disks that lie about syncs."""

    name = "power"
    summary = "cut the power of nodes, which loses all that is not synced, and start them again"
    kinds: ClassVar = {
        "": FaultKind(
            "power-off",
            Effect.DOWN,
            ("one", "minority", "majority", "all", "all"),
            frozenset({HostNeed.OWN_DISK}),
        )
    }
    end = "power-on"
    abilities = (Power,)
    restarts_nodes = True
    crashes = True

    async def invoke(self, op: Op, cluster: Power) -> Evidence:
        return await (start_again(op, cluster) if op.f == self.end else cluster.power_off(nodes_of(op)))


class PauseFault(Fault):
    """Real processes get SIGSTOP. A simulated node gets no inputs, and its timers and disk writes stand
    still."""

    name = "pause"
    summary = "freeze node processes with SIGSTOP, and resume them"
    kinds: ClassVar = {"": FaultKind("pause", Effect.PAUSED, ("one", "one", "minority", "majority"))}
    end = "resume"
    abilities = (Pause,)
    restarts_nodes = True

    async def invoke(self, op: Op, cluster: Pause) -> Evidence:
        return await (cluster.resume if op.f == self.end else cluster.pause)(nodes_of(op))


class Restarting(Cluster, Stop, Protocol): ...


class Storm(Target, frozen=True):
    """The value of `restart-storm`, if the user sets the number of rounds."""

    rounds: int = STORM_ROUNDS


class RestartFault(Fault):
    """A graceful stop for a while, a rolling restart as in an upgrade, or a storm: several kills in quick
    succession. The last two skip nodes that are down or paused, as another fault heals those."""

    name = "restart"
    summary = "stop nodes gracefully, restart them one after the other, or again and again"
    kinds: ClassVar = {
        "graceful": FaultKind("stop", Effect.DOWN, ("one", "minority")),
        "rolling": FaultKind("restart-rolling", Effect.BRIEF, ("all",)),
        "storm": FaultKind(
            "restart-storm",
            Effect.BRIEF,
            ("one", "minority", "majority"),
            amount=Amount((Measure("ROUNDS", 1, 20),)),
        ),
    }
    end = "restart-start"
    abilities = (Stop,)
    restarts_nodes = True

    async def invoke(self, op: Op, cluster: Restarting) -> Evidence:
        nodes = nodes_of(op)
        match op.f:
            case "stop":
                return await cluster.stop(nodes)
            case "restart-rolling":
                return await restart_in_turn(nodes, cluster)
            case "restart-storm":
                return await storm(nodes, cluster, msgspec.convert(op.value, Storm).rounds, op.time or 0)
        return await start_again(op, cluster)

    def aim(self, f: str, target: Target, seed: int) -> Op:
        if f == "restart-rolling":
            target = Target(target.target, shuffled(fork(seed, "order"), target.nodes))
        if self._asked:
            target = Storm(target.target, target.nodes, int(self._asked[0]))
        return super().aim(f, target, seed)


async def restart_in_turn(nodes: Sequence[str], cluster: Restarting) -> Evidence:
    """Stops and starts one node after the other, and ends at the first that does not serve again."""
    up = _up(nodes, cluster)
    done: list[str] = []
    for node in up:
        stopped = await cluster.stop((node,))
        started = await cluster.start((node,))
        serves = started.took_effect or await _serve_after_election((node,), cluster)
        if not (stopped.took_effect and serves):
            detail = f"restarted in turn: {listed(done)}; {node}: {stopped.detail}; {started.detail}"
            return Evidence(bool(done), detail + _skipped(nodes, up))
        done.append(node)
    return Evidence(bool(done), f"restarted in turn: {listed(done)}" + _skipped(nodes, up))


async def storm(
    nodes: Sequence[str], cluster: Restarting, rounds: int = STORM_ROUNDS, seed: int = 0
) -> Evidence:
    """Kills and starts the same nodes for several rounds, without a pause. The first start shows how long a
    recovery takes. On real nodes, the starts between the first and the last only get a part of that time."""
    up = _up(nodes, cluster)
    now_s = cluster.now_s if isinstance(cluster, Timed) else lambda: 0.0
    done, interrupted, recovery_s = 0, 0, 0.0
    while up and done < rounds:
        killed = await cluster.kill(up)
        began_s, is_recovering = now_s(), False
        if killed.took_effect and 0 < done < rounds - 1 and isinstance(cluster, StartsSlowly):
            share = log_uniform(fork(seed, f"round {done}"), *STORM_SHARES)
            with _waiting_until(began_s + share * recovery_s, now_s, cluster):
                started = await cluster.start(up)
            is_recovering = not set(up).isdisjoint(cluster.still_starting())
        else:
            started = await cluster.start(up)
        if is_recovering:
            interrupted += 1
        elif killed.took_effect and (started.took_effect or await _serve_after_election(up, cluster)):
            recovery_s = now_s() - began_s
        else:
            detail = f"after {done} rounds: {killed.detail}; {started.detail}"
            return Evidence(done > 0, detail + _skipped(nodes, up))
        done += 1
    detail = f"killed and started {done} times: {listed(up)}"
    if interrupted:
        detail += f"; {interrupted} of the kills came during a start"
    return Evidence(bool(up), detail + _skipped(nodes, up))


async def _serve_after_election(nodes: Sequence[str], cluster: Cluster) -> bool:
    return isinstance(cluster, Awaited) and not await cluster.until_serving(nodes, ELECTION_LIMIT_S)


@contextmanager
def _waiting_until(end_s: float, now_s: Callable[[], float], cluster: StartsSlowly) -> Iterator[None]:
    """Makes `start` return at that time, and leave its nodes starting."""
    usual = cluster.is_needed_elsewhere
    cluster.is_needed_elsewhere = lambda: now_s() >= end_s or usual()
    try:
        yield
    finally:
        cluster.is_needed_elsewhere = usual


def _up(nodes: Sequence[str], cluster: Cluster) -> tuple[str, ...]:
    states = cluster.states()
    return tuple([node for node in nodes if states.get(node) == "up"])


def _skipped(nodes: Sequence[str], up: Sequence[str]) -> str:
    others = [node for node in nodes if node not in up]
    return f"; left alone, as they were not up: {listed(others)}" if others else ""
