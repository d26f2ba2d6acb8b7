"""Checks keys whose writes have revisions that only grow, and may have a TTL.

Written values are unique, and an entry is `[value, revision]`, or `[null, 0]` for an absent key. The values
of the operations are maps. A completion has the fields of its invocation too:

    f              invocation                 completion
    put            value, ttl_ms              revision; after, if it was on condition of that revision
    txn            keys, value, ttl_ms        revisions and afters: the same two, by key
    renew          ttl_ms                     entry: the one that has been prolonged, if any
    remove         keys
    entry                                     entry
    stale          stale_ms                   value
    scan           keys, all that it covers   entries by key
    watch          keys, all that it covers   events, each [key, value, revision]; view: entries by key, if
                                              the watch has caught up
                   expiring: optional keys whose expiry it waits for, when there are no more writes or faults

Revisions give the order of the writes, so no search is needed: each thing that a client has learned is
compared with what others had learned before it asked.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import accumulate
from math import inf
from typing import Any, Final, NamedTuple

from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.models import show
from stormcellar.checkers.operations import counted, describe_as, refuse_others, some_keys
from stormcellar.checkers.shapes import (
    AMOUNT,
    NIL,
    NUMBER,
    TEXT,
    Either,
    Fields,
    ListOf,
    MapOf,
    Row,
    Simple,
    demand_answer,
    demand_request,
    is_number,
)
from stormcellar.checkers.unknown_writes import UnknownWrite, naming_both
from stormcellar.checkers.verdict import Verdict
from stormcellar.checkers.violations import Violation, judged

OPERATIONS: Final = ("put", "txn", "renew", "remove", "entry", "stale", "scan", "watch")
EARLY: Final = 0.9
"""A key must live for this share of its TTL."""
LATE_NS: Final = 1_000_000_000
"""A key must be gone this long after its TTL."""

_VALUE: Final = Simple(
    "a text, a number or a boolean", lambda value: isinstance(value, (str, bool)) or is_number(value)
)
_SEEN: Final = Either(_VALUE, NIL)
_KEYS: Final = ListOf("key", TEXT)
_CONDITION: Final = Either(NUMBER, NIL)
_ENTRY: Final = Either(
    Row({"value": _SEEN, "revision": NUMBER}), Simple("[nil, nil]", lambda entry: entry == [None, None])
)
_ENTRIES: Final = MapOf("entry", _ENTRY)
_EVENTS: Final = ListOf("event", Row({"key": TEXT, "value": _SEEN, "revision": NUMBER}))
_DIGITS: Final = Simple(
    "a text of digits", lambda text: isinstance(text, str) and text.isdecimal() and len(text) <= 100
)
_WRITE: Final = Fields({"value": _VALUE, "ttl_ms": Either(AMOUNT, _DIGITS)}, {"keys": _KEYS})
_REQUESTS: Final = {
    "put": _WRITE,
    "txn": _WRITE,
    "remove": Fields({"keys": _KEYS}),
    "stale": Fields({"stale_ms": AMOUNT}),
    "scan": Fields({"keys": _KEYS}),
    "watch": Fields({"keys": _KEYS}, {"expiring": _KEYS}),
}
_ANSWERS: Final = {
    "put": Fields({"value": _VALUE, "revision": NUMBER}, {"keys": _KEYS, "after": _CONDITION}),
    "txn": Fields({"value": _VALUE}, {"keys": _KEYS}),
    "renew": Fields({"entry": _ENTRY}),
    "remove": Fields({"keys": _KEYS}),
    "entry": Fields({"entry": _ENTRY}),
    "stale": Fields({"value": _SEEN}),
    "scan": Fields({"entries": _ENTRIES}),
    "watch": Fields({"events": _EVENTS, "view": Either(_ENTRIES, NIL)}),
}


class Sighting(NamedTuple):
    """The key had `value` (None: it was absent) at some moment between the positions `start` and `end`."""

    by: OpPair
    start: float
    end: int
    value: Any


@dataclass
class KeyHistory:
    """`puts` are by value, `revisions` too. Operations that failed are left out."""

    puts: dict[Any, OpPair] = field(default_factory=dict)
    removals: list[OpPair] = field(default_factory=list)
    renewals: list[OpPair] = field(default_factory=list)
    sightings: list[Sighting] = field(default_factory=list)
    revisions: dict[Any, int] = field(default_factory=dict)
    violations: list[Violation] = field(default_factory=list)

    def saw(self, by: OpPair, entry: list[Any]) -> None:
        value, revision = entry
        self.sightings.append(Sighting(by, by.start, by.end or 0, value))
        if value is not None and self.revisions.setdefault(value, revision) != revision:
            text = f"value {value} has the revisions {self.revisions[value]} and {revision}"
            self.violations.append(Violation("changed-revision", text, [by]))


@dataclass
class Revisions:
    """A `Checker`. Without `right_clocks`, keys may expire at any time, and stale reads be of any age."""

    name = "revisions"
    scope = Scope(OPERATIONS)

    right_clocks: bool = True

    def check(self, history: list[Op]) -> Verdict:
        refuse_others(pair(history), (), "keys with revisions", OPERATIONS)
        keys = self._by_key(history)
        found = [
            violation._replace(text=f"key {name}: {violation.text}")
            for name, key in keys.items()
            for violation in self._violations(name, key)
        ]
        count = sum([len(key.sightings) for key in keys.values()])
        holds = f"results on {len(keys):,} keys fit their revisions"
        verdict = judged(self.name, found, count, holds, _in_words)
        unknown = found[0].unknown if found else None
        return verdict if unknown is None else naming_both(verdict, unknown, history)

    def _by_key(self, history: list[Op]) -> dict[str, KeyHistory]:
        keys: dict[str, KeyHistory] = defaultdict(KeyHistory)
        times = list(accumulate([op.time for op in history], max))
        for operation in pair(history):
            asked, key = operation.invoke.value, operation.key or ""
            if operation.outcome == "fail":
                continue
            _demand_shapes(operation)
            if operation.f in ("put", "txn"):
                for name in asked.get("keys", [key]):
                    keys[name].puts[asked["value"]] = operation
            elif operation.f == "renew":
                keys[key].renewals.append(operation)
            for name in asked["keys"] if operation.f == "remove" else ():
                keys[name].removals.append(operation)
            if operation.outcome == "ok" and operation.f == "stale":
                since_ns = operation.invoke.time - asked["stale_ms"] * 1_000_000
                start = bisect_left(times, since_ns) - 0.5 if self.right_clocks else -1
                seen = Sighting(operation, start, operation.end or 0, _result(operation)["value"])
                keys[key].sightings.append(seen)
            elif operation.outcome == "ok":
                _note_result(keys, operation)
        return keys

    def _violations(self, name: str, key: KeyHistory) -> Iterator[Violation]:
        yield from key.violations
        values = {revision: value for value, revision in key.revisions.items()}
        if len(values) < len(key.revisions):
            same = [
                put
                for value, put in key.puts.items()
                if values.get(key.revisions.get(value, 0), value) != value
            ]
            yield Violation("shared-revision", "two values have the same revision", same)
            return
        yield from _conditions(name, key, values)
        for later in key.sightings:
            if later.value is not None and later.value not in key.puts:
                yield Violation("unwritten-value", f"nobody has written {later.value}", [later.by])
                continue
            earlier = [each for each in key.sightings if each.end < later.start]
            yield from (self._absent if later.value is None else self._present)(key, later, earlier)
            if later.value is not None and _ttl_ns(key.puts[later.value]) and _was_left(name, later):
                text = f"a watch never learned that value {later.value} had expired"
                yield Violation("missed-expiry", text, [key.puts[later.value], later.by])

    def _present(self, key: KeyHistory, seen: Sighting, earlier: list[Sighting]) -> Iterator[Violation]:
        revision = key.revisions.get(seen.value, inf)
        existed = min([each.end for each in earlier if each.value == seen.value], default=inf)
        for each in earlier:
            if each.value is None and each.start > existed:
                text = f"value {seen.value} is back after the key was absent"
                yield Violation("resurrection", text, [each.by, seen.by])
                return
            if key.revisions.get(each.value, 0) > revision:
                text = f"revision {revision} came after revision {key.revisions[each.value]}"
                unknown = _unknown_put(key, each, seen, earlier)
                yield Violation("older-revision", text, [each.by, seen.by], unknown)
                return
        put = key.puts[seen.value]
        if self.right_clocks and _ttl_ns(put) and seen.by.f in ("entry", "scan", "renew"):
            renewals = [each for each in key.renewals if each.start < seen.end and each is not seen.by]
            if seen.by.invoke.time > max(map(_end_ns, [put, *renewals])) + _ttl_ns(put) + LATE_NS:
                yield Violation("not-expired", f"value {seen.value} has outlived its TTL", [put, seen.by])

    def _absent(self, key: KeyHistory, seen: Sighting, earlier: list[Sighting]) -> Iterator[Violation]:
        """The key must have been removed or have expired since it was last seen."""
        present = [each for each in earlier if each.value is not None]
        if not present:
            return
        last = max(present, key=lambda each: each.start)
        if any(each.start < seen.end and _end(each) > last.start for each in key.removals):
            return
        newest = max([key.revisions.get(each.value, 0) for each in present])
        expiring = [
            (value, put)
            for value, put in key.puts.items()
            if _ttl_ns(put) and put.start < seen.end and key.revisions.get(value, inf) >= newest
        ]
        unknown = _unknown_put(key, last, seen, earlier)
        if not expiring:
            yield Violation("lost-value", f"value {last.value} is gone", [last.by, seen.by], unknown)
        elif self.right_clocks and all(_end_ns(seen.by) < _lives_until_ns(key, *each) for each in expiring):
            text = f"value {last.value} has expired early"
            yield Violation("early-expiry", text, [last.by, seen.by], unknown)


def _unknown_put(
    key: KeyHistory, newer: Sighting, later: Sighting, earlier: list[Sighting]
) -> UnknownWrite | None:
    """The put of the `newer` value, if its outcome is unknown, and `later` has missed no acknowledged one."""
    put = key.puts.get(newer.value)
    if put is None or put.outcome != "info":
        return None
    acknowledged = [each for each in earlier if each.by is key.puts.get(each.value)]
    if later.value is None:
        absent_at = max([each.start for each in earlier if each.value is None], default=-1)
        is_missed = any(each.end > absent_at for each in acknowledged)
    else:
        revision = key.revisions.get(later.value, inf)
        is_missed = any(key.revisions[each.value] > revision for each in acknowledged)
    return None if is_missed else UnknownWrite(put, newer.value, newer.by, later.by)


def _in_words(operation: OpPair) -> str:
    """What an operation has done. All but writes only appear in a violation if they have succeeded."""
    asked, key = operation.invoke.value, operation.key or "the key"
    match operation.f:
        case "put" | "txn":
            did = f"wrote {show(asked['value'])} to {some_keys(asked.get('keys', [key]))}"
            if _ttl_ns(operation):
                did += f" with a TTL of {asked['ttl_ms']} ms"
            if operation.f == "put" and operation.outcome == "ok":
                did += f" in revision {_result(operation)['revision']}"
        case "entry" | "renew":
            value, revision = _result(operation)["entry"]
            found = "no value" if value is None else f"the value {show(value)} of revision {revision}"
            did = f"{'read' if operation.f == 'entry' else 'renewed'} {key} and found {found}"
        case "stale":
            did = f"got {show(_result(operation)['value'])} from a stale read of {key}"
        case "remove":
            did = f"removed {some_keys(asked['keys'])}"
        case "scan":
            found = counted(len(_result(operation)["entries"]), "entry", "entries")
            did = f"scanned {counted(len(asked['keys']), 'key')} and found {found}"
        case _:
            events = counted(len(_result(operation)["events"]), "event")
            did = f"watched {counted(len(asked['keys']), 'key')} and received {events}"
    return describe_as(operation, did)


def _demand_shapes(operation: OpPair) -> None:
    """Refuses an operation whose values lack what the table at the top of this module lists."""
    if operation.f in _REQUESTS:
        demand_request(operation, _REQUESTS[operation.f])
    if operation.outcome != "ok":
        return
    demand_answer(operation, _ANSWERS[operation.f])
    if operation.f == "txn":
        own = [operation.key or ""]
        names = [*operation.invoke.value.get("keys", own), *operation.answer.get("keys", own)]
        revisions, afters = Fields(dict.fromkeys(names, NUMBER)), Fields(dict.fromkeys(names, _CONDITION))
        demand_answer(operation, Fields({"revisions": revisions, "afters": afters}))


def _note_result(keys: dict[str, KeyHistory], operation: OpPair) -> None:
    result, key = _result(operation), operation.key or ""
    match operation.f:
        case "put" | "txn":
            for name in result.get("keys", [key]):
                revision, after = _written(name, operation)
                keys[name].saw(operation, [result["value"], revision])
                if after == 0:
                    keys[name].saw(operation, [None, 0])
        case "entry" | "renew":
            keys[key].saw(operation, result["entry"])
        case "remove":
            for name in result["keys"]:
                keys[name].saw(operation, [None, 0])
        case "scan":
            _note_entries(keys, operation, result["entries"])
        case "watch":
            last: dict[str, int] = {}
            for name, value, revision in result["events"]:
                keys[name].saw(operation, [value, revision])
                if 0 < revision <= last.get(name, 0):
                    text = f"a watch reported revision {revision} after {last[name]}"
                    keys[name].violations.append(Violation("repeated-event", text, [operation]))
                last[name] = max(revision, last.get(name, 0))
            if result["view"] is not None:
                _note_entries(keys, operation, result["view"])


def _note_entries(keys: dict[str, KeyHistory], operation: OpPair, entries: dict[str, list[Any]]) -> None:
    covered = operation.invoke.value["keys"]
    for name in covered:
        keys[name].saw(operation, entries.get(name, [None, 0]))
    for name in sorted(entries.keys() - covered):
        keys[name].violations.append(Violation("out-of-range", "it was not asked for", [operation]))


def _written(name: str, put: OpPair) -> tuple[int, int | None]:
    """The revision that a successful write gave the key, and the one that was its condition."""
    result = _result(put)
    if put.f == "txn":
        return result["revisions"][name], result["afters"][name]
    return result["revision"], result.get("after")


def _was_left(name: str, seen: Sighting) -> bool:
    """Whether a watch has waited for the expiry of the key, and still shows this value."""
    if seen.by.f != "watch" or name not in seen.by.invoke.value.get("expiring", ()):
        return False
    return bool((_result(seen.by)["view"] or {}).get(name, [None])[0] == seen.value)


def _conditions(name: str, key: KeyHistory, values: dict[int, Any]) -> Iterator[Violation]:
    """A write on condition of a revision must be the next one after it."""
    ordered = sorted(values)
    for put in key.puts.values():
        revision, after = _written(name, put) if put.outcome == "ok" else (0, None)
        if after:
            at = bisect_left(ordered, revision)
            if revision <= after or (at and ordered[at - 1] > after):
                text = f"revision {revision} was on condition of {after}, which is not the one before"
                yield Violation("broken-condition", text, [put])


def _lives_until_ns(key: KeyHistory, value: Any, put: OpPair) -> float:
    renewals = [each for each in key.renewals if each.outcome == "ok" and _result(each)["entry"][0] == value]
    return max([each.invoke.time for each in (put, *renewals)]) + EARLY * _ttl_ns(put)


def _result(operation: OpPair) -> Any:
    assert operation.completion is not None
    return operation.completion.value


def _ttl_ns(put: OpPair) -> int:
    return int(put.invoke.value["ttl_ms"]) * 1_000_000


def _end(operation: OpPair) -> float:
    """An operation with an unknown outcome may take effect at any later time."""
    return operation.end or 0 if operation.outcome == "ok" else inf


def _end_ns(operation: OpPair) -> float:
    return operation.completion.time if operation.completion and operation.outcome == "ok" else inf
