"""Step 4, the search for keys that no fast path decides: depth-first and breadth-first search in turns.

The depth-first search is faster where an order exists or orders abound; the sweep is faster where none
exists, and needs memory only for the open calls. The depth-first search starts alone; the sweep joins if the
key is not decided after a few steps for each call. A sweep with too many configurations pauses. A depth-first
search with too many configurations restarts where the sweep is.
"""

from __future__ import annotations

from typing import Final

from stormcellar.checkers.linear.lookahead import Lookahead
from stormcellar.checkers.linear.problem import Problem
from stormcellar.checkers.linear.rules import Config
from stormcellar.checkers.linear.search import MemoizedSearch, SearchResult
from stormcellar.checkers.linear.sweep import Sweep
from stormcellar.checkers.models import State

SPAN: Final = 300_000
"""Configurations that the depth-first search may keep while a sweep runs."""
FRONT: Final = 20_000
"""Configurations at one return above which a sweep pauses."""
CHUNK_STEPS: Final = 4_096
ALONE_STEPS: Final = 2_000
"""Steps of the depth-first search before the sweep joins, in addition to four for each call."""


class CombinedSearch:
    """Has the interface of `MemoizedSearch`. `keep`: never restart, so that `path` is complete."""

    def __init__(self, problem: Problem, keep: bool = False) -> None:
        self.problem = problem
        self.steps = 0
        self._alone = ALONE_STEPS + 4 * len(problem.required)
        self._keep = keep
        self._look = Lookahead.of(problem)
        self._ahead: MemoizedSearch | None = MemoizedSearch(problem, ahead=self._look)
        self._sweep: Sweep | None = None
        self._deepest: MemoizedSearch | Sweep = self._ahead

    @property
    def configurations(self) -> int:
        return sum(search.configurations for search in (self._ahead, self._sweep) if search is not None)

    @property
    def path(self) -> list[Config]:
        return [] if self._ahead is None else self._ahead.path

    @property
    def deepest(self) -> int:
        return self._deepest.deepest

    @property
    def furthest(self) -> int:
        """If the answer is IMPOSSIBLE, the first impossible return is at `deepest` or later, and at most
        here. Both are equal without lookahead."""
        return max(self.deepest, -1 if self._look is None else self._look.furthest)

    def reached(self) -> list[State]:
        return self._deepest.reached()

    def checkpoint(self, before: int) -> tuple[int, list[Config] | None]:
        """A return at least `before` returns ahead of the deepest one, with all configurations there; (0,
        None): the start."""
        checkpoints = [] if self._sweep is None or self._look is not None else self._sweep.checkpoints
        return next(
            (checkpoint for checkpoint in reversed(checkpoints) if checkpoint[0] + before <= self.deepest),
            (0, None),
        )

    def forget(self) -> None:
        """Frees the memory; the progress remains available."""
        if self._ahead is not None:
            self._ahead.forget()
        self._sweep = None

    def run(self, steps: int) -> SearchResult:
        """Continues for at most `steps` steps."""
        while steps > 0:
            for search in self._turns():
                before = search.steps
                answer = search.run(min(max(steps, 1), CHUNK_STEPS))
                spent = search.steps - before
                self.steps += spent
                steps -= spent
                if search.deepest >= self._deepest.deepest:
                    self._deepest = search
                if answer is not SearchResult.UNDECIDED or spent == 0:
                    return answer
        return SearchResult.UNDECIDED

    def _turns(self) -> list[MemoizedSearch | Sweep]:
        """The searches to run next."""
        if self._keep or self.steps < self._alone:
            return [] if self._ahead is None else [self._ahead]
        if self._sweep is None:
            self._sweep = Sweep(self.problem, ahead=self._look)
        ahead, sweep = self._ahead, self._sweep
        if sweep.front > FRONT:
            if ahead is None:
                ahead = self._ahead = MemoizedSearch(self.problem, sweep.configs(), ahead=self._look)
            return [ahead]
        if ahead is not None and ahead.configurations > SPAN:
            ahead = self._ahead = None
        return [sweep] if ahead is None else [ahead, sweep]
