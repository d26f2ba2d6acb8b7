"""Helpers that several checkers need: operations of registers, and descriptions of operations for
verdicts."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

from stormcellar.checkers.history import HistoryError, OpPair, span
from stormcellar.checkers.models import Value, frozen, show
from stormcellar.checkers.models.model import counted as counted
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

READS: Final = frozenset({"read", "get"})
WRITES: Final = frozenset({"write", "put", "delete"})
CAS: Final = "cas"
ALLOWED: Final = ", ".join([*sorted(READS | WRITES), CAS])

OF_THE_CLIENT: Final = ("crash", "debug-topic-partitions")
"""Operations with which Jepsen's Kafka workload replaces or inspects a client. They need not succeed."""
_VERBS: Final = frozenset({"r", "w", "read", "write", "append", "send", "poll", "follow", "project"})
"""Those of the steps [verb key ...] of a transaction."""

SHOWN: Final = 5
"""Verdicts show at most this many examples of a violation."""
EVERY: Final = 1_000
"""The number of values that a verdict names if all are wanted."""
_named: Final = ContextVar("named", default=SHOWN)


@contextmanager
def naming_all() -> Iterator[None]:
    """Lets the verdicts of checkers name up to `EVERY` values of a kind."""
    before = _named.set(EVERY)
    try:
        yield
    finally:
        _named.reset(before)


def last_end(operations: Iterable[OpPair]) -> int:
    """The position at which the last acknowledged operation ended, or -1."""
    return max([operation.end or 0 for operation in operations if operation.outcome == "ok"], default=-1)


def two_values(operation: OpPair, value: Any) -> tuple[Value, Value]:
    """The `value` of a cas or update: the value that it replaces, and the new one."""
    value = frozen(value)
    if not isinstance(value, tuple) or len(value) != 2:
        f = operation.f
        raise HistoryError(f"event {operation.start}: the value of {f} is [expected, new], not {show(value)}")
    return value[0], value[1]


def succeeded(operations: Iterable[OpPair], f: str) -> list[OpPair]:
    """The acknowledged operations of that name."""
    return [operation for operation in operations if operation.f == f and operation.outcome == "ok"]


def refuse_others(
    operations: Iterable[OpPair], judged: Collection[str | None], of: str, names: Collection[str]
) -> None:
    """HistoryError if an operation with another name than `names` belongs to one of the `judged` keys, or if
    there are no such keys: its effect on later reads is unknown. `of`: the object with these operations."""
    for operation in operations:
        if operation.f not in names and _may_touch(operation, judged):
            raise HistoryError(
                f"event {operation.start}: {operation.f!r} is not an operation of {of}: {', '.join(names)}"
            )


def _may_touch(operation: OpPair, judged: Collection[str | None]) -> bool:
    return not judged or operation.key in judged or any(key in judged for key in keys_of(operation))


def keys_of(operation: OpPair) -> list[str]:
    """The key of an operation, or else the keys in the steps of its transaction. There are none unless each
    step names one."""
    if operation.key is not None:
        return [operation.key]
    steps = operation.invoke.value
    if not isinstance(steps, (list, tuple)) or not all(map(_names_key, steps)):
        return []
    return [str(step[1]) for step in steps]


def _names_key(step: Any) -> bool:
    if not isinstance(step, (list, tuple)) or len(step) < 2:
        return False
    return str(step[0]).removeprefix(":") in _VERBS and isinstance(step[1], (str, int))


def integer(value: Any, name: str) -> int:
    """`value`, the `name` in the error for anything else."""
    if isinstance(value, int) and not isinstance(value, bool):
        return value
    raise HistoryError(f"{name} is a whole number, not {show(frozen(value))}")


# Descriptions -------------------------------------------------------------------------------------------


def operation_details(operation: OpPair) -> dict[str, Any]:
    """An operation of a counterexample. `start` and `end` are positions in the history; times are
    nanoseconds, or -1."""
    invoke, completion, start, end = operation
    return {
        "index": invoke.index,
        "process": invoke.process,
        "node": invoke.node,
        "via": None if completion is None else completion.via,
        "f": invoke.f,
        "key": invoke.key,
        "value": _value(operation),
        "outcome": operation.outcome,
        "error": operation.error,
        "start": start,
        "end": end,
        "invoked_ns": invoke.time,
        "completed_ns": -1 if completion is None else completion.time,
        "open_at_the_end": operation.outcome == "info",
        **({"roams": True} if operation.roams else {}),
    }


def counterexample(operations: Iterable[OpPair]) -> list[dict[str, Any]]:
    """The details of each distinct operation, by invocation."""
    return [
        operation_details(operation)
        for _, operation in sorted({operation.start: operation for operation in operations}.items())
    ]


def with_losses(operations: Iterable[OpPair], lost: Iterable[OpPair]) -> list[dict[str, Any]]:
    """As `counterexample`, with a mark on changes that are `lost`, for which later faults count."""
    starts = {change.start for change in lost}
    return [
        details | {"lost": True} if details["start"] in starts else details
        for details in counterexample(operations)
    ]


def _value(operation: OpPair) -> Any:
    """Of a successful read the completion's value, even if it is None."""
    done = operation.completion
    if done is not None and operation.outcome == "ok" and operation.f in READS:
        return done.value
    return operation.value


def describe(operation: OpPair) -> str:
    """'process 3 read 12 on key k7 at n2 (14.201 s to 14.204 s)'"""
    invoke = operation.invoke
    value = frozen(_value(operation))
    if invoke.f in READS:
        did = f"read {show(value)}"
    elif invoke.f == CAS and isinstance(value, tuple) and len(value) == 2:
        did = f"changed {show(value[0])} to {show(value[1])}"
    elif invoke.f == "delete" or (invoke.f in WRITES and value is None):
        did = "deleted it"
    else:
        did = f"wrote {show(value)}" if invoke.f in WRITES else f"did {invoke.f} {show(value)}"
    return describe_as(operation, did if invoke.key is None else f"{did} on key {invoke.key}")


def describe_as(operation: OpPair, did: str) -> str:
    """Like `describe`, for a checker that knows better words for what the process `did`."""
    where = at_server(operation.server, operation.roams)
    return f"process {operation.process} {did}{where} {span(operation, operation.outcome == 'info')}"


def at_server(server: str | None, roams: bool) -> str:
    """` at n2`, which follows what a process did, or ` as a client of n2` if it may have used another one."""
    if not server:
        return ""
    return f" as a client of {server}" if roams else f" at {server}"


def joined(clauses: Sequence[str]) -> str:
    """`a`, `a and b`, or `a, b and c`."""
    return " and ".join(filter(None, [", ".join(clauses[:-1]), *clauses[-1:]]))


def some(values: Sequence[Any], text: Callable[[Any], str] = lambda value: show(frozen(value))) -> str:
    """The first values: `17, 40, 41, 52, 60 and 3 more`."""
    count = _named.get()
    shown = ", ".join(map(text, values[:count]))
    return shown if len(values) <= count else f"{shown} and {len(values) - count:,} more"


def key_name(key: str | None) -> str:
    return "the only key" if key is None else key


def some_keys(keys: Sequence[str | None]) -> str:
    return some(keys, key_name)


def sentence(words: str) -> str:
    """With a full stop and a capital letter, unless it begins with a name such as n3."""
    words = words.strip()
    begin = words[:1].upper() if words.split(" ")[0].rstrip(",:").isalpha() else words[:1]
    return begin + words[1:] + ("" if words[-1:] in ("", ".", ":") else ".")
