"""Step 2, preparation: the calls of one key, numbered for the search.

Required calls (`ok`) are numbered by their return, optional ones (`info`: may take effect at any time after
the invocation) by their invocation. While call p is the next to return, the calls that can come next are
exactly those open at that moment. Each open call has a bit, which is reused after its return, so a small
integer holds the set of open calls that are already linearized. O(n * w) for n calls of which w are open at
once.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Iterable, Sequence
from operator import attrgetter
from types import GeneratorType
from typing import Final, NamedTuple

from stormcellar.checkers.history import HistoryError, OpPair
from stormcellar.checkers.models import ILLEGAL, FailedCas, Illegal, Model, State, Value, frozen
from stormcellar.checkers.models.adapter import Adapter, Exchange

NEVER: Final = 1 << 62
"""A position after every event of a history."""


class Call(NamedTuple):
    """An operation as the model sees it; `end` is None if it is optional."""

    f: str
    value: Value
    start: int
    end: int | None
    operation: OpPair

    @property
    def deadline(self) -> int:
        """The end, or `NEVER` for an optional call."""
        return NEVER if self.end is None else self.end


by_start: Final = attrgetter("start")
by_end: Final = attrgetter("end")
"""Sort keys; `by_end` is for required calls only."""


def calls_of(
    operations: Iterable[OpPair], model: Model, failed_cas: FailedCas, nil_is_unknown: bool = False
) -> list[Call]:
    """The calls to explain. Operations that did not happen, and reads without an answer, are left out."""
    calls = []
    takes_both = isinstance(model, Adapter) and model.takes_both
    compares = type(model).misanswered is not Model.misanswered and not takes_both
    plain = model.wrapped if isinstance(model, Adapter) else model
    reads_errors = type(plain).refused_with is not Model.refused_with
    for operation in operations:
        invoke, completion, start, end = operation
        outcome = operation.outcome
        f = invoke.f
        if f not in model.operations:
            raise HistoryError(
                f"event {start}: the model {model.name} has no operation {f!r}; "
                f"it has {', '.join(sorted(model.operations))}"
            )
        if outcome == "fail":
            if failed_cas == "mismatch":
                compared = operation.error == "mismatch"
            else:
                compared = failed_cas == "observe" and operation.refused_by_value
            observed = model.refused(f, _value(model, f, operation)) if compared and not takes_both else None
            if observed is None and reads_errors:
                observed = model.refused_with(f, _value(model, f, operation), operation.error)
            if observed is not None:
                calls.append(Call(*observed, start, end, operation))
            continue
        if takes_both:
            exchange = Exchange(frozen(invoke.value), frozen(operation.answer), outcome == "ok")
            value = _checked(model, f, exchange, operation)
        else:
            value = _value(model, f, operation)
        if outcome == "ok":
            if f in model.answers and completion is not None:
                value = _checked(model, f, frozen(completion.value), operation)
            if compares and invoke.value is not None:
                asked = _checked(model, f, frozen(invoke.value), operation)
                wrong = model.misanswered(f, asked, value)
                if wrong is not None:
                    raise HistoryError(f"event {end}: {wrong}")
            if nil_is_unknown:
                known = model.without_nil(f, value)
                if known is None:
                    continue
                f, value = known
            calls.append(Call(f, value, start, end, operation))
        elif (unanswered := model.unanswered(f, value)) is not None:
            calls.append(Call(*unanswered, start, None, operation))
    return calls


def _value(model: Model, f: str, operation: OpPair) -> Value:
    return _checked(model, f, frozen(operation.value), operation)


def _checked(model: Model, f: str, value: Value, operation: OpPair) -> Value:
    wrong = model.malformed(f, value)
    if wrong is not None:
        raise HistoryError(f"event {operation.start}: {wrong}")
    return value


def cut(calls: Sequence[Call], last: Call, model: Model) -> list[Call]:
    """The history up to the return of `last`; calls that are open then become optional and lose their
    answers."""
    assert last.end is not None
    return beginning(calls, last.end, model)


def beginning(calls: Sequence[Call], until: int, model: Model) -> list[Call]:
    """The history up to and including the event at position `until`."""
    kept = []
    for call in calls:
        if call.start > until:
            continue
        seen = call if call.end is None or call.end <= until else open_call(call, model)
        if seen is not None:
            kept.append(seen)
    return kept


def open_call(call: Call, model: Model) -> Call | None:
    """The call without its answer, as an optional one; None if it then changes nothing."""
    if call.end is None:
        return call
    unanswered = model.unanswered(call.f, call.value)
    return None if unanswered is None else Call(*unanswered, call.start, None, call.operation)


class Row(dict[int, int]):
    """The transitions from one state: the next state's number by kind of operation, or -1 if illegal;
    computed when first used."""

    __slots__ = ("_state", "_table")

    def __init__(self, table: Table, state: State) -> None:
        super().__init__()
        self._table = table
        self._state = state

    def __missing__(self, kind: int) -> int:
        f, value = self._table.kinds[kind]
        after = self._table.model.step(self._state, f, value)
        if type(after) is GeneratorType:
            raise HistoryError(f"the step of {self._table.model.name} returns a generator; use `yield from`")
        number = -1 if after is ILLEGAL else self._table.number(after)
        self[kind] = number
        return number


class Table:
    """Numbers for states and for kinds of operation (f and value), with memoized transitions. By kind:
    `pure`; `blind`, and not pure."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.kinds: list[tuple[str, Value]] = []
        self.pure: list[bool] = []
        self.blind: list[bool] = []
        self.states: list[State] = []
        self.rows: list[Row] = []
        self._kinds: dict[tuple[str, Value], int] = {}
        self._states: dict[State, int] = {}

    def kind(self, f: str, value: Value) -> int:
        number = self._kinds.setdefault((f, value), len(self.kinds))
        if number == len(self.kinds):
            self.kinds.append((f, value))
            self.pure.append(self.model.pure(f, value))
            self.blind.append(not self.pure[number] and self.model.blind(f, value))
        return number

    def number(self, state: State | Illegal) -> int:
        number = self._states.setdefault(state, len(self.states))
        if number == len(self.states):
            self.states.append(state)
            self.rows.append(Row(self, state))
        return number


Slot = tuple[int, int]
"""A bit and a kind."""


class Problem:
    """`required[p]` is the p-th call to return. The calls open at that return are split into `pures[p]`
    (cannot change the state), `blinds[p]` (always leave the same state; `blind_bits[p]` are their bits) and
    `others[p]`. `crashed[p]` of the `optional` calls have been invoked by then."""

    def __init__(
        self,
        calls: Sequence[Call],
        model: Model,
        initial: State | Illegal = ILLEGAL,
        keep: bool = False,
        table: Table | None = None,
    ) -> None:
        """`initial`: a state to begin in instead of the model's. `keep`: more calls are to come, so all
        optional ones are kept. `table`: one to share with another problem of the model."""
        self.table: Final = table or Table(model)
        self.initial = self.table.number(model.initial if initial is ILLEGAL else initial)
        self.required = sorted((call for call in calls if call.end is not None), key=by_end)
        self.kinds = [self.table.kind(call.f, call.value) for call in self.required]
        optional = [call for call in calls if call.end is None]
        self.optional = sorted(optional, key=by_start) if keep else self._optional(optional, model)
        self.optional_kinds = [self.table.kind(call.f, call.value) for call in self.optional]
        self.kind_is_pure: Final = self.table.pure
        self.kind_is_blind: Final = self.table.blind
        self.optional_bits: dict[int, int] = {}
        """The optional calls of each kind, as bits by their number."""
        for number, kind in enumerate(self.optional_kinds):
            self.optional_bits[kind] = self.optional_bits.get(kind, 0) | 1 << number
        self.others: list[tuple[Slot, ...]] = []
        self.blinds: list[tuple[Slot, ...]] = []
        self.pures: list[tuple[Slot, ...]] = []
        self.blind_bits: list[int] = []
        self.bits: list[int] = []
        self.crashed: list[int] = []
        self.width = 0
        self._lay_out()

    def started_by(self, p: int, number: int) -> list[int]:
        """The required calls from the p-th return on that began before the return of `number` (at least
        `p`)."""
        found = list(range(p, number + 1))
        later = number + 1
        left = len(self.pures[number]) + len(self.blinds[number]) + len(self.others[number]) - 1
        end = self.required[number].end or 0
        while left > 0:
            if self.required[later].start < end:
                found.append(later)
                left -= 1
            later += 1
        return found

    def _optional(self, calls: list[Call], model: Model) -> list[Call]:
        """The optional calls that matter: one that leaves a state in which no other call is legal is left
        out."""
        looks = [kind for kind in dict.fromkeys(self.kinds) if not model.blind(*self.table.kinds[kind])]
        sightless = [(call, model.leaves(call.f, call.value)) for call in calls]
        others = {
            self.table.kind(call.f, call.value)
            for call, _ in sightless
            if not model.blind(call.f, call.value)
        }
        looks += sorted(others.difference(looks))
        seen: dict[int, bool] = {}
        kept = []
        for call, left in sightless:
            own = self.table.kind(call.f, call.value)
            if own not in seen:
                row = None if left is ILLEGAL else self.table.rows[self.table.number(left)]
                seen[own] = row is None or any(row[kind] >= 0 for kind in looks if kind != own)
            if seen[own]:
                kept.append(call)
        return sorted(kept, key=by_start)

    def _lay_out(self) -> None:
        required, kinds = self.required, self.kinds
        is_pure, is_blind = self.kind_is_pure, self.kind_is_blind
        starting = sorted(range(len(required)), key=lambda p: required[p].start)
        self.bits = bits = [0] * (len(required) + 1)
        slots: list[Slot] = [(0, 0)] * len(required)
        open_calls: list[int] = []
        free = -1
        started = crashed = 0
        for p, call in enumerate(required):
            end = call.end
            assert end is not None
            while started < len(starting) and required[starting[started]].start < end:
                number = starting[started]
                bits[number] = free & -free
                slots[number] = (bits[number], kinds[number])
                free ^= bits[number]
                insort(open_calls, number)
                started += 1
            while crashed < len(self.optional) and self.optional[crashed].start < end:
                crashed += 1
            found = [slots[call] for call in open_calls]
            self.pures.append(tuple([slot for slot in found if is_pure[slot[1]]]))
            blinds = tuple([slot for slot in found if is_blind[slot[1]]])
            self.blinds.append(blinds)
            self.blind_bits.append(sum([slot[0] for slot in blinds]))
            self.others.append(
                tuple([slot for slot in found if not is_pure[slot[1]] and not is_blind[slot[1]]])
            )
            self.crashed.append(crashed)
            self.width = max(self.width, bits[p].bit_length())
            free |= bits[open_calls.pop(0)]
