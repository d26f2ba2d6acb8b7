"""A worker process that dies alone, while its parent lives."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.seeded import fork, uniform_int
from stormcellar.harness.core.interfaces.cluster import Cluster, Evidence, Workers
from stormcellar.harness.core.interfaces.fault import Effect
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.targets import SIZES, Drawn, Target, draw_nodes


class Bereaved(Target, frozen=True):
    choices: int
    """The seed for the worker of each node, and for the moment."""


class WorkerFault(Fault):
    """Kills one descendant of a program on each node of the target. It waits a moment for one, because RQ
    only has a child while it runs a job. On `local`, only processes without children count, because a shell
    script around a server would otherwise turn the server itself into a worker.

    Some parents exit instead of replacing their worker. The healing then starts the node again."""

    name = "worker"
    summary = "kill one worker process of a node with SIGKILL, and leave it to its parent to replace it"
    kinds: ClassVar = {
        "": FaultKind(
            "kill-worker", Effect.DEGRADED, ("one", "one", "all"), words="without a killed worker", exits=True
        )
    }
    end = "worker-end"
    abilities = (Workers,)

    @classmethod
    def applies(cls, cluster: Cluster) -> bool:
        return isinstance(cluster, Workers) and cluster.expects_workers()

    def aim(self, f: str, target: Target, seed: int) -> Op:
        choices = uniform_int(fork(seed, "choices"), 1 << 32)
        return nemesis_op(f, Bereaved(target.target, target.nodes, choices))

    async def _choose(self, f: str, drawn: Drawn, cluster: Cluster) -> Op:
        """A size counts only the nodes that have workers."""
        able: list[str] = []
        if drawn.target in SIZES and isinstance(cluster, Workers):
            able = await cluster.with_workers(cluster.nodes)
        if able:
            nodes = draw_nodes(drawn.target, able, drawn.seed, able)
            return self.aim(f, Target(drawn.target, nodes), drawn.seed)
        return await super()._choose(f, drawn, cluster)

    async def invoke(self, op: Op, cluster: Workers) -> Evidence:
        if op.f == self.end:
            return await cluster.replace_workers()
        asked = msgspec.convert(op.value, Bereaved)
        return await cluster.kill_workers(tuple(asked.nodes), asked.choices)
