"""Histories of many keys whose operations have values `[key value]`, as jepsen.independent writes them.

Such a history is recognized by reads that are invoked with `[key nil]`, or by a `cas` of
`[key [expected new]]`. `to_edn` writes keys in the same way, and marks them with `:independent true`. To give
such a file to Jepsen's own checkers, wrap its vectors in `independent/tuple`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from stormcellar.checkers.formats.edn import edn
from stormcellar.checkers.history import NEMESIS, HistoryError, Op


def independence(history: Iterable[Op]) -> str | None:
    """The reason to take the values of a history for pairs of a key and a value; None: take them as they are.

    All operations must have such values, with the same key in the invocation and in the answer. In addition
    one kind of them, such as a read, is always invoked with `[key nil]`: where the pair itself is the value,
    a read is invoked with nil. In a transaction, the key stands before the list of its operations, and in an
    insert (Jepsen's `adya`) before a row for one of two tables, [1 nil] or [nil 2]. In a cas, it stands
    before the expected and the new value."""
    keys: dict[int | str, Any] = {}
    keyed: dict[str, Op] = {}
    given = set[str]()
    for op in history:
        if op.process == NEMESIS:
            continue
        pair = _pair(op) if op.key is None else None
        if op.type == "invoke":
            if pair is None:
                return None
            keys[op.process] = pair[0]
            if _shows_key(op.f, *pair):
                keyed.setdefault(op.f, op)
            else:
                given.add(op.f)
        elif op.type == "ok" and (pair is None or pair[0] != keys.get(op.process)):
            return None
    example = next((op for f, op in keyed.items() if f not in given), None)
    return None if example is None else f"a {example.f} is invoked with {edn(example.value)[:60]}"


class Keys:
    """Unwraps the values of one history. A failed or unknown completion may have another value than a pair;
    its key is that of the invocation."""

    def __init__(self) -> None:
        self._asked: dict[int | str, str] = {}

    def unwrap(self, op: Op) -> Op:
        if op.process == NEMESIS or op.key is not None:
            return op
        pair = _pair(op)
        if pair is not None:
            key, value = str(pair[0]), pair[1]
        elif op.type in ("fail", "info") and op.process in self._asked:
            key, value = self._asked[op.process], None
        else:
            wanted = "[key [expected new]]" if op.f == "cas" else "[key value]"
            raise HistoryError(f"an independent operation's value is {wanted}, not {edn(op.value)[:60]}")
        self._asked[op.process] = key
        return replace(op, key=key, value=value)


def _pair(op: Op) -> tuple[Any, Any] | None:
    """The key and the value; `[key expected new]` of a cas is accepted, too."""
    value = op.value
    if not isinstance(value, list) or not value or value[0] is None:
        return None
    if op.f == "cas" and len(value) == 3:
        return value[0], value[1:]
    return (value[0], value[1]) if len(value) == 2 else None


def _shows_key(f: str, key: Any, value: Any) -> bool:
    """Whether an invocation with this pair would make little sense without keys. A register may hold pairs,
    even with a null, but then its cas has a pair on both sides."""
    if f == "cas":
        return not isinstance(key, list) and isinstance(value, list) and len(value) == 2
    if value is None:
        return f != "write"
    return (f == "txn" and _is_transaction(key, value)) or _is_row(f, value)


def _is_row(f: str, value: Any) -> bool:
    return f == "insert" and isinstance(value, list) and len(value) == 2 and value.count(None) == 1


def _is_transaction(key: Any, value: Any) -> bool:
    return (
        not isinstance(key, list)
        and isinstance(value, list)
        and all(isinstance(element, list) for element in value)
    )
