"""A coordinator's side of watches: waits until a replica reports a key, and then reads that key.

The client's cursor has a position in the change log of each replica that responds.

The logs are only hints, so nothing that is reported can be wrong. It remains to show that nothing is missed:

1. A change is chosen once a majority has accepted it. The cursor covers a majority too, or the watch is
   refused. So at least one log in the cursor gets the key.
2. The coordinator reads a reported key from a majority of replicas that are all *in the cursor*. The read may
   come too early and find the old value. But then the change can only be chosen once one of those replicas
   has accepted it, and that replica reports the key again. Any other majority would not do, because a replica
   outside the cursor could complete the change without a report.
3. That fails if a log is lost or its replica falls silent before it has reported. So whenever a log joins or
   leaves the cursor, or has a gap, or the layout changes, the client reads all keys again, after it has got
   the new cursor.
4. A log knows nothing from before its start, and the client's read of all keys may use any replicas. So a
   change that was under way at that moment can still be completed by a replica outside the cursor. While one
   is missing, the client therefore reads all keys again after 10 seconds, and then at intervals that double
   up to 10 minutes. Any read after the change was chosen finds it.

Data of the weaker levels never enter these logs. If a prefix covers both kinds of keys, its watch reports
only the linearizable ones.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.caspaxos import read_state
from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.data.scan import RESPONSE_BYTES_MAX, covers, multi_get
from stormcellar.store.core.messages import (
    Changed,
    Failed,
    Found,
    FoundMany,
    MultiGet,
    Natural,
    Response,
    Subscribe,
    Watch,
    Watched,
)
from stormcellar.store.core.options import MS
from stormcellar.store.core.other_cluster import refusal_of
from stormcellar.store.core.ownership.layout import Placement, union
from stormcellar.store.core.procedure import Await, Group, Procedure
from stormcellar.store.core.proposer import Quorums
from stormcellar.store.core.transactions import keys
from stormcellar.store.core.transactions.streams import ScanKeys
from stormcellar.store.core.watch.watchable import unwatchable
from stormcellar.store.core.windows import all_succeed

REPEAT_NANOS: Final = 150 * MS
SILENT_NANOS: Final = 600 * MS
"""A replica that has not responded for so long is left out of the cursor."""
AGAIN_MS: Final = 10_000
AGAIN_MS_MAX: Final = 600_000
"""The first and the longest interval at which all keys are read while a replica is missing."""
ITEM_BYTES: Final = 80
"""What a changed key needs in the response besides its name, if its value is left out."""

Positions = dict[str, tuple[Natural, Natural]]
"""For each replica, the session of its change log and the position in it."""


class Cursor(msgspec.Struct, frozen=True, array_like=True):
    """A client's `positions` under the layout of `epoch`. It has read all keys at `read_ms` of the cluster's
    time, and does so again after `again_ms` if a replica is missing then."""

    epoch: Natural = 0
    positions: Positions = {}
    read_ms: Natural = 0
    again_ms: Natural = 0
    cluster_id: Natural = 0


_decode_cursor: Final = msgspec.msgpack.Decoder(Cursor).decode


@dataclass(slots=True)
class Subscription:
    """The latest report of each replica for one request. `wake` resumes the request."""

    reports: dict[str, Changed] = field(default_factory=dict)
    wake: Callable[[None], None] = lambda _: None

    def wait(self, wake: Callable[[None], None]) -> None:
        self.wake = wake


class Watches(Component):
    def __init__(self, node: NodeContext) -> None:
        self.handlers = {Changed: self._changed}
        self._node = node
        self._open: dict[int, Subscription] = {}
        self._unanswered: dict[str, tuple[int, int]] = {}
        """The times of the first and the last `Subscribe` to each peer since its last response. They outlast
        a request, because the requests for a busy prefix are too short to tell that a replica is silent."""

    def watch(self, c: RequestContext, body: Watch, scan: ScanKeys) -> Procedure[Response]:
        place, number = self._node.placement, self._node.next_rid()
        cursor, now_ms = _cursor(body.cursor, place), max(self._node.clocks.wall() // MS, 0)
        identity = self._node.identity
        if refused := refusal_of(c.request_id, "the watch", cursor.cluster_id, identity, "begin a new one"):
            return refused
        cursor = replace(cursor, cluster_id=identity.cluster_id)
        peers = union(place.replicas(body.prefix)) if body.exact else place.names
        positions, again_ms = cursor.positions, AGAIN_MS
        if positions and positions.keys() < set(peers) and abs(now_ms - cursor.read_ms) >= cursor.again_ms:
            positions, again_ms = {}, min(max(2 * cursor.again_ms, AGAIN_MS), AGAIN_MS_MAX)
        self._open[number] = subscription = Subscription()
        try:
            restarts = yield from self._reported(c, body, place, peers, number, positions)
        finally:
            del self._open[number]
        if isinstance(restarts, Failed):
            return restarts
        reports = subscription.reports
        is_unused = not body.cursor and not any(report.has_registers for report in reports.values())
        if is_unused and (reason := (yield from unwatchable(c, body, scan))):
            return Failed(c.request_id, "bad-request", reason)
        reached = {peer: (report.session, report.position) for peer, report in reports.items()}
        changed = sorted({key for report in reports.values() for key in report.keys if key > body.after})
        if restarts or not (yield from _settle_among(c, place, changed, positions | reached)):
            sometimes("a watch had to read all keys")
            fresh = Cursor(place.epoch, reached, now_ms, again_ms, cursor.cluster_id)
            return Watched(c.request_id, _encode(fresh), True)
        room = RESPONSE_BYTES_MAX - sum([len(key.encode()) + ITEM_BYTES for key in changed])
        read = yield from multi_get(c, MultiGet(tuple(changed), "linearizable"), _read, room)
        assert isinstance(read, FoundMany)
        items = tuple(zip(changed, read.responses, strict=True))
        return Watched(c.request_id, _encode(replace(cursor, positions=positions | reached)), False, items)

    def _reported(
        self,
        c: RequestContext,
        body: Watch,
        place: Placement,
        peers: Sequence[str],
        number: int,
        positions: Positions,
    ) -> Procedure[bool | Failed]:
        """Waits for the reports of `peers`. Returns whether the client has to read all keys."""
        node, subscription = self._node, self._open[number]
        reports = subscription.reports
        until = min(node.now + body.wait_ms * MS, c.deadline - REPEAT_NANOS)
        subscribe = partial(self._subscribe, body, number, positions)
        pending, repeat_at = list(peers), node.now
        while not c.late():
            if pending and node.now >= repeat_at:
                subscribe(pending)
                repeat_at = node.now + REPEAT_NANOS
            yield Await(subscription.wait, max((repeat_at if pending else until) - node.now, 1))
            pending = [peer for peer in peers if peer not in reports and not self._is_silent(peer)]
            is_left_out = any(peer not in reports and peer not in pending for peer in positions)
            restarts = is_left_out or any(report.has_gap for report in reports.values())
            if not pending and not _has_majorities(place, body, reports):
                break
            if restarts and not pending:
                return True
            has_news = any(report.keys for report in reports.values())
            if not restarts and (has_news or (not pending and node.now >= until)):
                return False
        text = f"{len(reports)} of {len(peers)} replicas answered in time, which is no majority for each key"
        return Failed(c.request_id, "unavailable", text)

    def _subscribe(self, body: Watch, number: int, positions: Positions, peers: list[str]) -> None:
        now = self._node.now
        for peer in peers:
            first, last = self._unanswered.get(peer, (now, now))
            self._unanswered[peer] = first if now - last < SILENT_NANOS else now, now
            self._node.send(peer, Subscribe(number, body.prefix, body.exact, *positions.get(peer, (0, 0))))

    def _is_silent(self, peer: str) -> bool:
        first, _ = self._unanswered.get(peer, (self._node.now, 0))
        return self._node.now - first >= (SILENT_NANOS if self._node.alive(peer) else REPEAT_NANOS)

    def _changed(self, peer: str, report: Changed) -> None:
        self._unanswered.pop(peer, None)
        subscription = self._open.get(report.number)
        if subscription is None:
            return
        before = subscription.reports.get(peer)
        if before is None or report.has_gap or (not before.has_gap and report.position > before.position):
            subscription.reports[peer] = report
            subscription.wake(None)


def _settle_among(
    c: RequestContext, place: Placement, changed: Sequence[str], logs: Collection[str]
) -> Procedure[bool]:
    """Reads the `changed` keys from replicas whose `logs` the cursor has. One of those has to accept any
    later change, whereas others might complete a change without a report. False if a read fails."""

    def read(c: RequestContext, key: str) -> Procedure[bool]:
        lists = place.replicas(key)
        groups = [
            Group(tuple([peer for peer in peers if peer in logs]), len(peers) // 2 + 1) for peers in lists
        ]
        state = yield from read_state(c, key, lambda: Quorums(place.epoch, tuple(groups)))
        return not isinstance(state, Failed)

    unlogged = [key for key in changed if any(peer not in logs for peer in union(place.replicas(key)))]
    return (yield from all_succeed(c, unlogged, SILENT_NANOS, read))


def _read(c: RequestContext, key: str, level: str) -> Procedure[Found | Failed]:
    return keys.read(c, key, revisions=True)


def _has_majorities(place: Placement, body: Watch, nodes: Collection[str]) -> bool:
    if not body.exact:
        return covers(place, body.prefix, nodes)
    return all(
        2 * sum([peer in nodes for peer in peers]) > len(peers) for peers in place.replicas(body.prefix)
    )


def _cursor(encoded: bytes, place: Placement) -> Cursor:
    """A cursor that is damaged or from another layout has no positions, so that its client starts over."""
    try:
        cursor = _decode_cursor(encoded)
    except (msgspec.DecodeError, ValueError, RecursionError):
        return Cursor()
    known = {peer: at for peer, at in cursor.positions.items() if peer in place.names}
    return (
        replace(cursor, positions=known)
        if cursor.epoch == place.epoch
        else Cursor(cluster_id=cursor.cluster_id)
    )


def _encode(cursor: Cursor) -> bytes:
    return msgspec.msgpack.encode(cursor, order="sorted")
