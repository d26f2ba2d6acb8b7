"""Follows each namespace through a history, and collects what has gone wrong in it."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from itertools import pairwise
from operator import eq
from typing import Any, Final, NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.dumps.comparison import Comparison, Mismatch, events_in
from stormcellar.checkers.dumps.controls import CONTROLS, agreed_losses, renamed
from stormcellar.checkers.dumps.likeness import likeness
from stormcellar.checkers.dumps.records import DUMP, EXECUTE, Batch, Executed, Look, Script, Snapshot, verb_of
from stormcellar.checkers.dumps.sides import DumpPair
from stormcellar.checkers.dumps.trees import generalized, is_empty
from stormcellar.checkers.history import HistoryError, Op, OpPair, pair
from stormcellar.checkers.op_errors import ErrorKind, kind_of

T = TypeVar("T")

NAME_CHARS_MAX: Final = 100
BETWEEN_REPLICAS: Final = "replicas differ at "
NO_RESULT: Final = "no result from "
UNREADABLE: Final = "unreadable"
REPETITIONS: Final = 2
"""A suspicion is confirmed once the same given script has raised it in this many namespaces, and in most of
those that have that script."""
_PARTICULAR: Final = re.compile(r"\"[^\"]*\"|'[^']*'|\w*\d\w*")


class Severity(IntEnum):
    """The worst comes first."""

    UNAVAILABLE = 0
    LOST = 1
    RESURRECTED = 2
    MISSING_AT_REPLICA = 3
    INTERNAL_ERROR = 4
    WRONG_VALUE = 5


class Anomaly(NamedTuple):
    """`symptom` names it without the particulars, which `sentence` has. `script` has the commands until then.
    It `follows_fault` if any has come before it."""

    severity: Severity
    symptom: str
    sentence: str
    space: str
    script: Script
    follows_fault: bool
    operation: OpPair
    dumps: DumpPair | None = None
    outline: str = ""
    """The `sentence` of a difference, without large values."""
    likeness: str = ""
    """The part of that which says that its values may mean the same."""


@dataclass
class NamespaceHistory:
    """`resting` has the last dumps, unless a command may have changed the data since. It is `in_doubt` after
    a command with an unknown outcome, which may take effect at any later time. `undecided` says why its last
    dumps could not be judged, and `unsupported` why the server lacks a part of them.

    `suspicions` are anomalies that bad luck may explain, so they only count if they repeat. `looks` has each
    dump that was judged. It `needs_control` while its `controls` agree on a loss, but are still too few."""

    space: str
    first: int
    script: Script = field(default_factory=Script)
    executed: list[Executed] = field(default_factory=list)
    anomalies: list[Anomaly] = field(default_factory=list)
    suspicions: list[Anomaly] = field(default_factory=list)
    batches: list[OpPair] = field(default_factory=list)
    given: tuple[str, ...] = ()
    looks: list[tuple[OpPair, Snapshot]] = field(default_factory=list)
    controls: list[NamespaceHistory] = field(default_factory=list)
    needs_control: bool = False
    resting: dict[str, Any] = field(default_factory=dict)
    first_resting: dict[str, Any] = field(default_factory=dict)
    unsupported: dict[str, str] = field(default_factory=dict)
    exempted: dict[str, str] = field(default_factory=dict)
    rests_since: int = 0
    wanted_symptom: str = ""
    undecided: str = ""
    in_doubt: bool = False
    has_data: bool = False
    is_across_fault: bool = False
    is_across_nodes: bool = False

    @property
    def has_acknowledged(self) -> bool:
        return any(each.outcome == "ok" for each in self.executed)

    @property
    def is_sequential(self) -> bool:
        """Whether each of its batches had a known outcome before the next one began."""
        return all(
            earlier.outcome != "info" and (earlier.end or 0) < later.start
            for earlier, later in pairwise(self.batches)
        )


def is_among(symptom: str, symptoms: Collection[str]) -> bool:
    """A difference between replicas counts as the same symptom as any change at its path, because many
    servers replicate the log from which they recover."""
    if symptom.startswith(BETWEEN_REPLICAS):
        return symptom in symptoms or any(_between_replicas(other) == symptom for other in symptoms)
    return symptom in symptoms or _between_replicas(symptom) in symptoms


def same_symptoms(symptom: str) -> list[str]:
    """The symptom itself, and all that `is_among` takes for the same."""
    if not symptom.startswith(BETWEEN_REPLICAS):
        return [symptom, _between_replicas(symptom)]
    path = symptom.removeprefix(BETWEEN_REPLICAS)
    return [symptom, *[f"{verb} {path}" for verb in ("lost", "gained", "changed")]]


def _between_replicas(change: str) -> str:
    return BETWEEN_REPLICAS + change.partition(" ")[2]


def namespaces_of(
    history: Sequence[Op], comparison: Comparison, assumed: Collection[str] = ()
) -> dict[str, NamespaceHistory]:
    """The exemptions of the `assumed` faults hold throughout. Controls are only listed with the namespace
    that they repeat."""
    return _Reader(history, comparison, assumed).read()


class _Reader:
    def __init__(self, history: Sequence[Op], comparison: Comparison, assumed: Collection[str]) -> None:
        self._comparison = comparison
        self._assumed = assumed
        self._originals: dict[str, str] = {}
        """The namespace that each control repeats."""
        self._serves_since = len(history)
        """The position of the first batch in which a command has got a response."""
        self._events = events_in(history)
        self._operations = [each for each in pair(history) if each.f in (EXECUTE, DUMP)]
        self._looks: dict[Look, dict[str | None, list[OpPair]]] = {}
        for each in self._operations:
            if each.f == DUMP and each.completion is not None:
                self._looks.setdefault(_look_of(each), {}).setdefault(each.key, []).append(each)
        self._expired = set(filter(self._has_expired, self._looks))

    def read(self) -> dict[str, NamespaceHistory]:
        spaces: dict[str, NamespaceHistory] = {}
        for operation in self._operations:
            key = operation.key or ""
            space = spaces.setdefault(key, NamespaceHistory(key, operation.start))
            if operation.f == EXECUTE:
                self._note_commands(space, operation)
            elif operation.completion is not None:
                tries = self._looks[_look_of(operation)][operation.key]
                if operation is tries[-1]:
                    self._note_dumps(space, tries)
        for control, original in self._originals.items():
            if original in spaces:
                spaces[original].controls.append(spaces.pop(control))
        for space in spaces.values():
            if space.controls:
                self._compare_with_controls(space)
        self._confirm_repeated([space for space in spaces.values() if space.given])
        return spaces

    def _confirm_repeated(self, spaces: Sequence[NamespaceHistory]) -> None:
        """A cluster that does not serve yet fails any script, so some command must have had a response,
        unless the script is already known to fail."""
        copies = Counter(space.given for space in spaces)
        raised = [
            (space, each)
            for space in spaces
            for each in space.suspicions
            if each.severity is Severity.UNAVAILABLE
            and (space.wanted_symptom or self._serves_since < (each.operation.end or 0))
        ]
        counts = Counter((space.given, each.script, each.symptom) for space, each in raised)
        for space, each in raised:
            count = counts[space.given, each.script, each.symptom]
            if count >= REPETITIONS and 2 * count > copies[space.given]:
                space.suspicions.remove(each)
                space.anomalies.append(each)

    def _compare_with_controls(self, space: NamespaceHistory) -> None:
        outcomes = [each.outcome for each in space.executed if each.outcome != "unknown"]
        dumps_each = 1 + len(space.executed) - len(outcomes)
        controls = [each for each in space.controls if len(each.looks) == dumps_each]
        looks = [look for look in space.looks if look[0].start < space.controls[-1].first]
        for control in controls:
            if [each.outcome for each in control.executed[: len(outcomes)]] != outcomes:
                return
        if not (controls and looks):
            return
        dump, snapshot = looks[-1]
        events = self._events_before(dump, space)
        expected = [
            [renamed(seen.dumps, each.space, space.space) for _, seen in each.looks] for each in controls
        ]
        losses = agreed_losses(
            [
                [self._comparison.mismatches(snapshot.dumps, dumps, events) for dumps in own]
                for own in expected
            ],
            " ".join(space.script.commands[len(outcomes) :]),
        )
        if len(controls) < CONTROLS:
            space.needs_control = bool(losses)
            for loss in losses[:1]:
                space.undecided = "too few controls have confirmed its loss"
                self._suspect_wait(space, dump, _loss_in_words(loss, *loss.difference.outlined()))
            return
        for loss in losses:
            anomaly = self._of_mismatch(space, dump, loss, snapshot, expected[0][0])
            _add(space.anomalies, anomaly._replace(script=Script(space.script.commands)))

    def _events_before(self, dump: OpPair, space: NamespaceHistory) -> list[str]:
        return [*self._assumed, *[f for place, f in self._events if space.first < place < dump.start]]

    def _follows_fault(self, operation: OpPair) -> bool:
        return bool(self._events) and self._events[0][0] < (operation.end or 0)

    def _has_expired(self, look: Look) -> bool:
        """Whether it has lasted for its whole limit, while the server has responded for some namespace."""
        tries = [each for of_space in self._looks[look].values() for each in of_space]
        last_ns = max(each.completion.time for each in tries if each.completion)
        has_lasted = last_ns - tries[0].invoke.time >= 0.95 * look.limit_s * 1e9
        return has_lasted and any(each.outcome == "ok" for each in tries)

    def _note_commands(self, space: NamespaceHistory, operation: OpPair) -> None:
        batch, done = _read(operation, operation.invoke.value, Batch), operation.completion
        executed: list[Executed] = []
        if done and (done.type == "ok" or isinstance(done.value, list)):
            executed = _read(operation, done.value, list[Executed])
        space.in_doubt |= operation.outcome == "info"
        space.given += batch.commands
        if batch.control_of:
            self._originals[space.space] = batch.control_of
        if any(each.outcome != "unknown" for each in executed):
            self._serves_since = min(self._serves_since, operation.start)
        if not executed and operation.outcome == "fail":
            return
        space.resting, space.undecided, space.wanted_symptom = {}, "it was not dumped", batch.symptom
        space.first_resting = {}
        space.executed += executed
        space.batches.append(operation)
        before = getattr(space.script, batch.moment)
        commands = [each.command for each in executed]
        for count, each in enumerate(executed, 1):
            if each.outcome == "internal":
                space.script = replace(space.script, **{batch.moment: (*before, *commands[:count])})
                self._note_internal_error(space, operation, "the last command", each.error)
        space.script = replace(space.script, **{batch.moment: (*before, *commands)})
        if done and executed and executed[-1].outcome == "unknown":
            has_live_connection = batch.moment == "after" and len(executed) > 1
            is_calm = batch.moment == "before" or has_live_connection or not self._follows_fault(operation)
            if is_calm and kind_of(done.error) is not ErrorKind.EXCEPTION:
                symptom = f"{NO_RESULT}{verb_of(commands[-1])}"
                sentence = f"`{commands[-1]}` got no result: {done.error}"
                _add(
                    space.suspicions, self._anomaly(space, operation, Severity.UNAVAILABLE, symptom, sentence)
                )

    def _note_dumps(self, space: NamespaceHistory, tries: Sequence[OpPair]) -> None:
        """A difference only counts once the wait has expired, or in a second dump after catching up."""
        last, look = tries[-1], _look_of(tries[-1])
        assert last.completion is not None
        space.undecided = ""
        if last.outcome != "ok":
            error = last.completion.error
            has_responded = any(each.outcome == "ok" for each in tries)
            if look not in self._expired or has_responded or kind_of(error) is ErrorKind.EXCEPTION:
                space.undecided = f"its dump failed ({error})"
                if space.looks and len(tries) > 1 and not has_responded:
                    self._suspect_dump(space, last, error)
            else:
                sentence = f"it could not be dumped for {look.limit_s:g} s ({error})"
                _add(
                    space.anomalies, self._anomaly(space, last, Severity.UNAVAILABLE, "no response", sentence)
                )
            return
        snapshot = _read(last, last.answer, Snapshot)
        events = self._events_before(last, space)
        mismatches, exempted = self._comparison.compare(snapshot.dumps, space.resting, events)
        space.exempted |= exempted
        is_certain = look in self._expired or (snapshot.is_caught_up and len(tries) > 1)
        if (mismatches or snapshot.error) and not is_certain:
            space.undecided = "the wait for its replicas was cut short"
            if len(tries) > 1:
                seen = [_in_words(each, *each.difference.outlined()) for each in mismatches[:1]]
                self._suspect_wait(space, last, snapshot.error or seen[0])
            return
        space.looks.append((last, snapshot))
        if snapshot.error:
            self._note_internal_error(space, last, "its dump", snapshot.error)
        for mismatch in self._without_returns(space, mismatches, snapshot, events):
            _add(space.anomalies, self._of_mismatch(space, last, mismatch, snapshot))
        if space.resting and self._comparison.keeps_data:
            space.is_across_fault |= any(space.rests_since < place < last.start for place, _ in self._events)
        space.is_across_nodes |= len(snapshot.dumps) > 1
        space.has_data |= not is_empty(snapshot.dumps)
        for path, reason in snapshot.unsupported.items():
            space.unsupported[generalized(tuple(path.split("/")), ())] = reason
        if not space.in_doubt and snapshot.is_caught_up is not False:
            space.resting, space.rests_since = snapshot.dumps, last.start
            space.first_resting = space.first_resting or snapshot.dumps

    def _without_returns(
        self, space: NamespaceHistory, mismatches: list[Mismatch], snapshot: Snapshot, events: Sequence[str]
    ) -> list[Mismatch]:
        """Leaves out the paths that were reported as wrong, and now have their right values again."""
        if not (mismatches and space.anomalies and space.first_resting):
            return mismatches
        wrong = [
            each.difference.path
            for each in self._comparison.mismatches(snapshot.dumps, space.first_resting, events)
        ]
        return [
            each for each in mismatches if any(all(map(eq, each.difference.path, path)) for path in wrong)
        ]

    def _suspect_dump(self, space: NamespaceHistory, dump: OpPair, error: object) -> None:
        """Waiting may cure a timeout or a refusal, but not a response that the client cannot read."""
        sentence = f"its dump had worked, but now fails ({error})"
        if kind_of(error) is ErrorKind.EXCEPTION:
            _add(space.suspicions, self._anomaly(space, dump, Severity.UNAVAILABLE, UNREADABLE, sentence))
        else:
            self._suspect_wait(space, dump, sentence)

    def _suspect_wait(self, space: NamespaceHistory, dump: OpPair, sentence: str) -> None:
        """Only a whole wait can confirm this, and it then has the symptom of what has remained."""
        sentence = f"when the wait ended, {sentence}"
        _add(space.suspicions, self._anomaly(space, dump, Severity.MISSING_AT_REPLICA, "unsettled", sentence))

    def _note_internal_error(self, space: NamespaceHistory, operation: OpPair, of: str, error: str) -> None:
        name = _PARTICULAR.sub("N", error).replace(", ", " ")[:NAME_CHARS_MAX]
        symptom, sentence = f"internal error ({name})", f"{of} gave {error}"
        _add(space.anomalies, self._anomaly(space, operation, Severity.INTERNAL_ERROR, symptom, sentence))

    def _of_mismatch(
        self,
        space: NamespaceHistory,
        dump: OpPair,
        mismatch: Mismatch,
        snapshot: Snapshot,
        of_control: dict[str, Any] | None = None,
    ) -> Anomaly:
        difference, node, other = mismatch
        pattern = generalized(difference.path, " ".join(space.script.commands).split())
        if node != other:
            heads, left = (f"at {node}", f"at {other}"), snapshot.dumps[node]
            severity = Severity.MISSING_AT_REPLICA if difference.growth else Severity.WRONG_VALUE
            symptom = f"{BETWEEN_REPLICAS}{pattern}"
        else:
            heads, left = (f"{node} before", f"{node} afterwards"), (of_control or space.resting)[node]
            severity, verb = Severity.WRONG_VALUE, "changed"
            if difference.growth:
                severity, verb = (
                    (Severity.LOST, "lost") if difference.growth < 0 else (Severity.RESURRECTED, "gained")
                )
            symptom = f"{verb} {pattern}"
        ending = "" if snapshot.is_caught_up else f", even after {_look_of(dump).limit_s:g} s"
        if alike := likeness(left, snapshot.dumps[other], difference.path):
            ending += f", but {alike}"
        in_words = _in_words
        if of_control:
            heads, in_words = ("the acknowledged commands alone", heads[1]), _loss_in_words
        anomaly = self._anomaly(
            space, dump, severity, symptom, in_words(mismatch, *difference.shown()) + ending
        )
        return anomaly._replace(
            dumps=DumpPair(heads, left, snapshot.dumps[other], difference.path),
            outline=in_words(mismatch, *difference.outlined()) + ending,
            likeness=alike,
        )

    def _anomaly(
        self, space: NamespaceHistory, operation: OpPair, severity: Severity, symptom: str, sentence: str
    ) -> Anomaly:
        return Anomaly(
            severity, symptom, sentence, space.space, space.script, self._follows_fault(operation), operation
        )


def _add(anomalies: list[Anomaly], anomaly: Anomaly) -> None:
    if all(known.symptom != anomaly.symptom for known in anomalies):
        anomalies.append(anomaly)


def _loss_in_words(mismatch: Mismatch, first: str, second: str) -> str:
    path = "/".join(mismatch.difference.path) or "the dump"
    return f"{path} is {second}, but after the acknowledged commands it should be {first}"


def _in_words(mismatch: Mismatch, first: str, second: str) -> str:
    difference, node, other = mismatch
    path = "/".join(difference.path) or "the dump"
    if node != other:
        return f"{path} is {first} at {node}, but {second} at {other}"
    return f"{path} was {first} at {node}, and is now {second}"


def _look_of(dump: OpPair) -> Look:
    return _read(dump, dump.invoke.value, Look)


def _read(operation: OpPair, value: Any, kind: type[T]) -> T:
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError as error:
        raise HistoryError(f"event {operation.start}: the value of {operation.f} is wrong: {error}") from None
