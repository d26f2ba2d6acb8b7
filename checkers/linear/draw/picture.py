"""The content of a picture: operations, the orders that were tried, and sentences, read from a verdict.

Not drawn: verdicts merged from several (draw their parts), and orders of a counterexample that was not
minimized, because operations that matter may be missing from it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Any, Final, NamedTuple

import msgspec

from stormcellar.checkers.faults import FaultTimeline
from stormcellar.checkers.history import HistoryError, Op, OpPair, Type, duration, pair
from stormcellar.checkers.linear.describe import describe_event
from stormcellar.checkers.linear.draw.orders import (
    CONFIGURATIONS_MAX,
    LinearizedCall,
    Order,
    Partial,
    partial_orders,
)
from stormcellar.checkers.linear.draw.text import named, refusal
from stormcellar.checkers.linear.problem import Call, calls_of
from stormcellar.checkers.models import ILLEGAL, MODELS, Model, State, frozen, show
from stormcellar.checkers.models.adapter import adapted
from stormcellar.checkers.operations import at_server, sentence
from stormcellar.checkers.verdict import Status, Verdict

DRAWN_MAX: Final = 200
"""Operations of a linearization that are drawn."""

_OUTCOMES: Final = {
    "ok": "acknowledged",
    "fail": "refused, which is an observation of the state",
    "info": "unknown: it may have happened at any time after it began, or not at all",
}


class OperationRecord(msgspec.Struct, frozen=True):
    """An operation as `describe_event` writes it into the details of a verdict."""

    process: int | str
    f: str
    value: Any
    outcome: Type
    start: int
    end: int | None
    key: str | None = None
    error: Any = None
    invoked_ns: int = -1
    completed_ns: int = -1
    open_at_the_end: bool = False
    node: str | None = None
    via: str | None = None
    situation: str = ""
    request: Any = msgspec.UNSET
    """Only for a model that takes both; `value` is then the answer."""
    roams: bool = False

    @property
    def client(self) -> str:
        """`process 3 at n2`"""
        return f"process {self.process}{at_server(self.via or self.node, self.roams)}"

    @property
    def last(self) -> int | None:
        """The position of its completion; None if it may take effect at any later time."""
        return None if self.open_at_the_end else self.end

    def call(self, model: Model) -> Call | None:
        """The call that the model judges, or None if the operation has no meaning for it."""
        request = self.value if self.request is msgspec.UNSET else self.request
        invoke = Op(process=self.process, f=self.f, key=self.key, value=request)
        done = None
        if self.end is not None:
            done = msgspec.structs.replace(invoke, type=self.outcome, value=self.value, error=self.error)
        found = calls_of([OpPair(invoke, done, self.start, self.end)], model, "observe")
        return found[0]._replace(end=self.last) if found else None

    def caption(self, model: Model | None) -> str:
        """`write 3`, `read = 3`, or `append 3 = 5`."""
        if self.request is msgspec.UNSET:
            return named(self.f, self.value, self.outcome, model)
        request = "" if self.request is None else f" {show(frozen(self.request))}"
        return f"{self.f}{request} = {show(frozen(self.value)) if self.outcome == 'ok' else '?'}"

    def facts(self) -> list[tuple[str, str]]:
        """Names and values for the details panel; unknown ones are left out."""
        outcome = _OUTCOMES[self.outcome]
        if self.open_at_the_end and self.outcome == "ok":
            outcome = "acknowledged only after the part of the history that is shown"
        began = f"event {self.start}" + (f", {self.invoked_ns / 1e9:.6f} s" if self.invoked_ns >= 0 else "")
        ended = None
        if self.last is not None:
            ended = f"event {self.last}"
            if self.invoked_ns >= 0 and self.completed_ns >= 0:
                took = duration(max(0, self.completed_ns - self.invoked_ns))
                ended += f", {self.completed_ns / 1e9:.6f} s, {took} later"
        facts = {
            "process": self.process,
            "client of" if self.roams else "node": self.node or None,
            "answered by": self.via or None,
            "faults of the node": self.situation or None,
            "key": self.key,
            "outcome": outcome,
            "error": self.error,
            "began": began,
            "ended": ended,
        }
        return [(name, str(value)) for name, value in facts.items() if value is not None]


class OrderGroup(NamedTuple):
    """Orders under one heading, with a remark on those that are not shown."""

    heading: str
    orders: tuple[Order, ...]
    remark: str = ""


class Undecided(msgspec.Struct, frozen=True):
    """A key that was given up, as in the details of the verdict."""

    key: str | None
    completions_explained: int
    completions: int
    blocked: OperationRecord
    reason: str
    steps: int = 0


@dataclass(frozen=True, slots=True)
class Picture:
    """`sentences`: the headline first. `notes`: limits of the picture. `operation_lines`: the operations as
    sentences. `operations` are sorted by start; `labels` and `orders_of` are parallel to them. `overview`:
    the orders shown before an operation is chosen. `impossible`: the number of the operation that fits in no
    order. `initial`: the state before all operations."""

    status: Status
    sentences: tuple[str, ...]
    notes: tuple[str, ...]
    operation_lines: tuple[str, ...] = ()
    operations: tuple[OperationRecord, ...] = ()
    labels: tuple[str, ...] = ()
    orders_of: tuple[tuple[OrderGroup, ...], ...] = ()
    overview: tuple[OrderGroup, ...] = ()
    impossible: int | None = None
    initial: State = None
    model: Model | None = None
    undecided: tuple[Undecided, ...] = ()

    def stuck(self, number: int, state: State) -> str:
        """The reason why that operation cannot come next in `state`."""
        assert self.model is not None
        call = self.operations[number].call(self.model)
        assert call is not None
        return refusal(self.model, call, state)


def picture_of(verdict: Verdict, history: Sequence[Op] = (), model: Model | None = None) -> Picture:
    """`history` is needed only to draw a linearization. `model`: the one that judged, if it is not the
    default one under its name in `MODELS`."""
    if model is None and (made := MODELS.get(str(verdict.details.get("model")))) is not None:
        model = made()
    model = None if model is None else adapted(model)
    if verdict.status is Status.INVALID:
        return _invalid(verdict, model)
    if verdict.status is Status.UNKNOWN:
        return _unknown(verdict, model)
    return _valid(verdict, history, model)


# Invalid ------------------------------------------------------------------------------------------------


def _invalid(verdict: Verdict, model: Model | None) -> Picture:
    details = verdict.details
    lines = [str(line) for line in details.get("explanation") or [verdict.summary]]
    sentences = tuple(sentence(line) for line in lines if not line.startswith(" "))
    operation_lines = tuple(sentence(line) for line in lines if line.startswith(" "))
    try:
        operations = msgspec.convert(details.get("operations", []), list[OperationRecord])
    except msgspec.ValidationError:
        operations = []
    if not operations:
        return Picture(
            verdict.status, sentences, ("The verdict does not name the operations.",), operation_lines
        )
    operations.sort(key=lambda each: each.start)
    impossible = _impossible(operations, details.get("blocked_at"))
    partial, note = _partial(operations, details, model, impossible)
    groups: tuple[tuple[OrderGroup, ...], ...] = ((),) * len(operations)
    if partial is not None:
        groups = tuple(_groups(partial, number, impossible) for number in range(len(operations)))
    return Picture(
        verdict.status,
        sentences,
        (note,) if note else (),
        operation_lines,
        tuple(operations),
        tuple(operation.caption(model) for operation in operations),
        groups,
        () if impossible is None else groups[impossible],
        impossible,
        _initial(details, model),
        model,
    )


def _impossible(operations: Sequence[OperationRecord], blocked_at: Any) -> int | None:
    """The operation that completed at `blocked_at`, else the last one to complete."""
    ended = sorted(
        (operation.last, number) for number, operation in enumerate(operations) if operation.last is not None
    )
    blocked = [number for last, number in ended if last == blocked_at]
    return blocked[0] if blocked else ended[-1][1] if ended else None


def _partial(
    operations: Sequence[OperationRecord],
    details: Mapping[str, Any],
    model: Model | None,
    impossible: int | None,
) -> tuple[Partial | None, str]:
    """The partial linearizations and a remark on them; or None and the reason why there are none."""
    if model is None:
        return None, f"No partial orders: the model {details.get('model')} is not available here."
    if not details.get("minimal", False):
        return None, (
            "No partial orders: the counterexample is not minimal, so operations that matter may be missing."
        )
    try:
        calls = [call for operation in operations if (call := operation.call(model)) is not None]
        partial = partial_orders(calls, model, _initial(details, model), impossible)
    except (HistoryError, TypeError, AttributeError, ValueError):
        return None, f"No partial orders: the model {model.name} does not understand these operations."
    if partial.complete or len(calls) < len(operations):
        return None, f"No partial orders: this version of the model {model.name} allows these operations."
    if partial.cut:
        return partial, f"Only {CONFIGURATIONS_MAX:,} partial orders were tried; others may be longer."
    return partial, ""


def _initial(details: Mapping[str, Any], model: Model | None) -> State:
    """The initial state as the model has it, also after it went through JSON."""
    initial = None if model is None else model.initial
    begins_as = details.get("begins_as", initial)
    if isinstance(initial, frozenset):
        return frozenset(map(frozen, begins_as))
    return begins_as if isinstance(begins_as, tuple) else frozen(begins_as)


def _groups(partial: Partial, number: int, impossible: int | None) -> tuple[OrderGroup, ...]:
    places = partial.places[number]
    refusing = OrderGroup(
        "The longest valid orders of the other operations; this one cannot follow them",
        places.refusing,
        _remark(places.refusing_states, len(places.refusing), partial.cut),
    )
    fitting = OrderGroup(
        "Orders that include this operation, but leave no place for another one"
        if number == impossible
        else "The longest orders that include this operation",
        places.fitting,
        _remark(places.fitting_states, len(places.fitting), partial.cut),
    )
    wanted = [refusing, fitting] if number == impossible else [fitting] if fitting.orders else [refusing]
    return tuple(group for group in wanted if group.orders)


def _remark(states: int, shown: int, cut: bool) -> str:
    if states <= 1:
        return ""
    number = f"at least {states:,}" if cut else f"{states:,}"
    rest = "one order for each is shown" if states == shown else f"{shown} are shown"
    return f"Before this operation, {number} different states are possible; {rest}."


# Valid --------------------------------------------------------------------------------------------------


def _valid(verdict: Verdict, history: Sequence[Op], model: Model | None) -> Picture:
    sentences = (sentence(verdict.summary),)
    found = verdict.details.get("linearization")
    if found is None or not history or model is None:
        return Picture(
            verdict.status, sentences, ("No linearization was recorded, so there is none to draw.",)
        )
    if not any(found.values()):
        return Picture(verdict.status, sentences, ("No operation reads or changes the state.",))
    by_position = {operation.start: operation for operation in pair(history)}
    chosen = _chosen(found)
    starts = sorted(start for order in chosen.values() for start in order)
    number = dict(zip(starts, count(), strict=False))
    faults = FaultTimeline(history)
    operations = tuple(_record(by_position[start], model, faults) for start in starts)
    labels = tuple(
        ("" if len(chosen) == 1 else f"{operation.key}: ") + operation.caption(model)
        for operation in operations
    )
    overview: list[OrderGroup] = []
    orders_of: list[tuple[OrderGroup, ...]] = [()] * len(operations)
    for key, order in chosen.items():
        steps = _replayed([(number[start], operations[number[start]]) for start in order], model)
        if len(steps) < len(order):
            note = f"The linearization does not fit the model {model.name}."
            return Picture(verdict.status, sentences, (note,))
        heading = "A linearization" + ("" if key is None else f" of key {key}")
        if len(order) < len(found[key]):
            heading += f", its first {len(order)} of {len(found[key]):,} operations"
        group = OrderGroup(heading, (Order(steps, len(steps), ()),))
        overview.append(group)
        for at, step in enumerate(steps):
            orders_of[step.call] = (group._replace(orders=(Order(steps, at, ()),)),)
    left = sum(map(len, found.values())) - len(starts)
    return Picture(
        verdict.status,
        sentences,
        (f"{left:,} more operations are not drawn.",) if left else (),
        operations=operations,
        labels=labels,
        orders_of=tuple(orders_of),
        overview=tuple(overview),
        initial=model.initial,
        model=model,
    )


def _chosen(found: Mapping[str | None, Sequence[int]]) -> dict[str | None, Sequence[int]]:
    """Whole keys up to `DRAWN_MAX` operations in all; the first key is cut to that if it has more."""
    chosen: dict[str | None, Sequence[int]] = {}
    room = DRAWN_MAX
    for key, order in found.items():
        if order and (len(order) <= room or not chosen):
            chosen[key] = order[:room]
            room -= len(chosen[key])
    return chosen


def _record(operation: OpPair, model: Model, faults: FaultTimeline) -> OperationRecord:
    (call,) = calls_of([operation], model, "observe")
    return msgspec.convert(describe_event(call, faults), OperationRecord)


def _replayed(order: Iterable[tuple[int, OperationRecord]], model: Model) -> tuple[LinearizedCall, ...]:
    """The steps up to the first illegal one."""
    steps = []
    state = model.initial
    for number, operation in order:
        call = operation.call(model)
        state = ILLEGAL if call is None else model.step(state, call.f, call.value)
        if state is ILLEGAL:
            break
        steps.append(LinearizedCall(number, state))
    return tuple(steps)


# Unknown ------------------------------------------------------------------------------------------------


def _unknown(verdict: Verdict, model: Model | None) -> Picture:
    try:
        undecided = msgspec.convert(verdict.details.get("undecided", []), tuple[Undecided, ...])
    except msgspec.ValidationError:
        undecided = ()
    notes = () if undecided else ("The verdict has no figures on the progress of the search.",)
    return Picture(verdict.status, (sentence(verdict.summary),), notes, model=model, undecided=undecided)
