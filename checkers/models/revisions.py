"""etcd's key-value store, where each change gives the store a new revision.

A request has the fields that etcd's robustness tests record, and the answer as `Answer`. The keys in a range
of an older revision are only checked for their order. Leases do not expire."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise, repeat
from typing import Any, ClassVar, Final, NamedTuple

from msgspec import Struct, ValidationError, convert

from stormcellar.checkers.history import HistoryError, Op
from stormcellar.checkers.models.model import (
    ILLEGAL,
    Illegal,
    Map,
    Model,
    State,
    Value,
    counted,
    frozen,
    show,
)
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

GRANT: Final = "leaseGrant"
REVOKE: Final = "leaseRevoke"
COMPACT: Final = "compact"
ORDERED: Final = frozenset({"range", "txn", GRANT, REVOKE})
"""The operations whose responses have a linearizable revision."""
TOO_OLD: Final = "refused-as-compacted"
TOO_NEW: Final = "refused-as-future"
"""The internal operations for a range or a compaction that was refused because of its revision."""
_REFUSALS: Final = {
    "required revision has been compacted": TOO_OLD,
    "required revision is a future revision": TOO_NEW,
}
"""By the text of etcd's errors."""

# The fields whose types the model relies on.


class _Keys(Struct):
    Start: str
    End: str | None = None
    Revision: int = 0
    Limit: int = 0


class _Key(Struct):
    Key: str
    ExpectedRevision: int = 0
    ExpectedVersion: int = 0
    ModRevision: int = 0


class _Range(Struct, tag_field="Type", tag="range-operation"):
    Range: _Keys


class _Written(Struct):
    Key: str
    Value: Any
    LeaseID: int = 0


class _Put(Struct, tag_field="Type", tag="put-operation"):
    Put: _Written


class _Delete(Struct, tag_field="Type", tag="delete-operation"):
    Delete: _Key


class _Txn(Struct):
    Conditions: tuple[_Key, ...] | None = None
    OperationsOnSuccess: tuple[_Range | _Put | _Delete, ...] | None = None
    OperationsOnFailure: tuple[_Range | _Put | _Delete, ...] | None = None


class _Result(Struct):
    KVs: tuple[_Key, ...] | None = None
    Count: int = 0
    Deleted: int | None = None


class _TxnAnswer(Struct):
    Results: tuple[_Result, ...] | None = None
    Failure: Any = False


class _Lease(Struct):
    LeaseID: int


class _Grant(Struct):
    LeaseID: int = 0


class _Compaction(Struct):
    Revision: int = 0


class _Answer(Struct):
    Revision: int = 0
    Range: _Result | None = None
    Txn: _TxnAnswer | None = None


class EtcdRequest(Struct):
    """The value of an operation."""

    Range: _Keys | None = None
    Txn: _Txn | None = None
    LeaseGrant: _Grant | None = None
    LeaseRevoke: _Lease | None = None
    Compact: _Compaction | None = None
    Answer: _Answer | None = None


def _lacking(f: str, request: EtcdRequest) -> str | None:
    """A clause that names a field that this kind of operation needs, if one is missing."""
    answer = request.Answer
    if f == REVOKE and request.LeaseRevoke is None:
        return "the request lacks `LeaseRevoke`"
    if answer is None:
        return None
    if f == "range":
        if request.Range is None:
            return "the request lacks `Range`"
        if answer.Range is None and answer.Revision > 0 and request.Range.Revision in (0, answer.Revision):
            return "the answer lacks `Range`"
    if f == "txn":
        if answer.Txn is None:
            return "the answer lacks `Txn`"
        if request.Txn is None:
            return "the request lacks `Txn`"
        chosen = request.Txn.OperationsOnFailure if answer.Txn.Failure else request.Txn.OperationsOnSuccess
        for operation, result in zip(chosen or (), answer.Txn.Results or (), strict=False):
            if isinstance(operation, _Delete) and result.Deleted is None:
                return "the result of a delete lacks `Deleted`"
    return None


class Entry(NamedTuple):
    """A key as it was at the revision `as_of`. `changed`: the revision of its last change, or 0 if it is not
    there. `version`: the number of changes since it was created. None: unknown."""

    as_of: int = 1
    changed: int = 0
    version: int | None = 0
    value: Value = None
    lease: int = 0


class Store(NamedTuple):
    """`by_others`: the last revision that a client made which the history lacks. `compacted`: the revision of
    the last compaction, which may be 0. `leases`: those that were granted and not revoked."""

    revision: int = 1
    by_others: int = 1
    entries: Map = Map()
    compacted: int = -1
    leases: frozenset[int] = frozenset()

    def entry(self, key: str) -> Entry:
        found: Entry = self.entries.get(key, _ABSENT)
        return found

    def is_certain(self, key: str) -> bool:
        return self.entry(key).as_of >= self.by_others

    def observe(self, key: str, changed: int, value: Value = None) -> Store | None:
        """The store if the key was last changed at that revision; None if it was not."""
        entry = self.entry(key)
        if changed == entry.changed:
            if None not in (value, entry.value) and value != entry.value:
                return None
            if self.is_certain(key) and (value is None or entry.value is not None):
                return self
            return self.put(key, entry._replace(as_of=self.revision, value=entry.value or value))
        if self.is_certain(key) or not (changed == 0 or entry.as_of < changed <= self.by_others):
            return None
        return self.put(key, Entry(self.revision, changed, None if changed else 0, value))

    def put(self, key: str, entry: Entry) -> Store:
        return self._replace(entries=Map({**self.entries, key: entry}))


class Etcd(Model):
    """The whole history of a store that begins empty."""

    name = "etcd"
    summary = "range and txn of etcd's store with revisions"
    operations = frozenset({"range", "txn", "leaseGrant", "leaseRevoke", "compact", "defragment"})
    initial: State = Store()
    has_others: ClassVar[bool] = False
    """Whether other clients may have made the revisions that no operation explains."""

    def step(self, state: State, f: str, value: Value) -> State | Illegal:
        if f not in ORDERED:
            return self._history_step(state, f, value)
        answer = value.get(_ANSWER)
        if f == GRANT and not shows_revision(value):
            answer = None
        request = value.get(f[0].upper() + f[1:]) or Map()
        changes = _changes(state, f, request, answer)
        before = state.revision if answer is None else answer.get("Revision", 0) - changes
        if before < state.revision or (before > state.revision and not self.has_others):
            return ILLEGAL
        if before > state.revision:
            state = state._replace(revision=before, by_others=before)
        if f == "txn" and not self.has_others and not _has_leases(state, request, answer):
            return ILLEGAL
        after = _STEPS[f](state, request, answer)
        return ILLEGAL if after is None else after._replace(revision=before + changes)

    def _history_step(self, state: Store, f: str, value: Value) -> State | Illegal:
        """A compaction, or a refusal. Other clients may have compacted, and may have made newer revisions."""
        revision = asked_revision(value)
        if revision is None:
            return state
        if f == TOO_OLD:
            return state if self.has_others or state.compacted >= compaction_behind(value) else ILLEGAL
        if f == TOO_NEW:
            return state if revision > state.revision else ILLEGAL
        if revision <= state.compacted or (revision > state.revision and not self.has_others):
            return ILLEGAL
        if revision > state.revision:
            state = state._replace(revision=revision, by_others=revision)
        return state._replace(compacted=revision)

    def pure(self, f: str, value: Value) -> bool:
        if self.has_others or f in (GRANT, REVOKE, COMPACT):
            return False
        return not any(map(_writes, _branches(value)))

    def refused_with(self, f: str, value: Value, error: Any) -> tuple[str, Value] | None:
        if f not in ("range", COMPACT) or asked_revision(value) is None:
            return None
        return next(((refusal, value) for text, refusal in _REFUSALS.items() if text in str(error)), None)

    def unanswered(self, f: str, value: Value) -> tuple[str, Value] | None:
        """Nobody can use a lease whose number the server chose, and never told."""
        if self.has_others or self.pure(f, value) or (f == GRANT and not lease_of(f, value)):
            return None
        return f, Map({name: item for name, item in value.items() if name != _ANSWER})

    def not_judged(self, answered: Mapping[str, Sequence[Value]]) -> Iterator[str]:
        if count := sum(is_of_older_revision("range", value) for value in answered["range"]):
            yield f"the keys in {counted(count, 'range')} of past revisions"
        if count := len(answered["defragment"]):
            yield f"the answers of {counted(count, 'defragmentation')}"
        if count := sum(asked_revision(value) is None for value in answered[COMPACT]):
            yield f"the answers of {counted(count, 'compaction')} without a revision"
        if not self.has_others:
            return
        if answered["range"]:
            yield "the counts and versions in ranges"
        if count := len(answered[TOO_OLD]):
            yield f"the reasons of {counted(count, 'request')} refused as compacted"
        if count := sum(bool(leases_named(value)) for value in answered["txn"]):
            yield f"the leases of {counted(count, 'transaction')}"

    def malformed(self, f: str, value: Value) -> str | None:
        try:
            wrong = _lacking(f, convert(value, EtcdRequest))
        except ValidationError as error:
            wrong = str(error)
        if wrong is None:
            return None
        return (
            f"this {f} is no request of etcd such as {_EXAMPLE}, with its answer: {wrong}, in {show(value)}"
        )

    def in_words(self, f: str, value: Value) -> str:
        if f in (TOO_OLD, TOO_NEW):
            request = "a compaction" if value.get("Compact") is not None else "a range"
            why = "already compacted" if f == TOO_OLD else "in the future"
            return f"was refused {request} of revision {asked_revision(value)} as {why}"
        if f == COMPACT and asked_revision(value) is not None:
            return f"compacted up to revision {asked_revision(value)}"
        answer = value.get(_ANSWER) or {}
        text = _request_in_words(f, value) + (
            f" at revision {answer['Revision']}" if "Revision" in answer else ""
        )
        results = [answer.get("Range"), *((answer.get("Txn") or {}).get("Results") or ())]
        disordered = next((result for result in results if result and not _is_sorted(result)), None)
        if disordered is not None:
            text += f" and got the keys {show(tuple(pair['Key'] for pair in disordered['KVs']))} out of order"
        return text


class EtcdWithOthers(Etcd):
    """The history of some clients. Others made the revisions that it lacks."""

    name = "etcd-some-clients"
    summary = "the same, in a history that lacks the changes of some clients"
    has_others = True


def etcd_model(clients: Iterable[Op]) -> str:
    """The name of the model for these events. If they do not explain all revisions, others made some.
    HistoryError if an event is malformed."""
    clients = list(clients)
    missing = unanswered_revisions(clients)
    unknown = sum(op.type == "info" and any(map(_writes, _branches(_value_of(op)))) for op in clients)
    return EtcdWithOthers.name if missing > unknown else Etcd.name


def unanswered_revisions(clients: Iterable[Op]) -> int:
    """The number of revisions that no answered call made. HistoryError if an event is malformed."""
    latest, changed = 1, set()
    for op in clients:
        value = _value_of(op)
        if wrong := Etcd().malformed(op.f, value):
            raise HistoryError(f"process {op.process}: {wrong}")
        if op.type == "ok" and (revision := revision_of(value) or 0) > 0:
            latest = max(latest, revision)
            if op.f == REVOKE or is_change(op.f, value):
                changed.add(revision)
    return latest - 1 - len(changed)


def _value_of(op: Op) -> Value:
    return frozen(op.value) if isinstance(op.value, dict) else Map()


class Sighting(NamedTuple):
    """A response shows that at `revision`, the last change of `key` was at `changed` (0: the key is absent),
    to `value` (None: not shown). `is_judged`: the model compares that with its state."""

    revision: int
    key: str
    changed: int
    value: Value = None
    is_judged: bool = True


def revision_of(value: Value) -> int | None:
    """The store's revision in the response, or None without a response."""
    answer = value.get(_ANSWER)
    return None if answer is None else int(answer.get("Revision", 0))


def shows_revision(value: Value) -> bool:
    return (revision_of(value) or 0) > 0


def asked_revision(value: Value) -> int | None:
    """The revision in the request of a compaction or a range, or None for any other request."""
    request = value.get("Range") if value.get("Compact") is None else value["Compact"]
    return None if request is None else int(request.get("Revision", 0))


def compaction_behind(refused: Value) -> int:
    """The lowest compaction after which this request is refused. Its own revision can still be read."""
    return (asked_revision(refused) or 0) + (refused.get("Compact") is None)


def lease_of(f: str, value: Value) -> int:
    """The lease of a grant or a revocation."""
    return int((value.get(f[0].upper() + f[1:]) or {}).get("LeaseID", 0))


def leases_named(value: Value) -> list[int]:
    """The leases of the puts in either branch of a transaction."""
    return [lease for lease in map(_lease_of_put, _branches(value)) if lease]


def leases_used(value: Value) -> list[int]:
    """The leases to which an answered transaction has attached keys."""
    operations = _chosen(Store(), value.get("Txn") or Map(), value.get(_ANSWER))[1]
    return [lease for lease in map(_lease_of_put, operations) if lease]


def is_change(f: str, value: Value) -> bool:
    """Whether it is an answered transaction that made a new revision."""
    return f == "txn" and bool(_changes(Store(), f, value.get("Txn", Map()), value[_ANSWER]))


def is_of_older_revision(f: str, value: Value) -> bool:
    """Whether it is an answered range of a past revision, whose keys the model does not judge."""
    revision = revision_of(value) if f == "range" else None
    return revision is not None and (value.get("Range") or {}).get("Revision", 0) not in (0, revision)


def writes_of(value: Value) -> Iterator[tuple[str, bool, Value]]:
    """The keys that a request may change in either branch, whether by a put, and the new value."""
    for operation in _branches(value):
        if operation["Type"] == "put-operation":
            yield operation["Put"]["Key"], True, operation["Put"].get("Value")
        elif operation["Type"] == "delete-operation":
            yield operation["Delete"]["Key"], False, None


def sightings(f: str, value: Value, keys: Sequence[str]) -> Iterator[Sighting]:
    """What an answered call shows of single keys. Only the sorted `keys` are reported if they are absent."""
    answer = value[_ANSWER]
    revision = answer.get("Revision", 0)
    if f == "range" and value.get("Range") and answer.get("Range") is not None:
        is_judged = not is_of_older_revision(f, value)
        yield from _in_range(value["Range"], answer["Range"], revision, keys if is_judged else (), is_judged)
    elif f == "txn":
        request, changes = value.get("Txn", Map()), is_change(f, value)
        succeeded, operations = _chosen(Store(), request, answer)
        for condition in request.get("Conditions") or () if succeeded else ():
            if not condition.get("ExpectedVersion"):
                yield Sighting(revision - changes, condition["Key"], condition.get("ExpectedRevision", 0))
        for operation, result in zip(operations, _results(answer), strict=False):
            if not changes and not _writes(operation):
                yield from _in_range(operation["Range"], result, revision, keys, True)


def _in_range(
    request: Map, result: Map, revision: int, keys: Sequence[str], is_judged: bool
) -> Iterator[Sighting]:
    shown = {pair["Key"]: pair for pair in result.get("KVs") or ()}
    for key, pair in shown.items():
        value = None if request.get("KeysOnly") else pair.get("Value")
        yield Sighting(revision, key, pair.get("ModRevision", 0), value, is_judged)
    begin, end = _covered(request, result)
    for key in keys[bisect_left(keys, begin) : bisect_left(keys, end)]:
        if key not in shown:
            yield Sighting(revision, key, 0)


def _covered(request: Map, result: Map) -> tuple[str, str]:
    """The first key of which a result tells whether it exists, and the first one beyond those."""
    begin, end = request["Start"], request.get("End") or request["Start"] + "\0"
    shown = {pair["Key"] for pair in result.get("KVs") or ()}
    is_cut = result.get("Count", len(shown)) > len(shown)
    return begin, min(end, max(shown, default=begin) + "\0") if is_cut else end


_EXAMPLE: Final = '{"Range": {"Start": "a"}}'
_ABSENT: Final = Entry()
_ANSWER: Final = "Answer"


def _request_in_words(f: str, value: Value) -> str:
    if f == "range" and (keys := value.get("Range")):
        end = keys.get("End")
        past = f" as of revision {keys['Revision']}" if keys.get("Revision") else ""
        return f"read {show(keys['Start'])}" + (f" to {show(end)}" if end else "") + past
    if f in (GRANT, REVOKE):
        return f"{'granted' if f == GRANT else 'revoked'} the lease {lease_of(f, value)}"
    writes = [f"{'put' if is_put else 'delete'} {show(key)}" for key, is_put, _ in writes_of(value)]
    if writes:
        condition = "conditional " * bool(value["Txn"].get("Conditions"))
        leases = dict.fromkeys(leases_named(value))
        attached = "".join(f" with the lease {lease}" for lease in leases)
        return f"did a {condition}txn to {', '.join(dict.fromkeys(writes))}{attached}"
    return f"did {f} {show(Map({name: item for name, item in value.items() if name != _ANSWER}))}"


def _branches(value: Value) -> tuple[Map, ...]:
    """The operations of both branches of a transaction."""
    request = value.get("Txn") or Map()
    return (request.get("OperationsOnSuccess") or ()) + (request.get("OperationsOnFailure") or ())


def _writes(operation: Map) -> bool:
    return str(operation["Type"]) != "range-operation"


def _lease_of_put(operation: Map) -> int:
    return int(operation["Put"].get("LeaseID", 0)) if operation["Type"] == "put-operation" else 0


def _has_leases(state: Store, request: Map, answer: Map | None) -> bool:
    """Whether all leases exist to which the transaction attaches keys."""
    for operation in _chosen(state, request, answer)[1]:
        lease = _lease_of_put(operation)
        if lease and lease not in state.leases:
            return False
    return True


def _holds(state: Store, condition: Map) -> bool | None:
    """None: unknown."""
    entry = state.entry(condition["Key"])
    version = condition.get("ExpectedVersion", 0)
    if not state.is_certain(condition["Key"]) or (version and entry.version is None):
        return None
    return bool(
        entry.version == version if version else entry.changed == condition.get("ExpectedRevision", 0)
    )


def _chosen(state: Store, request: Map, answer: Map | None) -> tuple[bool, tuple[Map, ...]]:
    """Whether the conditions hold, and the operations that follow."""
    conditions = request.get("Conditions") or ()
    failed = (
        answer["Txn"].get("Failure", False)
        if answer
        else not all(_holds(state, condition) for condition in conditions)
    )
    return not failed, request.get("OperationsOnFailure" if failed else "OperationsOnSuccess") or ()


def _results(answer: Map | None) -> Any:
    return repeat(None) if answer is None else answer["Txn"].get("Results") or ()


def _changes(state: Store, f: str, request: Map, answer: Map | None) -> int:
    """1 if the request makes a new revision, else 0."""
    if f == "leaseRevoke":
        return int(
            any(entry.lease == request["LeaseID"] for entry in state.entries.values() if entry.changed)
        )
    if f != "txn":
        return 0
    operations = zip(_chosen(state, request, answer)[1], _results(answer), strict=False)
    return int(any(_changes_key(state, operation, result) for operation, result in operations))


def _changes_key(state: Store, operation: Map, result: Map | None) -> bool:
    if operation["Type"] == "delete-operation":
        return bool(result["Deleted"] if result else state.entry(operation["Delete"]["Key"]).changed)
    return _writes(operation)


def _range(state: Store, request: Map, answer: Map | None) -> Store | None:
    asked = request.get("Revision", 0)
    if answer is None:
        return state
    if asked in (0, state.revision):
        return _shown(state, request, answer["Range"])
    is_kept = asked < 0 or state.compacted <= asked < state.revision
    return state if is_kept and _is_sorted(answer.get("Range") or Map()) else None


def _is_sorted(result: Map) -> bool:
    """Whether the keys of a result ascend, so that none is repeated either."""
    pairs = result.get("KVs") or ()
    return len(pairs) < 2 or all(one["Key"] < other["Key"] for one, other in pairwise(pairs))


def _shown(state: Store, request: Map, result: Map) -> Store | None:
    """The store if it has the keys in `result`, and no others in the range."""
    shown = {pair["Key"]: pair for pair in result.get("KVs") or ()}
    begin, end = _covered(request, result)
    if not _is_sorted(result) or (shown and not (begin <= min(shown) and max(shown) < end)):
        return None
    absent = [key for key in state.entries if begin <= key < end]
    if state.by_others == 1 and not _counts_right(state, request, result):
        return None
    seen: Store | None = state
    for key in dict.fromkeys([*shown, *absent]):
        kept = shown.get(key, Map())
        value = None if request.get("KeysOnly") else kept.get("Value")
        seen = seen and seen.observe(key, kept.get("ModRevision", 0), value)
    return seen


def _counts_right(state: Store, request: Map, result: Map) -> bool:
    """Whether a result has the number of keys in the range and their versions, and is cut only at the limit.
    All changes of the store must be known."""
    begin, end = _covered(request, Map())
    count = sum(1 for key, entry in state.entries.items() if entry.changed and begin <= key < end)
    pairs = result.get("KVs") or ()
    return (
        result.get("Count", count) == count
        and ("Limit" not in request or len(pairs) == min(count, request["Limit"] or count))
        and all(pair.get("Version", 0) in (0, state.entry(pair["Key"]).version) for pair in pairs)
    )


def _txn(state: Store, request: Map, answer: Map | None) -> Store | None:
    succeeded, operations = _chosen(state, request, answer)
    conditions = request.get("Conditions") or ()
    known = [_holds(state, condition) for condition in conditions]
    if (False in known) if succeeded else all(known):
        return None
    if answer is not None and len(_results(answer)) != len(operations):
        return None
    after: Store | None = state
    for condition in conditions if succeeded else ():
        if after and not condition.get("ExpectedVersion"):
            after = after.observe(condition["Key"], condition.get("ExpectedRevision", 0))
    for operation, result in zip(operations, _results(answer), strict=False):
        after = after and _operation(after, operation, result, state.revision + 1)
    return after


def _operation(state: Store, operation: Map, result: Map | None, revision: int) -> Store | None:
    if operation["Type"] == "range-operation":
        return state if result is None else _shown(state, operation["Range"], result)
    if operation["Type"] == "delete-operation":
        key = operation["Delete"]["Key"]
        if result is not None and not result["Deleted"]:
            return state.observe(key, 0)
        is_missing = state.is_certain(key) and not state.entry(key).changed
        if is_missing:
            return state if result is None else None
        return state.put(key, Entry(revision))
    put = operation["Put"]
    version = state.entry(put["Key"]).version if state.is_certain(put["Key"]) else None
    version = None if version is None else version + 1
    entry = Entry(revision, revision, version, put["Value"], put.get("LeaseID", 0))
    return state.put(put["Key"], entry)


def _grant(state: Store, request: Map, answer: Map | None) -> Store:
    return state._replace(leases=state.leases | {request.get("LeaseID", 0)})


def _revoke(state: Store, request: Map, answer: Map | None) -> Store:
    kept = {
        key: entry
        for key, entry in state.entries.items()
        if not entry.changed or entry.lease != request["LeaseID"]
    }
    return state._replace(entries=Map(kept), leases=state.leases - {request["LeaseID"]})


_STEPS: Final = {"range": _range, "txn": _txn, GRANT: _grant, REVOKE: _revoke}
