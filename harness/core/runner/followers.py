"""Databases in which only the leader serves.

A follower may refuse in any words, so it is recognized by what it does: it responds, while another node
serves.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.convergence import COPIES
from stormcellar.checkers.dumps.records import DUMP
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.op_errors import is_held_back, is_op_timeout
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Generator, Wrapper
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.backlog import was_abandoned

PATIENCE_NS: Final = 2_000_000_000
"""A node may only refuse because it has not found the leader yet."""


def is_for_cluster(plan: Plan) -> bool:
    """Whether it is enough that one of several nodes serves."""
    return not plan.every_node_serves and len(plan.clients or plan.nodes) > 1


def is_silent(op: Op) -> bool:
    """Whether a client has waited in vain for a response, or for its connection."""
    return was_abandoned(op) or is_held_back(op.error) or is_op_timeout(op.error)


def is_of_follower(op: Op) -> bool:
    """Whether a completion may be a refusal such as "not the leader"."""
    return op.type == "fail" and not is_silent(op)


def reading_nodes(history: Sequence[Op], workload: Workload) -> set[str]:
    """The nodes that have answered reads side by side before the first fault. That is none if only the leader
    does."""
    calm = takewhile(lambda op: op.process != NEMESIS, history)
    nodes = {op.node for op in calm if op.type == "ok" and op.node and workload.is_read_only(op)}
    return nodes if len(nodes) > 1 else set()


class SparingFollowers(Wrapper, frozen=True):
    """The final reads, without repeating at a follower what another node has answered. Otherwise they would
    be refused so often that the run became vacuous. The history keeps the refusals.

    The `awaited` nodes are not spared, because they are known to answer reads, or are not back yet. Nor
    is any node, unless the answer `is_conclusive`."""

    workload: Workload
    awaited: Callable[[], Collection[str]] = tuple
    is_conclusive: Callable[[Op], bool] = bool
    asked: Mapping[int | str, str] = {}
    """The read of each process."""
    answered_ns: Mapping[str, int] = {}

    def update(self, ctx: Context, event: Op) -> Generator:
        this, read = self, self.asked.get(event.process, "")
        if event.type == "invoke":
            is_read = event.f not in (COPIES, DUMP) and self.workload.is_read_only(event)
            read = repr((event.f, event.key, event.value)) if is_read else ""
            this = replace(self, asked={**self.asked, event.process: read})
        elif read and event.type == "ok":
            if self.is_conclusive(event):
                this = replace(self, answered_ns={read: event.time, **self.answered_ns})
        elif self._is_spared(event, read):
            event = replace(event, type="ok")
        return this.around(self.child.update(ctx, event))

    def _is_spared(self, event: Op, read: str) -> bool:
        has_waited = event.time - self.answered_ns.get(read, event.time) >= PATIENCE_NS
        return has_waited and is_of_follower(event) and event.node not in self.awaited()
