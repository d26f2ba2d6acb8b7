"""Injects faults while clients are busiest, right after a change was acknowledged.

A store that acknowledges a change before it is durable may write it to disk a millisecond later. A fault at a
random time would nearly always miss that window.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.choice import AnyOf
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Answer, Generator, Pending, Source, as_generator
from stormcellar.harness.core.generators.soonest import earlier, soonest

READS: Final = frozenset({"read", "get", "read-prefix", "contains", "poll", "follow", "project"})
JUST_NOW_NS: Final = 500_000


class Rush(AnyOf, frozen=True):
    """The children are the clients and the faults. `until_over`: ends with the faults. `changed` is the time
    of the last acknowledged change, `latest` the time until which a due fault may wait for one."""

    until_over: bool = False
    lead: int = 0
    changed: int = -JUST_NOW_NS
    latest: int | None = None

    def op(self, ctx: Context) -> Answer:
        clients, faults = self.children
        coming = None if faults is None else faults.op(ctx)
        if coming is None:
            return None if self.until_over else super().op(ctx)
        if isinstance(coming, Pending) and coming.generator is not None:  # such as a sleep that has begun
            return Pending(ctx.time, replace(self, children=(clients, coming.generator)))
        due = coming.until if isinstance(coming, Pending) else coming[0].time
        if due is None or clients is None:
            return super().op(ctx)
        if ctx.time < due - self.lead:
            return _no_later(super().op(ctx), due - self.lead)
        if ctx.time < due:
            return self._rushed(ctx, clients, due)
        latest = ctx.time + self.lead if self.latest is None else self.latest
        if ctx.time - self.changed < JUST_NOW_NS or ctx.time >= latest:
            return super(Rush, replace(self, first=1, latest=None)).op(ctx)
        waiting = replace(self, latest=latest)
        answer = waiting._rushed(ctx, clients, latest)
        return Pending(answer.until, answer.generator or waiting) if isinstance(answer, Pending) else answer

    def update(self, ctx: Context, event: Op) -> Generator:
        changed = event.type == "ok" and event.f not in READS
        before = replace(self, changed=event.time) if changed else self
        return super(Rush, before).update(ctx, event)

    def _rushed(self, ctx: Context, clients: Generator, until: int) -> Answer:
        """The answer of the clients alone, during the rush."""
        return _no_later(soonest(ctx, [(0, clients, ctx._replace(rush=True))], self._rebuilt), until)


def rush(lead_s: float, clients: Source, faults: Source, until_over: bool = False) -> Generator:
    """`any_of(clients, faults)`, with a rush from `lead_s` before each fault: clients ignore `stagger` and
    send as fast as they can, and the fault waits for the next acknowledged change, for `lead_s` at most.
    `until_over`: ends when `faults` are exhausted."""
    children = (as_generator(clients), as_generator(faults))
    return Rush(children, until_over=until_over, lead=round(lead_s * 1_000_000_000))


def _no_later(answer: Answer, until: int) -> Answer:
    """`answer`, but polled again at `until`."""
    if answer is None:
        return Pending(until)
    if isinstance(answer, Pending):
        return Pending(earlier(answer.until, until), answer.generator)
    return Pending(until) if answer[0].time > until else answer
