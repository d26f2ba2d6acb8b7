"""Chooses the procedure that serves a client's request, or the reason why none can."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from msgspec.structs import replace

from stormcellar.levels import LevelError, parse_level
from stormcellar.store.core.component import NodeContext, RequestContext, no_layout
from stormcellar.store.core.data import deletion, edit_coordinator, maps, quorum, scan
from stormcellar.store.core.data.age import present_ms
from stormcellar.store.core.data.expiry import when_time_is_known
from stormcellar.store.core.data.record import RECORD_BYTES_MAX, edit_bytes_max, response, stamps
from stormcellar.store.core.data.siblings import ContextError, cluster_of, read_context
from stormcellar.store.core.data.streams import are_events
from stormcellar.store.core.messages import (
    KEY_BYTES_MAX,
    RESERVED,
    TRANSACTION_KEYS_BYTES_MAX,
    Access,
    Add,
    AddRemove,
    Assign,
    Body,
    Cas,
    Cell,
    ChangeElements,
    ChangeFields,
    Conflict,
    DataRecord,
    Delete,
    Edit,
    Failed,
    FoundCopies,
    Get,
    Increment,
    Inspect,
    KeyBody,
    MultiGet,
    Put,
    ReadResponse,
    Response,
    Scan,
    Stamp,
    Transact,
    Watch,
)
from stormcellar.store.core.options import MS
from stormcellar.store.core.other_cluster import refusal_of
from stormcellar.store.core.ownership.layout import Placement
from stormcellar.store.core.procedure import Procedure, Respond, Sleep, run_all
from stormcellar.store.core.reserve import (
    RESERVE_POLL_NANOS,
    may_await_reserve,
    request_only_removes,
    with_reserve,
)
from stormcellar.store.core.transactions import keys, streams
from stormcellar.store.core.transactions.accesses import bad_value
from stormcellar.store.core.transactions.manager import Transactions
from stormcellar.store.core.watch.watches import Watches

LINEARIZABLE: Final = "linearizable"
CLOCK_NANOS: Final = 1_000_000
"""How often a write checks whether the clock's bound is durable."""

_HELD_IN: Final[dict[type[Body], tuple[Conflict, ...]]] = {
    Get: ("lww", "siblings", "counter", "set", "map"),
    Put: ("lww", "siblings"),
    Cas: ("lww",),
    Delete: ("lww", "siblings", "counter", "set", "map"),
    Increment: ("counter",),
    ChangeElements: ("set",),
    ChangeFields: ("map",),
    Transact: ("stream",),
}
"""The kinds of buckets that take a request, at any level but linearizable."""
_NAMES: Final[dict[type[Body], str]] = {
    Put: "put",
    Cas: "cas",
    Increment: "increment",
    ChangeElements: "a change of elements",
    ChangeFields: "a change of fields",
    Transact: "an event",
}


class Coordinator:
    """Any node serves any key."""

    def __init__(self, node: NodeContext, transactions: Transactions, watches: Watches) -> None:
        self._node = node
        self._watches = watches
        self._transactions = transactions
        self._sessions: edit_coordinator.Sessions = {}

    def plan(self, c: RequestContext, body: Body) -> Procedure[Response] | Failed:
        """The procedure that serves `body`, or the failure if the request is invalid or this node has no
        layout."""
        place = self._node.placement
        if not place.epoch:
            return no_layout(c.request_id)
        if type(body) is Increment and body.or_linearizable and place.bucket(body.key).conflict == "lww":
            body = replace(body, level=LINEARIZABLE)
        refused = refusal(body, place)
        if refused is not None:
            return Failed(c.request_id, "bad-request", refused)
        level = getattr(body, "level", LINEARIZABLE)
        if level != LINEARIZABLE and _bad_level(level, [len(ring.nodes) for ring in place.rings]):
            text = f"level {level!r} needs more replicas than the cluster has nodes"
            return Failed(c.request_id, "unavailable", text)
        if level != LINEARIZABLE:
            c = replace(c, since_ms=present_ms(self._node))
        if request_only_removes(body):
            c = with_reserve(c)
        match body:
            case Delete(key) if _is_stream(key, place):
                return self._sweeping(c, _linearizable(c, body), [key])
            case Put() | Get() | Cas() | Delete() | Increment() | ChangeElements() | ChangeFields():
                if body.level == LINEARIZABLE:
                    return _linearizable(c, body)
                return self._by_key(c, body, place)
            case MultiGet():
                return scan.multi_get(c, body, self.read_once)
            case Scan():
                return self.scan(c, body)
            case Inspect(key, linearizable=True):
                return _only(body.only, keys.copies(c, key))
            case Inspect():
                return _only(body.only, self._inspect(c, body.key))
            case Transact():
                transaction = partial(self._transact, body=body, place=place)
                has_ttl = any(access.verb == "ttl" for access in body.accesses)
                return when_time_is_known(c, transaction) if has_ttl else transaction(c)
            case Watch():
                return self._watches.watch(c, body, self.scan)
        raise AssertionError(f"{body} should have been refused")

    def _transact(self, c: RequestContext, body: Transact, place: Placement) -> Procedure[Response]:
        deleted = [step.key for step in body.accesses if step.verb == "write" and _is_stream(step.key, place)]
        if any(access.verb == "event" for access in body.accesses):
            return streams.append(c, self._transactions, body, partial(streams.sweep, c, self.scan, deleted))
        transaction = self._transactions.transact(c, body)
        return self._sweeping(c, transaction, deleted) if deleted else transaction

    def _sweeping(
        self, c: RequestContext, change: Procedure[Response], deleted: list[str]
    ) -> Procedure[Response]:
        """Carry out a `change` that deletes streams, and then remove their older events."""
        [changed] = yield from run_all([change])
        return (yield from streams.sweep(c, self.scan, deleted, changed))

    def _by_key(self, c: RequestContext, body: KeyBody, place: Placement) -> Procedure[Response] | Failed:
        bucket, key, level = place.bucket(body.key), body.key, body.level
        most = edit_bytes_max(bucket.n)
        change: Assign | Add | AddRemove
        match body:
            case Get():
                return self._read(c, key, level)
            case Put(value=value, ttl_ms=ttl_ms) if bucket.conflict == "lww":
                return self._write(
                    c, key, level, lambda stamp: self._cell(stamp, value, ttl_ms), RECORD_BYTES_MAX
                )
            case Delete(context=b""):
                return self._delete(c, key, level, bucket.conflict)
            case ChangeFields(fields=changed):
                return self._write(c, key, level, lambda stamp: maps.change(changed, stamp), most)
            case Put(value=value, context=context):
                change = Assign(context, value)
            case Delete(context=context):
                change = Assign(context, None)
            case Increment(by=by):
                change = Add(by)
            case ChangeElements(add=add, remove=remove):
                change = AddRemove(add, remove)
            case Cas():
                raise AssertionError(f"{body} should have been refused")
        if type(change) is Assign:
            its_id, node = cluster_of(change.context), self._node.identity
            if refused := refusal_of(c.request_id, "the context", its_id, node, "read the key again"):
                return refused
        return self._edit(c, key, level, change, most)

    def _edit(
        self, c: RequestContext, key: str, level: str, change: Edit, bytes_max: int
    ) -> Procedure[Response]:
        return edit_coordinator.edit(c, self._sessions, key, level, change, bytes_max)

    def _delete(self, c: RequestContext, key: str, level: str, conflict: Conflict) -> Procedure[Response]:
        if conflict == "lww":
            answer = yield from self._write(c, key, level, lambda stamp: Cell(stamp, None), RECORD_BYTES_MAX)
            if not (isinstance(answer, Failed) and answer.code == "bad-request"):
                return answer
            # The key holds data of another kind.
        write = partial(self._write, c, key, level, bytes_max=0)
        edit = partial(self._edit, c, key, level, bytes_max=RECORD_BYTES_MAX)
        return (yield from deletion.delete(c, key, level, write, edit))

    def _read(self, c: RequestContext, key: str, level: str) -> Procedure[Response]:
        gathered = yield from quorum.gather(c, key, level)
        if isinstance(gathered, Failed):
            return gathered
        answer = self._response(c, key, gathered)
        yield Respond(answer)
        yield from quorum.linger_and_repair(c, key, gathered)
        return answer

    def read_once(
        self, c: RequestContext, key: str, level: str, revisions: bool = False
    ) -> Procedure[ReadResponse]:
        """As a Get, for one key of several: it repairs outdated replicas among the answers, and waits for no
        more of them."""
        if level == LINEARIZABLE:
            return (yield from keys.read(c, key, revisions))
        gathered = yield from quorum.gather(c, key, level)
        if isinstance(gathered, Failed):
            return gathered
        quorum.repair(c, key, gathered)
        return self._response(c, key, gathered)

    def scan(self, c: RequestContext, body: Scan) -> Procedure[Response]:
        return scan.scan(c, body, partial(self.read_once, revisions=body.revisions), self._response)

    def _inspect(self, c: RequestContext, key: str) -> Procedure[Response]:
        """The copy of each replica; all of them must answer."""
        gathered = yield from quorum.gather(c, key, "all")
        if isinstance(gathered, Failed):
            return gathered
        conflict = gathered.place.bucket(key).conflict
        now_ms = self._node.wall // MS
        copies = {
            peer: response(c.request_id, conflict, answer.record, now_ms) for peer, answer in gathered.answers
        }
        return FoundCopies(c.request_id, copies)

    def _response(self, c: RequestContext, key: str, gathered: quorum.Gathered) -> ReadResponse:
        record = gathered.record
        if record is not None:
            for stamp in stamps(record):
                self._node.clock.observe(stamp)
        conflict = gathered.place.bucket(key).conflict
        return response(c.request_id, conflict, record, self._node.wall // MS, self._node.identity.cluster_id)

    def _write(
        self, c: RequestContext, key: str, level: str, make: Callable[[Stamp], DataRecord], bytes_max: int
    ) -> Procedure[Response]:
        stamp = yield from self._stamp(c)
        if isinstance(stamp, Failed):
            return stamp
        return (yield from quorum.write(c, key, level, make(stamp), bytes_max))

    def _cell(self, stamp: Stamp, value: bytes, ttl_ms: int) -> Cell:
        return Cell(stamp, value, self._node.wall // MS + ttl_ms if ttl_ms else 0)

    def _stamp(self, c: RequestContext) -> Procedure[Stamp | Failed]:
        """A stamp that stays below all stamps after a restart."""
        while True:
            code = self._node.write_refusal(c.uses_reserve)
            if code == "disk-full":
                if not may_await_reserve(c):
                    return Failed(c.request_id, code, "this node's disk is full")
                yield Sleep(RESERVE_POLL_NANOS)
            elif self._node.clock.ready(self._node.wall // 1_000):
                return self._node.stamp()
            elif c.late() or code is not None:
                text = "this node cannot store the bound of its clock"
                return Failed(c.request_id, code or "unavailable", text)
            else:
                yield Sleep(CLOCK_NANOS)


def _linearizable(c: RequestContext, body: KeyBody) -> Procedure[Response]:
    if type(body) is Get:  # a pattern that does not match takes longer
        return keys.read(c, body.key, body.revisions)
    match body:
        case Put(value=value, ttl_ms=0):
            return keys.change(c, body.key, lambda held: (value,))
        case Put(value=value, ttl_ms=ttl_ms):
            return when_time_is_known(c, lambda c: keys.change(c, body.key, lambda held: (value,), ttl_ms))
        case Increment(by=by):
            return keys.increment(c, body.key, by)
        case Delete():
            return keys.change(c, body.key, lambda held: (None,))
        case Cas(expect=expect, value=value):
            return keys.change(c, body.key, lambda held: (value,) if held == expect else None)
    raise AssertionError(f"{body} should have been refused")


# Validation ----------------------------------------------------------------------------------------------


def _only(replica: str, inspection: Procedure[Response]) -> Procedure[Response]:
    """Leaves out the copies of the other replicas, unless `replica` is empty."""
    found = yield from inspection
    if replica and isinstance(found, FoundCopies):
        return FoundCopies(found.id, {node: copy for node, copy in found.copies.items() if node == replica})
    return found


def refusal(body: Body, place: Placement) -> str | None:
    """The reason why `body` is invalid, in one sentence, or None."""
    match body:
        case Put() | Get() | Cas() | Delete() | Increment() | ChangeElements() | ChangeFields():
            reason = _bad_name(body.key, "a key")
            if body.level == LINEARIZABLE:
                return reason or _bad_linearizable(body, place)
            reason = reason or _bad_level(body.level, [place.bucket(body.key).n])
            return reason or _bad_in_bucket(body, place) or _bad_change(body)
        case Scan(prefix, after, level=level):
            counts = scan.configured_counts(place, prefix, body.without)
            reason = _bad_name(prefix, "a prefix") or _bad_name(after, "after") or _bad_revisions(body)
            return reason or _bad_level(level, counts)
        case Watch(prefix, exact):
            return "a key has at least 1 byte" if exact and not prefix else _bad_name(prefix, "a prefix")
        case MultiGet(names, level):
            reasons = (_bad_name(key, "a key") or _bad_level(level, [place.bucket(key).n]) for key in names)
            return next((reason for reason in reasons if reason is not None), None)
        case Inspect(key):
            return _bad_name(key, "a key")
        case Transact(accesses):
            return _bad_transaction(accesses, place)
    return f"{type(body).__name__} is not for a coordinator"


def _bad_name(name: str, subject: str) -> str | None:
    if len(name) * 4 > KEY_BYTES_MAX and len(name.encode(errors="replace")) > KEY_BYTES_MAX:
        return f"{subject} has at most {KEY_BYTES_MAX} bytes"
    return "keys that begin with a zero byte are the store's own" if name.startswith(RESERVED) else None


def _bad_revisions(body: Get | Scan) -> str | None:
    if body.revisions and body.level != LINEARIZABLE:
        return f"revisions are for level linearizable, not {body.level}"
    if body.revisions and type(body) is Get and body.stale_ms:
        return "a stale read has no revision"
    return None


def _bad_transaction(accesses: tuple[Access, ...], place: Placement) -> str | None:
    names = {access.key for access in accesses}
    if sum([len(name.encode(errors="replace")) for name in names]) > TRANSACTION_KEYS_BYTES_MAX:
        return f"the keys of a transaction have at most {TRANSACTION_KEYS_BYTES_MAX} bytes together"
    for access in accesses:
        if access.verb in ("event", "version") and place.bucket(access.key).conflict != "stream":
            return _wrong_bucket(Transact, access.key, place)
        if reason := bad_value(access):
            return reason
        overwrites = access.verb in ("append", "incr", "ttl") or (
            access.verb == "write" and access.value is not None
        )
        if overwrites and _in_stream_bucket(access.key, place):
            return _only_events(access.key)
    return next((reason for name in names if (reason := _bad_name(name, "a key"))), None)


def _in_stream_bucket(key: str, place: Placement) -> bool:
    return bool(place.buckets) and place.bucket(key).conflict == "stream"


def _is_stream(key: str, place: Placement) -> bool:
    """Whether `key` is a stream's own key, and not that of a chunk."""
    return _in_stream_bucket(key, place) and not key.partition("/")[2].startswith(RESERVED)


def _only_events(key: str) -> str:
    return f"{key!r:.100} is a stream, to which 'kv append' adds events"


def _bad_level(spec: str, replica_counts: Iterable[int]) -> str | None:
    try:
        for n in replica_counts:
            parse_level(spec, n)
    except LevelError as error:
        return str(error)
    return None


def _bad_linearizable(body: KeyBody, place: Placement) -> str | None:
    kind = type(body)
    if kind is Increment and place.bucket(body.key).conflict == "lww":
        return None
    if kind not in (Get, Put, Cas, Delete):
        if place.bucket(body.key).conflict not in _HELD_IN[kind]:
            return _wrong_bucket(kind, body.key, place)
        return f"{_NAMES[kind]} is not for level linearizable in this bucket; use level quorum"
    if kind in (Put, Cas) and _in_stream_bucket(body.key, place):
        restores = (
            isinstance(body, Cas) and body.expect is None and are_events(body.value)
        )  # as 'kv load' does
        if not restores:
            return _only_events(body.key)
    if getattr(body, "context", b""):
        return "a context is for buckets with siblings, not for level linearizable"
    return _bad_revisions(body) if isinstance(body, Get) else None


def _wrong_bucket(kind: type[Body], key: str, place: Placement) -> str:
    """Names the command that creates a bucket for such a request."""
    bucket, kinds = place.bucket(key), _HELD_IN[kind]
    name, slash, _ = key.partition("/")
    if not slash or bucket is not place.default or not re.fullmatch(r"\w[\w.-]{0,63}", name, re.ASCII):
        name = "NAME"
    return (
        f"{_NAMES[kind]} is for buckets of kind {' or '.join(kinds)}, and bucket "
        f"{bucket.name!r} is of kind {bucket.conflict}; 'kv bucket {name} --conflict {kinds[0]}' "
        f"creates one for the keys {name}/..."
    )


def _bad_in_bucket(body: KeyBody, place: Placement) -> str | None:
    conflict = place.bucket(body.key).conflict
    if conflict == "stream":
        return f"{body.key!r:.100} is a stream; streams need level linearizable, not {body.level}"
    if conflict not in _HELD_IN[type(body)]:
        return _wrong_bucket(type(body), body.key, place)
    if isinstance(body, Cas):
        return f"cas needs level linearizable, not {body.level}"
    if isinstance(body, Get) and body.revisions:
        return _bad_revisions(body)
    if isinstance(body, Get) and body.stale_ms:
        return f"stale_ms is for level linearizable, not {body.level}"
    if isinstance(body, Put) and body.ttl_ms and conflict != "lww":
        return f"ttl_ms is for last-write-wins buckets, not for kind {conflict}"
    if isinstance(body, Put | Delete) and body.context:
        if conflict != "siblings":
            return f"a context is for buckets with siblings, not for kind {conflict}"
        try:
            read_context(body.context)
        except ContextError as error:
            return str(error)
    return None


def _bad_change(body: KeyBody) -> str | None:
    match body:
        case ChangeElements(add=(), remove=()):
            return f"{_NAMES[type(body)]} names at least one"
        case ChangeFields(fields=changed) if not changed:
            return f"{_NAMES[type(body)]} names at least one"
        case ChangeFields(fields=changed):
            if any(not field or len(field.encode(errors="replace")) > KEY_BYTES_MAX for field in changed):
                return f"a field's name has 1 to {KEY_BYTES_MAX} bytes"
    return None
