"""Keeps reads arriving at a node whose writes hang.

A node that is cut off from the majority cannot finish a write. So each of its clients soon waits for one, and
then nobody asks it the reads that it might answer with stale data.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.context import Context, Thread
from stormcellar.harness.core.generators.generator import Answer, Generator, Wrapper

READER_ONE_IN: Final = 4
SKIPPED_MAX: Final = 200
"""A workload with so many changes in a row has no reads."""


class WithReaders(Wrapper, frozen=True):
    is_read_only: Callable[[Op], bool]

    def op(self, ctx: Context) -> Answer:
        answer = self.child.op(ctx)
        if isinstance(answer, tuple) and self._is_unfit(ctx, answer[0]):
            writers = tuple([thread for thread in ctx.free if not _is_reader(ctx, thread)])
            answer = self.child.op(ctx._replace(free=writers)) if writers else self._next_read(ctx, answer)
        if isinstance(answer, tuple):
            return self.emit(ctx, *answer)
        return None if answer is None else self.pending(answer)

    def _is_unfit(self, ctx: Context, op: Op) -> bool:
        return _is_reader(ctx, ctx.thread_of(op.process)) and not self.is_read_only(op)

    def _next_read(self, ctx: Context, change: tuple[Op, Generator | None]) -> Answer:
        rest = change[1]
        for _ in range(SKIPPED_MAX):
            answer = None if rest is None else rest.op(ctx)
            if not isinstance(answer, tuple):
                break
            if self.is_read_only(answer[0]):
                return answer
            rest = answer[1]
        return change


def with_readers(source: Generator, is_read_only: Callable[[Op], bool]) -> Generator:
    """The second client of each node, and every fourth from there on, only gets reads. While all the others
    are busy, the changes of `source` are left out, so its operations must not depend on each other."""
    return WithReaders(source, is_read_only)


def _is_reader(ctx: Context, thread: Thread | None) -> bool:
    return isinstance(thread, int) and thread // max(1, len(ctx.nodes)) % READER_ONE_IN == 1
