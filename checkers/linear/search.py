"""Step 4a, depth-first search for a linearization, with memoization.

After Wing and Gong (1993, section 4) and Lowe (2017, section 4). A configuration is the set of linearized
calls and the state they lead to; each is expanded once. Exponential in the number of concurrent calls in the
worst case. `rules` defines the steps.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum

from stormcellar.checkers.linear.lookahead import Lookahead
from stormcellar.checkers.linear.problem import Problem
from stormcellar.checkers.linear.rules import NEXT_RETURN, STATE, Config, Rules, beginning_of
from stormcellar.checkers.models import State
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


class SearchResult(Enum):
    LINEARIZABLE = "linearizable"
    IMPOSSIBLE = "impossible"
    UNDECIDED = "undecided"


class MemoizedSearch:
    """A search that can be paused and resumed. `deepest`: the largest number of calls, by return, that some
    order explains. If the answer is IMPOSSIBLE, no order explains the return of `problem.required[deepest]`.

    `starts`: the configurations to begin in. `ahead`: prunes configurations without a future; `deepest` may
    then be too small."""

    def __init__(
        self, problem: Problem, starts: Sequence[Config] | None = None, ahead: Lookahead | None = None
    ) -> None:
        self.problem = problem
        self._forgotten = False
        self.steps = 0
        starts = [beginning_of(problem)] if starts is None else starts
        self.deepest = min((max(start[NEXT_RETURN], ~start[NEXT_RETURN]) for start in starts), default=0)
        self._reached: set[int] = {start[STATE] for start in starts}
        self._stack: list[list[Config]] = [list(reversed(starts))]
        self._path: list[Config] = []
        self._rules = Rules(problem)
        self._ahead = ahead

    @property
    def configurations(self) -> int:
        """The configurations and states in memory."""
        return len(self._rules.seen) + len(self.problem.table.states)

    @property
    def path(self) -> list[Config]:
        """The steps to the order that was found: each configuration before `Rules.settle`."""
        return [config for config in self._path if config[NEXT_RETURN] >= 0]

    def reached(self) -> list[State]:
        """The states that are possible after the first `deepest` calls, in a fixed order."""
        return [self.problem.table.states[number] for number in sorted(self._reached)]

    def forget(self) -> None:
        """Frees the memory and stays UNDECIDED; results so far remain available."""
        self._forgotten = True
        self._stack = []
        self._path = []
        self._rules.seen = {}

    def run(self, steps: int) -> SearchResult:
        """Continues for at most `steps` steps."""
        if self._forgotten:
            return SearchResult.UNDECIDED
        stack, path, rules = self._stack, self._path, self._rules
        ahead = self._ahead
        last = len(self.problem.required)
        self.steps += steps
        while steps > 0:
            if not stack:
                self.steps -= steps
                return SearchResult.IMPOSSIBLE
            choices = stack[-1]
            if not choices:
                stack.pop()
                if path:
                    path.pop()
                continue
            steps -= 1
            config = choices.pop()
            if config[NEXT_RETURN] < 0:
                path.append(config)
                stack.append(rules.optional(config))
                continue
            settled = rules.settle(config)
            next_return, _, _, state, _, _ = settled
            if next_return >= self.deepest:
                if next_return > self.deepest:
                    self.deepest = next_return
                    self._reached.clear()
                self._reached.add(state)
            if rules.dominated(settled) or (
                ahead is not None and next_return < last and ahead.hopeless(settled)
            ):
                continue
            if next_return >= last:
                path.append(config)
                self._stack = []
                self.steps -= steps
                return SearchResult.LINEARIZABLE
            path.append(config)
            stack.append(rules.required(settled))
        return SearchResult.UNDECIDED
