"""Shrinks a case that has a script. Each try is decided by the script, so none has to be repeated."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final, TypeVar

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.assembly import catalog
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.one_run.tries import Tried, Tries
from stormcellar.harness.planning.plan import PlanError
from stormcellar.harness.scenario.generators import earlier_of
from stormcellar.harness.script.turns import StepName, Turn
from stormcellar.harness.shrink.edits import with_needed_faults

TRIES_MAX: Final = 300
ROUNDS_MAX: Final = 3

T = TypeVar("T")


class ScriptShrinker:
    """`is_same` says whether a try has failed for the same reason. The search ends after `TRIES_MAX` tries,
    or when `is_over` says so. `on_try` gets the smallest failure so far after each try."""

    def __init__(
        self,
        tries: Tries,
        is_same: Callable[[Trial], bool],
        is_over: Callable[[], bool],
        on_try: Callable[[Case], None] = lambda _: None,
    ) -> None:
        self._tries = tries
        self._is_same = is_same
        self._is_over = is_over
        self._on_try = on_try
        self._left = TRIES_MAX
        self._best: Case | None = None

    def first_failing(self, case: Case, suspects: Iterable[Collection[int]]) -> Case | None:
        """Tries each group of `suspects` by itself, without faults and then with them, and last the whole
        case."""
        guesses = [
            _without(case, [op for op in case.operations if op.index not in group and is_removed(op)])
            for group in suspects
            for is_removed in (lambda op: True, lambda op: op.process != NEMESIS)
        ]
        unique = [it for place, it in enumerate(guesses) if it not in guesses[:place] and it != case]
        return next(filter(None, map(self._failing, [*unique, case])), None)

    def smallest(self, case: Case) -> Case:
        """`case` must be known to fail."""
        self._best = case
        for _ in range(ROUNDS_MAX):
            before = len(case.operations)
            case = self._with_fewer(case, _faults(case), _without_faults)
            case = self._with_fewer(case, [op for op in case.operations if op.process != NEMESIS], _without)
            if len(case.operations) == before:
                break
        stops = [turn for turn in case.turns if turn.turn == "stop"]
        return self._with_fewer(case, stops, _without_turns)

    def _with_fewer(self, case: Case, parts: list[T], without: Callable[[Case, Sequence[T]], Case]) -> Case:
        """Leaves out all of the parts, then halves of them, then quarters, and so on."""
        size = len(parts)
        while size:
            first = 0
            while first < len(parts):
                fewer = without(case, parts[first : first + size])
                if smaller := case if fewer == case else self._failing(fewer):
                    case = smaller
                    del parts[first : first + size]
                else:
                    first += size
            size = 0 if size == 1 else max(1, min(size, len(parts)) // 2)
        return case

    def _failing(self, case: Case) -> Case | None:
        """Returns the case without the turns that did not take place."""
        tried = self._play(case)
        if tried is not None and not self._is_same(tried.trial) and (renumbered := _renumbered(tried)):
            tried = self._play(renumbered)
        if tried is None or not self._is_same(tried.trial) or _retries_success(tried.history):
            return None
        self._best = _without_turns(tried.case, tried.missed)
        return self._best

    def _play(self, case: Case) -> Tried | None:
        if all(op.process == NEMESIS for op in case.operations) or not self._left or self._is_over():
            return None
        self._left -= 1
        self._on_try(self._best or case)
        try:
            return self._tries.play(with_needed_faults(case))
        except PlanError:
            return None


def _retries_success(history: Sequence[Op]) -> bool:
    """Whether an operation is sent again after it has succeeded, because the fault that made the client retry
    has been removed. No client does that."""
    succeeded: set[tuple[str, str | None]] = set()
    for op in history:
        if op.type == "invoke" and op.key is not None and not op.final and (op.f, op.key) in succeeded:
            return True
        if op.type == "ok":
            succeeded.add((op.f, op.key))
    return False


def _without(case: Case, removed: Sequence[Op]) -> Case:
    """An operation stays if one of the remaining ones gets its result."""
    gone = {op.index for op in removed}
    needed: set[str] = set()
    for op in reversed(case.operations):
        if op.process != NEMESIS and (op.index not in gone or op.key in needed):
            gone.discard(op.index)
            needed.update(earlier_of(op).values() if isinstance(op.value, dict) else ())
    return case.only(lambda op: op.index not in gone)


def _without_turns(case: Case, removed: Sequence[Turn]) -> Case:
    return case._replace(turns=[turn for turn in case.turns if turn not in removed]) if removed else case


def _without_faults(case: Case, faults: Sequence[Sequence[Op]]) -> Case:
    return _without(case, [op for fault in faults for op in fault])


def _faults(case: Case) -> list[list[Op]]:
    """Each injection together with its healing, because a fault that is never healed is no smaller."""
    requested = catalog.faults_for(case.plan.fault_specs, case.plan.nodes).requested
    ends = {f: fault.ends for fault in requested for f in fault.begins}
    faults: list[list[Op]] = []
    for op in [op for op in case.operations if op.process == NEMESIS]:
        healed = next((it for it in reversed(faults) if len(it) == 1 and op.f in ends.get(it[0].f, ())), None)
        if healed is None:
            faults.append([op])
        else:
            healed.append(op)
    return faults


def _renumbered(tried: Tried) -> Case | None:
    """The steps of jobs are counted from the start of the run, so with fewer operations, the step that a turn
    means has a lower number. Returns the case with the last such turn moved to the last step of its shape, or
    None if that changes nothing."""
    seen: dict[StepName, int] = {}
    for operation, name in (*tried.names.of_requests.values(), *tried.names.of_finds.values()):
        if operation is None:
            seen[replace(name, number=1)] = name.number
    excess: dict[StepName, int] = {}
    for turn in tried.missed:
        if (
            turn.operation is None
            and turn.step is not None
            and (shape := replace(turn.step, number=1)) in seen
        ):
            excess[shape] = max(excess.get(shape, 0), turn.step.number - seen[shape])
    turns = []
    for turn in tried.case.turns:
        if turn.operation is not None or turn.step is None:
            turns.append(turn)
        elif (number := turn.step.number - excess.get(replace(turn.step, number=1), 0)) > 0:
            turns.append(replace(turn, step=replace(turn.step, number=number)))
    return tried.case._replace(turns=turns) if any(excess.values()) else None
