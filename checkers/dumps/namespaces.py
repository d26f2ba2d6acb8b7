"""Follows each namespace through a history, and collects what has gone wrong in it."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, Final, NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.dumps.comparison import Comparison, Mismatch, event_of
from stormcellar.checkers.dumps.records import DUMP, EXECUTE, Batch, Executed, Look, Script, Snapshot
from stormcellar.checkers.dumps.sides import DumpPair
from stormcellar.checkers.dumps.trees import generalized, is_empty
from stormcellar.checkers.history import NEMESIS, HistoryError, Op, OpPair, pair
from stormcellar.checkers.op_errors import ErrorKind, kind_of

T = TypeVar("T")

NAME_CHARS_MAX: Final = 100
BETWEEN_REPLICAS: Final = "replicas differ at "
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


@dataclass
class NamespaceHistory:
    """`resting` has the last dumps, unless a command may have changed the data since. It is `in_doubt` after
    a command with an unknown outcome, which may take effect at any later time. `undecided` says why its last
    dumps could not be judged, and `unsupported` why the server lacks a part of them."""

    space: str
    first: int
    script: Script = field(default_factory=Script)
    executed: list[Executed] = field(default_factory=list)
    anomalies: list[Anomaly] = field(default_factory=list)
    resting: dict[str, Any] = field(default_factory=dict)
    unsupported: dict[str, str] = field(default_factory=dict)
    exempted: dict[str, str] = field(default_factory=dict)
    rests_since: int = 0
    wanted_symptom: str = ""
    undecided: str = ""
    in_doubt: bool = False
    has_data: bool = False
    is_across_fault: bool = False
    is_across_nodes: bool = False


def is_among(symptom: str, symptoms: Collection[str]) -> bool:
    """A difference between replicas counts as the same symptom as any change at its path, because many
    servers replicate the log from which they recover."""
    if symptom.startswith(BETWEEN_REPLICAS):
        return symptom in symptoms or any(_between_replicas(other) == symptom for other in symptoms)
    return symptom in symptoms or _between_replicas(symptom) in symptoms


def _between_replicas(change: str) -> str:
    return BETWEEN_REPLICAS + change.partition(" ")[2]


def namespaces_of(history: Sequence[Op], comparison: Comparison) -> dict[str, NamespaceHistory]:
    return _Reader(history, comparison).read()


class _Reader:
    def __init__(self, history: Sequence[Op], comparison: Comparison) -> None:
        self._comparison = comparison
        self._events = [(place, event_of(op)) for place, op in enumerate(history) if op.process == NEMESIS]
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
        return spaces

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
        if not executed and operation.outcome == "fail":
            return
        space.resting, space.undecided, space.wanted_symptom = {}, "it was not dumped", batch.symptom
        space.executed += executed
        before = getattr(space.script, batch.moment)
        commands = [each.command for each in executed]
        for count, each in enumerate(executed, 1):
            if each.outcome == "internal":
                space.script = replace(space.script, **{batch.moment: (*before, *commands[:count])})
                self._note_internal_error(space, operation, "the last command", each.error)
        space.script = replace(space.script, **{batch.moment: (*before, *commands)})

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
            else:
                sentence = f"it could not be dumped for {look.limit_s:g} s ({error})"
                self._add(space, last, Severity.UNAVAILABLE, "no response", sentence)
            return
        snapshot = _read(last, last.answer, Snapshot)
        events = [f for place, f in self._events if space.first < place < last.start]
        mismatches, exempted = self._comparison.compare(snapshot.dumps, space.resting, events)
        space.exempted |= exempted
        is_certain = look in self._expired or (snapshot.is_caught_up and len(tries) > 1)
        if (mismatches or snapshot.error) and not is_certain:
            space.undecided = "the wait for its replicas was cut short"
            return
        if snapshot.error:
            self._note_internal_error(space, last, "its dump", snapshot.error)
        for mismatch in mismatches:
            self._note_mismatch(space, last, mismatch, snapshot)
        if space.resting and self._comparison.keeps_data:
            space.is_across_fault |= any(space.rests_since < place < last.start for place, _ in self._events)
        space.is_across_nodes |= len(snapshot.dumps) > 1
        space.has_data |= not is_empty(snapshot.dumps)
        for path, reason in snapshot.unsupported.items():
            space.unsupported[generalized(tuple(path.split("/")), ())] = reason
        if not space.in_doubt and snapshot.is_caught_up is not False:
            space.resting, space.rests_since = snapshot.dumps, last.start

    def _note_internal_error(self, space: NamespaceHistory, operation: OpPair, of: str, error: str) -> None:
        name = _PARTICULAR.sub("N", error).replace(", ", " ")[:NAME_CHARS_MAX]
        self._add(space, operation, Severity.INTERNAL_ERROR, f"internal error ({name})", f"{of} gave {error}")

    def _note_mismatch(
        self, space: NamespaceHistory, dump: OpPair, mismatch: Mismatch, snapshot: Snapshot
    ) -> None:
        difference, node, other = mismatch
        pattern = generalized(difference.path, " ".join(space.script.commands).split())
        if node != other:
            heads, left = (f"at {node}", f"at {other}"), snapshot.dumps[node]
            severity = Severity.MISSING_AT_REPLICA if difference.growth else Severity.WRONG_VALUE
            symptom = f"{BETWEEN_REPLICAS}{pattern}"
        else:
            heads, left = (f"{node} before", f"{node} afterwards"), space.resting[node]
            severity, verb = Severity.WRONG_VALUE, "changed"
            if difference.growth:
                severity, verb = (
                    (Severity.LOST, "lost") if difference.growth < 0 else (Severity.RESURRECTED, "gained")
                )
            symptom = f"{verb} {pattern}"
        wait = "" if snapshot.is_caught_up else f", even after {_look_of(dump).limit_s:g} s"
        sentence = _in_words(mismatch, *difference.shown()) + wait
        outline = _in_words(mismatch, *difference.outlined()) + wait
        dumps = DumpPair(heads, left, snapshot.dumps[other], difference.path)
        self._add(space, dump, severity, symptom, sentence, dumps, outline)

    def _add(
        self,
        space: NamespaceHistory,
        operation: OpPair,
        severity: Severity,
        symptom: str,
        sentence: str,
        dumps: DumpPair | None = None,
        outline: str = "",
    ) -> None:
        if all(known.symptom != symptom for known in space.anomalies):
            follows_fault = bool(self._events) and self._events[0][0] < (operation.end or 0)
            space.anomalies.append(
                Anomaly(
                    severity,
                    symptom,
                    sentence,
                    space.space,
                    space.script,
                    follows_fault,
                    operation,
                    dumps,
                    outline,
                )
            )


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
