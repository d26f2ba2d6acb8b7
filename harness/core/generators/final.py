"""Generators for the end of a run: read everything, or empty the queues, with retries."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator, Pending, Steady, Wrapper

SILENCE_NS: Final = 30_000_000_000
"""Redis Sentinel takes up to 20 s after a fault until an old primary follows the new one."""
PAUSE_NS: Final = 100_000_000
FAILURES_MAX: Final = 60


def _is_ok(event: Op) -> bool:
    return event.type == "ok"


class AskAll(Struct, frozen=True):
    """Emits every operation of `questions`, and those that failed again after all others, until `silence_ns`
    have passed without a success."""

    questions: Sequence[Op]
    silence_ns: int = SILENCE_NS
    at: int = 0
    again: tuple[Op, ...] = ()
    asked: Mapping[int | str, Op] = {}
    answered_ns: int | None = None
    """The time of the last success, or of the beginning."""
    due_ns: int = 0
    """The earliest time for a retry."""
    is_settled: Callable[[Op], bool] = _is_ok
    """Whether a completion counts as a success."""
    backs_off: bool = False
    """Whether the pause before a retry grows to a quarter of the time since the last success."""

    def op(self, ctx: Context) -> Answer:
        if self.answered_ns is None:
            return replace(self, answered_ns=ctx.time).op(ctx)
        if ctx.time - self.answered_ns > self.silence_ns:
            return None
        if not ctx.free:
            return PENDING
        if self.at < len(self.questions):
            question, rest = self.questions[self.at], replace(self, at=self.at + 1)
        elif not self.again:
            return PENDING if self.asked else None
        elif ctx.time < self.due_ns:
            return Pending(self.due_ns)
        else:
            question, rest = self.again[0], replace(self, again=self.again[1:])
        process = ctx.processes[ctx.free[0]]
        asked = {**self.asked, process: question}
        return replace(question, time=ctx.time, process=process), replace(rest, asked=asked)

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.type == "invoke" or event.process not in self.asked:
            return self
        asked = {process: question for process, question in self.asked.items() if process != event.process}
        if self.is_settled(event):
            return replace(self, asked=asked, answered_ns=event.time)
        again = (*self.again, self.asked[event.process])
        pause_ns = max(PAUSE_NS, (event.time - (self.answered_ns or 0)) // 4 * self.backs_off)
        return replace(self, asked=asked, again=again, due_ns=event.time + pause_ns)


class Drain(Struct, frozen=True):
    """Takes elements from `key` by `f`, one at a time, until it is empty or `FAILURES_MAX` attempts in a row
    fail."""

    key: str | None
    f: str = "dequeue"
    empty: bool = False
    failures: int = 0
    process: int | str | None = None
    """The client with an operation in progress."""

    def op(self, ctx: Context) -> Answer:
        if self.empty or self.failures >= FAILURES_MAX:
            return None
        if not ctx.free or self.process is not None:
            return PENDING
        process = ctx.processes[ctx.free[0]]
        return Op(time=ctx.time, process=process, f=self.f, key=self.key), replace(self, process=process)

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.process != self.process or event.type == "invoke":
            return self
        if event.type != "ok":
            return replace(self, process=None, failures=self.failures + 1)
        return replace(self, process=None, failures=0, empty=event.value is None)


def while_answered(silence_s: float, answers_max: int, child: Generator) -> Generator:
    """Ends `child` after `silence_s` without a success. Only the first `answers_max` successes count, because
    a broken queue may never get empty."""
    return _WhileAnswered(child, round(silence_s * 1e9), answers_max)


class _WhileAnswered(Wrapper, frozen=True):
    silence_ns: int
    answers_left: int
    end_ns: int | None = None

    def op(self, ctx: Context) -> Answer:
        if self.end_ns is None:
            return replace(self, end_ns=ctx.time + self.silence_ns).op(ctx)
        return None if ctx.time >= self.end_ns else super().op(ctx)

    def update(self, ctx: Context, event: Op) -> Generator:
        child = self.child.update(ctx, event)
        if event.type != "ok" or not self.answers_left:
            return replace(self, child=child)
        return _WhileAnswered(child, self.silence_ns, self.answers_left - 1, event.time + self.silence_ns)


class Later(Steady, frozen=True):
    """The generator that `make` returns when this one is first polled; None for no operations."""

    make: Callable[[], Generator | None]

    def op(self, ctx: Context) -> Answer:
        made = self.make()
        answer = None if made is None else made.op(ctx)
        if isinstance(answer, Pending):
            return Pending(answer.until, answer.generator or made)
        return answer
