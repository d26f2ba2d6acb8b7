"""The final phase of a run, after all faults are undone: wait until the copies are equal, then read every key
through every node."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.convergence import COPIES, all_equal
from stormcellar.checkers.final_reads import Explains, FinalReads
from stormcellar.checkers.history import Op
from stormcellar.checkers.models import Value, frozen
from stormcellar.checkers.unread import (
    Unread,
    find_unread,
    if_marked,
    keys_in_steps,
    shown_by_steps,
)
from stormcellar.harness.core.generators import each_node, phases
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.final import AskAll
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator, Pending
from stormcellar.levels import SLOPPY

CONVERGENCE_TIMEOUT_S: Final = 60
"""The least time that the copies have to become equal, after all faults are undone."""
POLL_INTERVAL_NS: Final = 500_000_000


def keys_of(history: Sequence[Op]) -> tuple[str, ...]:
    """The keys of a history, in the order of their first operations."""
    return tuple(dict.fromkeys([op.key for op in history if op.key is not None]))


def ask_every_key(f: str, keys: Sequence[str]) -> Generator:
    """Repeats the operation `f` of each key until it succeeds."""
    return AskAll([Op(f=f, key=key) for key in keys])


def read_everywhere(keys: Sequence[str]) -> Generator:
    """Reads every key through every node."""
    return each_node(ask_every_key("read", keys))


def converge_then_read(keys: Sequence[str], limit_s: float = CONVERGENCE_TIMEOUT_S) -> Generator:
    """Waits for equal copies, at most `limit_s`, then reads every key through every node."""
    return phases(AwaitConvergence(tuple(keys), limit_s=limit_s), read_everywhere(keys))


def unread_logs(history: Sequence[Op]) -> Unread | None:
    """Only the polls that are marked as final read a log from its beginning to its end."""
    return find_unread(
        history, lambda op: keys_in_steps(op, "send"), if_marked(shown_by_steps("poll")), "log"
    )


def final_reads_checker(
    level: str, explains: Explains, of: Callable[[Any], Value] = frozen, needed: bool = True
) -> FinalReads:
    """At a sloppy level reads are not compared. A fallback node may still answer them, or still have writes
    that the replicas lack."""
    return FinalReads(not level.endswith(SLOPPY), explains, of, needed)


class AwaitConvergence(Struct, frozen=True):
    """Compares the copies of all `keys` in rounds, until one round finds all of them equal or the timeout is
    over. If a round finds no difference, only the keys whose requests have `failed` are `retried`. Those go
    to other clients each time, because a client's own node may stay down.

    `request` asks for the copies of a key. `is_settled` replaces the test for equality. It gets a completion
    and whether that is a retry, and only the keys for which it is false are retried."""

    keys: tuple[str, ...]
    at: int = 0
    due_ns: int = 0
    end_ns: int = 0
    different: bool = False
    failed: tuple[str, ...] = ()
    retried: tuple[str, ...] = ()
    retries: int = 0
    limit_s: float = CONVERGENCE_TIMEOUT_S
    request: Op = Op(f=COPIES)
    is_settled: Callable[[Op, bool], bool] | None = None

    def op(self, ctx: Context) -> Answer:
        if not ctx.free:
            return PENDING
        if self.end_ns == 0:
            return replace(self, end_ns=ctx.time + round(self.limit_s * 1e9)).op(ctx)
        keys = self.retried or self.keys
        if self.at == len(keys):
            if len(ctx.free) < len(ctx.threads):
                return PENDING  # an outstanding answer may still show a difference
            if not (self.different or self.failed) or ctx.time >= self.end_ns:
                return None
            following = AwaitConvergence(self.keys, 0, ctx.time + POLL_INTERVAL_NS, self.end_ns)
            following = replace(following, request=self.request, is_settled=self.is_settled)
            if not self.different:
                following = replace(following, retried=self.failed, retries=self.retries + 1)
            return following.op(ctx)
        if ctx.time < self.due_ns:
            return Pending(self.due_ns, self)
        thread = ctx.free[self.retries % len(ctx.free)]
        op = replace(self.request, time=ctx.time, process=ctx.processes[thread], key=keys[self.at])
        return op, replace(self, at=self.at + 1)

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.f != self.request.f or event.type == "invoke":
            return self
        if self.is_settled is not None and self.is_settled(event, self.retries > 0):
            return self
        if self.is_settled is not None or event.type != "ok":
            return replace(self, failed=(*self.failed, event.key or ""))
        return self if self.different or all_equal(event.value) else replace(self, different=True)
