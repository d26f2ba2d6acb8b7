"""Combines the changes that wait for one key on this node into a single change of its register.

A change of a register is a function of its state, and so is a sequence of changes. So a batch needs no rule
of its own in CASPaxos: it takes effect once or not at all, and each member gets the result of its own step.
All members were waiting when the batch began, and none has its response before the batch is chosen, so they
are linearizable in their order.

A batch runs in the background, because it must not end with the client or the deadline of one member.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, TypeVar

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.caspaxos import Decide
from stormcellar.store.core.component import NEVER, NodeContext, RequestContext
from stormcellar.store.core.messages import Failed, Register
from stormcellar.store.core.procedure import Await, KeyLock, Procedure
from stormcellar.store.core.windows import within

MEMBERS_MAX: Final = 256

T = TypeVar("T")
Apply = Callable[[RequestContext, str, Decide[Any], Callable[[], None]], Procedure[Any]]
"""Changes a key whose `KeyLock` the caller holds, and calls the function whenever it proposes the change."""


@dataclass(slots=True, eq=False)
class Member:
    c: RequestContext
    decide: Decide[Any]
    resume: Callable[[tuple[Any]], None] = lambda result: None
    mismatch: Failed | None = None
    """How its compare has failed most recently."""


Results = dict[Member, Any]


@dataclass(slots=True)
class Batch:
    """`members` are those that still wait."""

    members: list[Member] = field(default_factory=list)
    was_proposed: bool = False

    def note_proposal(self) -> None:
        self.was_proposed = True

    def decide(self, state: Register) -> tuple[Register, Results] | Failed:
        """If all compares fail, so does the batch, which is then a mere read."""
        results: Results = {}
        mismatches = []
        for member in self.members:
            try:
                decided = member.decide(state)
            except Exception as error:
                decided = member.c.node.contained(error, member.c.request_id)
            if not isinstance(decided, Failed):
                state, results[member] = decided
                member.c.node.proposer.advance_revision()
                continue
            results[member] = decided
            if decided.code == "mismatch":
                member.mismatch = decided
                mismatches.append(decided)
        return mismatches[0] if mismatches and len(mismatches) == len(results) else (state, results)

    def finish(self, results: Results | Failed) -> None:
        for member in self.members.copy():
            if not isinstance(results, Failed):
                member.resume((results[member],))
            elif results.code == "mismatch":
                member.resume((member.mismatch,))
            else:
                member.resume((replace(results, id=member.c.request_id),))


class Batches:
    """`queue_length` counts the procedures that hold or await a `KeyLock`."""

    def __init__(self, node: NodeContext, queue_length: Callable[[str], int]) -> None:
        self._node = node
        self._queue_length = queue_length
        self._open: dict[tuple[str, bool], Batch] = {}
        """Those that take further members, by their key and by whether they may use a full disk's reserve."""

    def is_busy(self, key: str) -> bool:
        """Whether a change of `key` would have to wait."""
        return self._queue_length(key) > 0

    def join(self, c: RequestContext, key: str, decide: Decide[T], apply: Apply) -> Procedure[T | Failed]:
        """Applies `decide` with the next batch of a key that is busy."""
        name = key, c.uses_reserve
        batch = self._open.get(name)
        if batch is None or len(batch.members) >= self._node.page(MEMBERS_MAX):
            batch = self._open[name] = Batch()
            self._node.run(self._commit(name, batch, apply), NEVER, batch.finish)
        member = Member(c, decide)
        batch.members.append(member)
        try:
            result: tuple[T | Failed] = yield Await(
                partial(setattr, member, "resume"), c.deadline - c.node.now
            )
        finally:
            batch.members.remove(member)
        if result:
            return result[0]
        if batch.was_proposed:
            return Failed(c.request_id, "timeout", "too few replicas have confirmed the change in time")
        return behind_others(c)

    def _commit(self, name: tuple[str, bool], batch: Batch, apply: Apply) -> Procedure[Results | Failed]:
        key, uses_reserve = name
        yield KeyLock(key)
        if self._open.get(name) is batch:
            del self._open[name]
        deadline = max([member.c.deadline for member in batch.members], default=0)
        c = RequestContext(self._node, 0, deadline, uses_reserve=uses_reserve)
        if c.late():
            return behind_others(c)
        if len(batch.members) > 1:
            sometimes("changes of a key were combined", key)
        results: Results | Failed = yield from within(
            c, deadline - c.node.now, lambda c: apply(c, key, batch.decide, batch.note_proposal)
        )
        return results


def behind_others(c: RequestContext) -> Failed:
    return Failed(c.request_id, "unavailable", "timed out behind other changes of this key")
