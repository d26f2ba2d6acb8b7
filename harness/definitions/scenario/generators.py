"""The order of a scenario's operations, retries and rules.

An operation is `Op(f=NAME, key=ID)`. Its value, if it has one, maps parameters to the ids of the earlier
operations whose results they get. A retry is the same `Op` again, and a rule is an `Op` without a key.

The aimed search adds two entries to the value, whose names no parameter can have: `CHOICES_OF` and
`CLIENT_OF`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.op_errors import ErrorKind, kind_of
from stormcellar.harness.core.generators.context import Context, Thread
from stormcellar.harness.core.generators.final import SILENCE_NS
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator, Pending
from stormcellar.harness.core.generators.seeded import choice, fork, mix64
from stormcellar.harness.definitions.scenario.declarations import Declared

CHOICES_OF: Final = "choices of"
CLIENT_OF: Final = "client of"
"""See `MethodCall.choices` and `MethodCall.client_of`."""
RETRY_NS: Final = 100_000_000
RETRY_MAX_NS: Final = 800_000_000
"""The pause before a retry doubles with each attempt, up to this, as a real client's does."""
POLLS: Final = 50
"""A rule that may take minutes is evaluated about this often, with pauses longer than `POLL_MAX_NS`."""
POLL_MAX_NS: Final = 2_000_000_000
INVARIANTS_SHARE: Final = 0.15
"""The weight of all invariants together, relative to that of all operations."""
RESULTS_MAX: Final = 20
"""The number of earlier results that a client remembers for each parameter."""


def earlier_of(op: Op) -> dict[str, str]:
    """For an invocation, the ids of the operations whose results it gets, by parameter."""
    return {name: id for name, id in (op.value or {}).items() if name not in (CHOICES_OF, CLIENT_OF)}


def is_unanswered(event: Op) -> bool:
    """Whether a real client would retry after this completion. It would not after a refusal or its own
    bug."""
    answers = (
        ErrorKind.DECLINED,
        ErrorKind.REFUSAL,
        ErrorKind.EXCEPTION,
        ErrorKind.ASSERTION,
        ErrorKind.MISTAKE,
    )
    return event.type != "ok" and kind_of(event.error) not in answers


class Operations(Struct, frozen=True):
    """Endless operations and invariants. A client that has to retry does nothing else until it is answered.

    `retries` has each such client's operation, with the time at which it is due. `results` has the ids that
    a client can pass on, by client, operation and parameter."""

    declared: Mapping[str, Declared]
    seed: int
    first_id: int
    count: int = 0
    retries: Mapping[Thread, Op] = {}
    results: Mapping[tuple[Thread, str, str], tuple[str, ...]] = {}
    sent: Mapping[Thread, Op] = {}

    def op(self, ctx: Context) -> Answer:
        for thread in ctx.free:
            retry = self.retries.get(thread)
            if retry is None:
                return self._new(ctx, thread)
            if retry.time <= ctx.time:
                retries = {other: op for other, op in self.retries.items() if other != thread}
                return replace(self, retries=retries)._send(ctx, thread, retry)
        return Pending(min([self.retries[thread].time for thread in ctx.free], default=None))

    def _new(self, ctx: Context, thread: Thread) -> Answer:
        draw = mix64(self.seed, self.count)
        name = self._choose(thread, draw / 2**64, ctx.rush)
        declared, results, earlier = self.declared[name], dict(self.results), {}
        for parameter in declared.earlier:
            ids = results[thread, name, parameter]
            earlier[parameter] = taken = choice(fork(draw, parameter), ids)
            if not declared.reads:
                results[thread, name, parameter] = tuple([id for id in ids if id != taken])
        key = str(self.first_id + self.count) if declared.kind == "operation" else None
        rest = replace(self, count=self.count + 1, results=results)
        return rest._send(ctx, thread, Op(f=name, key=key, value=earlier or None))

    def _choose(self, thread: Thread, fraction: float, is_rush: bool) -> str:
        """Chooses by weight. Just before a fault there are no invariants, so that it meets changes."""
        weights = {
            name: declared.weight
            for name, declared in self.declared.items()
            if declared.kind == "operation"
            and all(self.results.get((thread, name, parameter)) for parameter in declared.earlier)
        }
        invariants = [
            name for name, each in self.declared.items() if each.kind == "invariant" and not is_rush
        ]
        weights |= dict.fromkeys(
            invariants, INVARIANTS_SHARE * sum(weights.values()) / (len(invariants) or 1)
        )
        left = fraction * sum(weights.values())
        for name, weight in weights.items():
            if (left := left - weight) < 0:
                return name
        return next(iter(weights))

    def _send(self, ctx: Context, thread: Thread, op: Op) -> Answer:
        op = replace(op, time=ctx.time, process=ctx.processes[thread])
        return op, replace(self, sent={**self.sent, thread: op})

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread_of(event.process)
        if event.type == "invoke" or event.key is None or thread is None or thread not in self.sent:
            return self
        if self.declared[event.f].retry and is_unanswered(event):
            attempt = (event.value or {}).get("attempt", 1)
            pause_ns = min(RETRY_NS << min(attempt - 1, 10), RETRY_MAX_NS)
            retry = replace(self.sent[thread], time=event.time + pause_ns)
            return replace(self, retries={**self.retries, thread: retry})
        if event.type != "ok":
            return self
        more = {
            (thread, name, parameter): (*self.results.get((thread, name, parameter), ()), event.key)[
                -RESULTS_MAX:
            ]
            for name, declared in self.declared.items()
            for parameter, source in declared.earlier.items()
            if source == event.f
        }
        return replace(self, results={**self.results, **more}) if more else self


class UntilTrue(Struct, frozen=True):
    """Evaluates a rule with growing pauses until it holds. The last evaluation begins `within_ns` after the
    first, or later. While the rule gets no response, that time is at least `SILENCE_NS`, because the service
    may still be recovering.

    A rule may hold for a moment while work is still under way, as when a job has run once and is about to run
    again. So it has to hold a second time, `holds_for_ns` later."""

    name: str
    within_ns: int
    holds_for_ns: int
    first_ns: int | None = None
    due_ns: int = 0
    pause_ns: int = RETRY_NS
    process: int | str | None = None
    """The client that evaluates it at the moment."""
    sent_ns: int = 0
    has_held: bool = False
    is_over: bool = False

    def op(self, ctx: Context) -> Answer:
        if self.is_over:
            return None
        if self.process is not None or not ctx.free:
            return PENDING
        if ctx.time < self.due_ns:
            return Pending(self.due_ns)
        process, first_ns = ctx.processes[ctx.free[0]], ctx.time if self.first_ns is None else self.first_ns
        rest = replace(self, process=process, first_ns=first_ns, sent_ns=ctx.time)
        return Op(time=ctx.time, process=process, f=self.name, final=True), rest

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.process != self.process or event.type == "invoke":
            return self
        if event.type == "ok":
            due_ns = event.time + self.holds_for_ns
            return replace(self, process=None, due_ns=due_ns, has_held=True, is_over=self.has_held)
        is_silent = is_unanswered(event)
        end_ns = (self.first_ns or 0) + max(self.within_ns, SILENCE_NS * is_silent)
        return replace(
            self,
            process=None,
            due_ns=min(event.time + self.pause_ns, end_ns),
            pause_ns=min(self.pause_ns * 3 // 2, max(POLL_MAX_NS, self.within_ns // POLLS)),
            has_held=self.has_held and is_silent,
            is_over=self.sent_ns >= end_ns or kind_of(event.error) is ErrorKind.MISTAKE,
        )
