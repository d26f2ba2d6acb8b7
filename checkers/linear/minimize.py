"""Step 6, minimization: the smallest counterexample in an invalid history.

Each of these reductions keeps a linearizable history linearizable, so the rest stays invalid:

- *Cut* the history after the impossible return. Calls that are open there become optional.
- *Remove a pure call.*
- *Remove a call that leaves `v`*, if no other call can observe `v` right after it. That is so if each other
  call is blind, is illegal in `v`, ended before this one, or started after the end of a third call that began
  after this one had ended. The last call that leaves an observed `v` is kept, because the explanation needs
  it.
- *Begin later*, at a point where no required call is open and only one state is possible. All optional calls
  are kept.
- *Begin anywhere* that only one state is possible. Calls that are open there become optional, and the pure
  ones among them are dropped.

Finally, the checker lists as few calls as possible that meet two conditions. They must contradict each other
*whether or not the other calls happened*, which is checked with sets of possible states. And *each result
must have a cause* among them, so that a stale value is not presented as one that was never written. In the
verdict, `minimal` means that none of the listed calls can be left out.

The method is delta debugging (Zeller and Hildebrandt 2002) over chunks, in which each test is a search within
one budget.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from stormcellar.checkers.linear.lookahead import Lookahead
from stormcellar.checkers.linear.problem import NEVER, Call, Problem, Table, by_start, cut, open_call
from stormcellar.checkers.linear.search import MemoizedSearch, SearchResult
from stormcellar.checkers.linear.sweep import Sweep
from stormcellar.checkers.models import ILLEGAL, Illegal, Model, State, Value

PERHAPS: Final = "perhaps"
"""An operation that may have done nothing; its value is the operation."""
ANSWER_STEPS: Final = 1_000
"""Search steps for the question whether a call can have had its answer."""
EITHER_STEPS: Final = 10_000
STATES: Final = 100
"""Limits of a search with `PERHAPS` operations: its steps, and the number of states possible at once."""
LONG: Final = 8
"""Counterexamples of more calls may begin later in the history."""
EXPLAINED_MIN: Final = 3
"""Calls that a later beginning keeps at least: one call alone would not show the contradiction."""


class Counterexample(NamedTuple):
    """Calls that cannot be linearized from state `initial`. `begun`: the position in the history from which
    they were taken (0: its start); `quiet`: no call was running there. `minimal`: each call is needed.
    `out_of`: if not 0, `calls` are only the last of so many, and need not contradict each other."""

    calls: list[Call]
    initial: State
    begun: int
    minimal: bool
    quiet: bool = True
    out_of: int = 0


class _BudgetExhausted(Exception):
    """The budget for minimizing is used up."""


class Minimizer:
    """`steps` is the budget of all searches together."""

    def __init__(self, model: Model, steps: int) -> None:
        self._model = model
        self._steps = steps
        self._initial = model.initial
        self._table = Table(model)
        self._best: list[Call] = []

    def core(
        self, calls: Sequence[Call], last: Call, initial: State | Illegal = ILLEGAL, begun: int = 0
    ) -> Counterexample | None:
        """`last`: the call with the impossible return; later events are ignored. `initial` and `begun`:
        the state and the position at which the calls begin. None if the calls can be linearized."""
        self._initial = self._model.initial if initial is ILLEGAL else initial
        self._best = whole = cut(calls, last, self._model)
        try:
            if not self._impossible(whole):
                return None
            self._shrink(last)
        except _BudgetExhausted:
            return Counterexample(self._best, self._initial, begun, minimal=False)
        core = Counterexample(self._best, self._initial, begun, minimal=True)
        return (len(core.calls) > LONG and self._later(whole, last)) or core

    def _later(self, whole: Sequence[Call], last: Call) -> Counterexample | None:
        """A counterexample that begins later, if the budget allows."""
        try:
            begun = self._begin_later(whole)
            if begun:
                self._shrink(last)
        except _BudgetExhausted:
            return None
        return Counterexample(self._best, self._initial, begun, minimal=True) if begun else None

    def _shrink(self, last: Call) -> None:
        """Keeps calls that contradict each other whether or not the rest happened, and the causes of their
        answers. If the last answer has no cause, only that call is kept."""

        def answered(some: list[Call]) -> bool:
            return all(self.answerable(call, some) is not SearchResult.IMPOSSIBLE for call in some)

        def wrong(some: list[Call]) -> bool:
            return self._contradict(some, whole) and answered(some)

        whole = self._best
        self._least(self._without, self._impossible)
        if not answered(self._best):
            self._best = [last] if self.answerable(last, whole) is SearchResult.IMPOSSIBLE else whole
        whole = self._best
        if len(whole) > 1:
            self._least(lambda calls, chunk: [call for call in calls if call not in chunk], wrong)

    def _least(
        self,
        without: Callable[[list[Call], Sequence[Call]], list[Call]],
        enough: Callable[[list[Call]], bool],
    ) -> None:
        """Removes ever smaller chunks of calls while the rest is `enough`."""
        size = max(1, len(self._best) // 2)
        while True:
            before = len(self._best)
            position = 0
            while position < len(self._best):
                fewer = without(self._best, self._best[position : position + size])
                if len(fewer) < len(self._best) and enough(fewer):
                    self._best = fewer
                else:
                    position += size
            if size == 1 and len(self._best) == before:
                return
            size = max(1, size // 2)

    def _without(self, calls: list[Call], leave_out: Sequence[Call]) -> list[Call]:
        """`calls` without those of `leave_out` that `may_go`, one after the other."""
        rest = list(calls)
        for call in sorted(leave_out, key=lambda call: not self._model.pure(call.f, call.value)):
            others = [other for other in rest if other is not call]
            if may_go(call, others, self._model):
                rest = others
        return rest

    def answerable(self, call: Call, others: Sequence[Call]) -> SearchResult:
        """LINEARIZABLE if the others, had their ends been unknown, can have led to this call's answer."""
        opened = [open_call(other, self._model) for other in others if other is not call]
        search = self._search([call, *(opened_call for opened_call in opened if opened_call is not None)])
        answer = search.run(ANSWER_STEPS)
        self._steps -= search.steps
        return answer

    def _contradict(self, some: Sequence[Call], calls: Sequence[Call]) -> bool:
        """Whether no order explains `some`, even if the other calls did not happen."""
        others = [call._replace(f=PERHAPS, value=call[:2]) for call in calls if call not in some]
        search = MemoizedSearch(Problem([*some, *others], Either(self._model, self._initial)))
        answer = search.run(EITHER_STEPS)
        if answer is SearchResult.UNDECIDED:
            raise _BudgetExhausted
        return answer is SearchResult.IMPOSSIBLE

    def holds(self, core: Counterexample, others: Sequence[Call]) -> bool:
        """Whether the counterexample holds even if `others` may have happened. True if limits are reached."""
        self._initial = core.initial
        try:
            return self._contradict(core.calls, [*core.calls, *others])
        except _BudgetExhausted:
            return True

    def _begin_later(self, whole: Sequence[Call]) -> int:
        """The latest position with a single possible state from which the rest is still impossible, or 0."""
        for at in reversed(quiet_positions(whole)):
            later = [call for call in whole if call.end is None or call.end > at]
            if sum(call.end is not None for call in later) < EXPLAINED_MIN:
                continue
            states = self._states_at(at, whole)
            if len(states) != 1:
                continue
            search = MemoizedSearch(Problem(later, self._model, states[0]))
            if self._spend(search) is SearchResult.IMPOSSIBLE:
                self._initial = states[0]
                self._best = later
                return at
        return 0

    def _states_at(self, at: int, whole: Sequence[Call]) -> list[State]:
        """The possible states, where optional calls are taken only if needed."""
        before = [call for call in whole if call.start < at]
        problem = Problem(before, self._model, self._initial)
        sweep = Sweep(problem)
        self._spend(sweep)
        return sweep.reached()

    def _impossible(self, calls: list[Call]) -> bool:
        return self._spend(self._search(calls)) is SearchResult.IMPOSSIBLE

    def _search(self, calls: list[Call]) -> MemoizedSearch:
        problem = Problem(calls, self._model, self._initial, table=self._table)
        return MemoizedSearch(problem, ahead=Lookahead.of(problem))

    def _spend(self, search: MemoizedSearch | Sweep) -> SearchResult:
        answer = search.run(self._steps)
        self._steps -= search.steps + len(search.problem.required)
        if answer is SearchResult.UNDECIDED or self._steps <= 0:
            raise _BudgetExhausted
        return answer


class Either(Model):
    """A model in which `PERHAPS` calls may have done nothing. Its state is the set of possible states."""

    name = "either"
    summary = "calls that perhaps did nothing"

    def __init__(self, model: Model, initial: State) -> None:
        self._model = model
        self.initial = frozenset([initial])

    def step(self, state: State, f: str, value: Value) -> State | Illegal:
        if len(state) > STATES:
            raise _BudgetExhausted
        perhaps = f == PERHAPS
        after = {self._model.step(possible, *(value if perhaps else (f, value))) for possible in state} - {
            ILLEGAL
        }
        return (state | after if perhaps else frozenset(after)) or ILLEGAL


def may_go(call: Call, others: Sequence[Call], model: Model) -> bool:
    """Whether removing `call` keeps a linearizable history linearizable: it changes nothing, or no call right
    after it can observe the state that it left. The last call that leaves an observed state is kept for the
    explanation."""
    if model.pure(call.f, call.value):
        return True
    left = model.leaves(call.f, call.value)
    if left is ILLEGAL:
        return False
    lookers = [
        other
        for other in others
        if not model.blind(other.f, other.value) and model.step(left, other.f, other.value) is not ILLEGAL
    ]
    if not lookers:
        return True
    if not any(
        model.leaves(other.f, other.value) == left and other.deadline >= call.deadline for other in others
    ):
        return False
    shielded = min((other.deadline for other in others if other.start > call.deadline), default=NEVER)
    return all(looker.start > shielded or looker.deadline < call.start for looker in lookers)


def quiet_positions(calls: Sequence[Call]) -> list[int]:
    """Positions between two required calls where none is open: that of the last completion before."""
    quiet = []
    latest = -1
    for call in sorted((call for call in calls if call.end is not None), key=by_start):
        if 0 <= latest < call.start:
            quiet.append(latest)
        latest = max(latest, call.deadline)
    return quiet
