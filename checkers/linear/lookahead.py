"""Pruning by lookahead: drops a state that can no longer become one that a later call needs.

For calls that only extend the state (appends), later answers show which prefix the state must be. A model
takes part by overriding `becomes`.

Suppose that a pending required call needs the state `v`, and that the present state `s` can never become `v`.
For strings, that means that `s` is not a prefix of `v`. Then some call must set another state first. If no
pending call that may come earlier leaves a state that can become `v`, the configuration is dropped.

With lookahead, the last return that the search reaches is only a lower bound, so the first impossible return
is found by bisection.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from stormcellar.checkers.linear.problem import Problem
from stormcellar.checkers.linear.rules import Config
from stormcellar.checkers.models import ILLEGAL, Model, State

FOLLOWERS: Final = 8
"""The number of upcoming required calls with a needed state that are considered."""


class _Need(NamedTuple):
    """A required call that needs one state; it is not linearized while `bit` is not set. `resets` and
    `optional`: the bits of calls that could come before it and leave a state that can become the needed one.
    """

    number: int
    bit: int
    state: State
    resets: int
    optional: int


class Lookahead:
    """`furthest`: the highest number of a required call for which a configuration was dropped."""

    def __init__(self, problem: Problem) -> None:
        self.furthest = -1
        self._problem = problem
        self._needs: dict[int, tuple[_Need, ...]] = {}
        self._becomes: dict[tuple[int, State], bool] = {}

    @classmethod
    def of(cls, problem: Problem) -> Lookahead | None:
        """None for a model that does not override `becomes`."""
        return None if type(problem.table.model).becomes is Model.becomes else cls(problem)

    def hopeless(self, config: Config) -> bool:
        """Whether some required call can never become legal."""
        next_return, done, _, state, used, _ = config
        needs = self._needs.get(next_return)
        if needs is None:
            needs = self._needs[next_return] = tuple(self._look(next_return))
        for number, bit, needed, resets, optional in needs:
            if not done & bit and not resets & ~done and not optional & ~used:
                key = (state, needed)
                becomes = self._becomes.get(key)
                if becomes is None:
                    problem = self._problem
                    becomes = problem.table.model.becomes(problem.table.states[state], needed)
                    self._becomes[key] = becomes
                if not becomes:
                    self.furthest = max(self.furthest, number)
                    return True
        return False

    def _look(self, p: int) -> list[_Need]:
        problem, model = self._problem, self._problem.table.model
        found: list[_Need] = []
        for number in range(p, len(problem.required)):
            call = problem.required[number]
            needed = model.needs(call.f, call.value)
            if needed is not ILLEGAL:
                need = self._need(p, number, needed)
                if need is not None:
                    found.append(need)
                if len(found) == FOLLOWERS or number > p + 4 * FOLLOWERS:
                    break
        return found

    def _need(self, p: int, number: int, needed: State) -> _Need | None:
        """None if a call that begins only after return `p` could lead to the needed state."""
        problem = self._problem
        begun, end = problem.required[p].end, problem.required[number].end
        assert begun is not None
        assert end is not None
        resets = optional = 0
        for other in problem.started_by(p, number):
            if other != number and self._leads(problem.kinds[other], needed):
                if problem.required[other].start > begun:
                    return None
                resets |= problem.bits[other]
        for other in range(problem.crashed[number]):
            if self._leads(problem.optional_kinds[other], needed):
                optional |= 1 << other
        bit = problem.bits[number] if problem.required[number].start < begun else 0
        return _Need(number, bit, needed, resets, optional)

    def _leads(self, kind: int, needed: State) -> bool:
        """Whether that kind of call leaves a state that can become the needed one."""
        f, value = self._problem.table.kinds[kind]
        left = self._problem.table.model.leaves(f, value)
        return left is not ILLEGAL and self._problem.table.model.becomes(left, needed)
