"""Operators' requests about ownership: compares the layout with the request, lets the layout leader make the
next step (changes.py), and repeats that until the layout is as requested."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, cast, get_args

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.component import Component, NodeContext, RequestContext, no_layout
from stormcellar.store.core.gossip.copies import copied
from stormcellar.store.core.messages import (
    NAME_CHARS_MAX,
    REPLICATION_MAX,
    RESERVED,
    Admin,
    Bucket,
    Conflict,
    Done,
    Failed,
    Layout,
    Member,
    MembershipUpdate,
    OwnershipRefused,
    Ping,
    Response,
    Scan,
    Scanned,
    WantLayout,
    WantOwnership,
)
from stormcellar.store.core.options import MS
from stormcellar.store.core.ownership.changes import (
    Join,
    LayoutRequest,
    Leave,
    Loaded,
    Propose,
    Reached,
    Rejected,
    Replace,
    Step,
    Wait,
    called_off,
    described,
    step,
)
from stormcellar.store.core.ownership.layout import Placement
from stormcellar.store.core.ownership.leader import LayoutLeader
from stormcellar.store.core.ownership.registration import Registration
from stormcellar.store.core.procedure import Procedure, Sleep

POLL_NANOS: Final = 20 * MS
"""How often a request checks the layout."""
ASK_EVERY: Final = 10
"""How many of these polls pass between questions to a voter."""
LEAVER_POLLS: Final = 100
"""How many polls wait for the instance id of a node that leaves, if no layout has named it."""
CONFLICTS: Final = get_args(Conflict)
INSTANCE_ID_MAX: Final = 1 << 62
SCAN_LEVELS: Final = ("linearizable", "quorum")
"""A scan at each of these finds all keys."""

NEWCOMER_POLLS: Final = 500
"""How many polls wait for a newcomer to answer a ping."""

ScanKeys = Callable[[RequestContext, Scan], Procedure[Response]]
Refusal = Callable[[str, int], str | None]
"""Returns why the node with this name and instance id is a stranger, if it is known to be one."""


class BadRequest(ValueError):
    """One sentence that names the argument and the allowed values."""


class LayoutRequests(Component):
    """`past` returns the nodes that are known from earlier layouts."""

    def __init__(
        self,
        node: NodeContext,
        leader: LayoutLeader,
        registration: Registration,
        past: Callable[[], frozenset[str]],
    ) -> None:
        self.handlers = {WantOwnership: self._want_ownership}
        self._node = node
        self._leader = leader
        self._registration = registration
        self._past = past
        self.lacks_room: Callable[[], bool] = lambda: False
        """Whether the present move waits for room on this node's disk."""

    def admin(
        self, c: RequestContext, body: Admin, scan: ScanKeys, refusal_of: Refusal
    ) -> Procedure[Response]:
        """Answers when the layout is stable and as requested, when that is impossible, or at the deadline."""
        try:
            request = parse(body)
        except BadRequest as error:
            return Failed(c.request_id, "bad-request", str(error))
        match request:
            case Join(newcomer, instance_id) | Replace(_, newcomer, instance_id):
                running, address = self._node.member(newcomer), body.arguments.get("address", "")
                # The operator's program has asked the node at `address` for its instance id.
                is_there = running is not None and address == running.address
                if running and not is_there and running.instance_id not in (0, instance_id):
                    return Failed(c.request_id, "bad-request", copied(running))
                if isinstance(request, Join):
                    request = request._replace(replaces=is_there)
                refusal = self._refuse_if_impossible(c, request)
                if refusal is None:
                    refusal = yield from self._greet(c, Member(newcomer, instance_id), address, refusal_of)
                if refusal is not None:
                    return refusal
                if address:
                    self._node.meet(newcomer, address)
            case Bucket():
                refusal = yield from _refuse_unless_empty(c, request, scan)
                if refusal is not None:
                    return refusal
        return (yield from self._pursue(c, request))

    def _refuse_if_impossible(self, c: RequestContext, request: LayoutRequest) -> Failed | None:
        if not self._node.epoch:
            return no_layout(c.request_id)
        match self._next_step(self._node.placement, request):
            case Rejected(text, again=False):
                return Failed(c.request_id, "bad-request", text)
        return None

    def _greet(
        self, c: RequestContext, newcomer: Member, address: str, refusal_of: Refusal
    ) -> Procedure[Failed | None]:
        """No layout may name a stranger, so the newcomer must respond to a ping first. The response also says
        what its release supports: see gossip/features.py."""
        node, name, instance_id = self._node, newcomer.name, newcomer.instance_id
        me = MembershipUpdate(node.name, "alive", 0, node.options.address, node.instance_id, node.name)
        for polls in range(NEWCOMER_POLLS):
            if self._is_owner(newcomer) or node.features.has_answered(name, instance_id):
                return None
            if reason := refusal_of(name, instance_id):
                return Failed(c.request_id, "bad-request", reason)
            if c.late():
                break
            if polls % ASK_EVERY == 0:
                ping = Ping(0, node.epoch, (me,))
                if address and name != node.name:
                    node.send_to(address, ping)
                else:
                    node.send(name, ping)
            yield Sleep(POLL_NANOS)
        text = f"{name} does not respond to {node.name}; its log or 'kv status' may say why"
        return Failed(c.request_id, "unavailable", text)

    def _is_owner(self, member: Member) -> bool:
        """Whether a layout names this instance already, so that a request may only repeat an earlier one."""
        node = self._node
        if node.epoch == 1 and member.name == node.name:
            return member.instance_id == node.instance_id
        if node.epoch == 1:
            return self._registration.has_registered(member.name, member.instance_id)
        return member.instance_id in node.placement.instance_ids(member.name)

    def _pursue(self, c: RequestContext, request: LayoutRequest) -> Procedure[Response]:
        polls = proposed = moves_since = 0
        while not c.late():
            place = self._node.placement
            if not place.epoch:
                return no_layout(c.request_id)
            match self._next_step(place, request):
                case Reached(detail):
                    return Done(c.request_id, f"{detail}; the layout's epoch is {place.epoch}")
                case Rejected(text, again):
                    return Failed(c.request_id, "unavailable" if again else "bad-request", text)
                case Wait(ours):
                    moves_since = place.epoch if ours else 0
                case Propose(following):
                    if moves_since and not place.joint:
                        text = "it had begun, and another request cancelled it"
                        return Failed(c.request_id, "contended", text)
                    if self._are_known(following, polls):
                        proposed = following.epoch
                        self._leader.propose(following)
            if polls % ASK_EVERY == 0:
                self._ask(place)
            polls += 1
            yield Sleep(POLL_NANOS)
        if proposed or moves_since:
            text = "it has begun, and may go on; repeat the request to wait for its end"
            return Failed(c.request_id, "timeout", text)
        if self._node.placement.joint:
            text = f"it has to wait for another change: {described(self._node.placement.layout)}"
            return Failed(c.request_id, "unavailable", text)
        return Failed(c.request_id, "unavailable", "cannot reach a majority of the layout voters")

    def _next_step(self, place: Placement, request: LayoutRequest) -> Step:
        """The next step from the present layout, with the instance ids of the first one's owners."""
        layout = place.layout
        if place.epoch == 1:
            names = [member.name for member in layout.owners]
            owners = [Member(name, self._registration.instance_id(place, name)) for name in names]
            layout = replace(layout, owners=tuple(owners))
        return step(layout, request, self._node.alive, self._past(), self._leader.pulling)

    def _are_known(self, following: Layout, polls: int) -> bool:
        """Whether the instance ids of all coming owners are known. That of a node that leaves is awaited for
        a while: if the layout does not name it, the node stops serving at once."""
        stays = following.next or following.owners
        if any(not member.instance_id for member in stays):
            return False
        return polls >= LEAVER_POLLS or all(member.instance_id for member in following.owners)

    def _ask(self, place: Placement) -> None:
        """Ask for a newer layout, and for the instance ids that the second layout needs."""
        if place.epoch == 1:
            self._registration.request_instance_ids()
        others = [name for name in place.layout.voters if name != self._node.name]
        if others:
            self._node.send(self._node.rng.choice(others), WantLayout(place.epoch))

    def _want_ownership(self, peer: str, message: WantOwnership) -> None:
        """Make one step for each such message, and only if the peer has the same layout. So a message that is
        late, or of a lost instance, cannot undo a later change."""
        place = self._node.placement
        if not place.epoch or place.epoch != message.epoch:
            return
        if place.epoch == 1:
            self._registration.request_instance_ids()
        self._node.send(peer, Ping(0, place.epoch, ()))  # the answer names the instance that is there
        self._node.after(POLL_NANOS, lambda: self._renew(place, peer, message))

    def _renew(self, place: Placement, peer: str, message: WantOwnership) -> None:
        if place is not self._node.placement:
            return
        running = self._node.member(peer)
        if running is not None and running.instance_id not in (0, message.instance_id):
            self._node.send_to(message.address, OwnershipRefused(copied(running)))
            return
        if message.address:
            self._node.meet(peer, message.address)
        match self._next_step(place, Join(peer, message.instance_id, replaces=True)):
            case Propose(following) if self._are_known(following, LEAVER_POLLS):
                if self._node.features.has_answered(peer, message.instance_id):  # otherwise it asks again
                    self._leader.propose(following)
            case Rejected(text, again=False):
                self._node.send(peer, OwnershipRefused(text))
            case Rejected() if self.lacks_room() and peer not in place.names:
                if self._node.features.has_answered(peer, message.instance_id):
                    self._give_way(place, Join(peer, message.instance_id))

    def _give_way(self, place: Placement, join: Join) -> None:
        """Cancels a move for which this node has no room, and begins a `join` instead. It must begin at once,
        because a node that is being rebuilt asks for its move again."""
        sometimes("a move without room gave way to a join")
        self._leader.propose(called_off(place.layout, self._node.alive), then=partial(self._begin, join))

    def _begin(self, join: Join) -> None:
        match self._next_step(self._node.placement, join):
            case Propose(following) if self._are_known(following, LEAVER_POLLS):
                self._leader.propose(following)


def _refuse_unless_empty(c: RequestContext, bucket: Bucket, scan: ScanKeys) -> Procedure[Failed | None]:
    """Existing keys would be of another kind than the bucket, unless that is lww. A client may still write
    such a key until the bucket is there: see "Changed buckets" in store/core/data/record.py."""
    place = c.node.placement
    if place.epoch and bucket.conflict != "lww" and not place.has_bucket(bucket.name):
        for level in SCAN_LEVELS:
            found = yield from scan(c, Scan(f"{bucket.name}/", "", 1, level))
            if isinstance(found, Failed):
                return found
            if isinstance(found, Scanned) and found.items:
                text = (
                    f"a new bucket of kind {bucket.conflict} must be empty, and there is the key "
                    f"{found.items[0][0]!r:.100} at level {level}; delete such keys, or choose another name"
                )
                return Failed(c.request_id, "bad-request", text)
    return None


def parse(body: Admin) -> LayoutRequest:
    """Raises `BadRequest`."""
    arguments = body.arguments
    match body.action:
        case "join":
            return Join(_name(arguments, "node"), _instance_id(arguments))
        case "leave":
            return Leave(_name(arguments, "node"))
        case "replace":
            return Replace(_name(arguments, "node"), _name(arguments, "by"), _instance_id(arguments))
        case "loaded":
            return Loaded()
        case "bucket":
            conflict = arguments.get("conflict", "")
            if conflict not in CONFLICTS:
                raise BadRequest(f"conflict {conflict!r:.100} is not one of: {', '.join(CONFLICTS)}")
            n = _number(arguments, "n", REPLICATION_MAX)
            return Bucket(_name(arguments, "bucket"), n, cast("Conflict", conflict))
    raise BadRequest(f"action {body.action!r} is not one of: join, leave, replace, bucket, loaded")


def _name(arguments: dict[str, str], argument: str) -> str:
    name = arguments.get(argument, "")
    if not 1 <= len(name) <= NAME_CHARS_MAX or "/" in name or RESERVED in name:
        allowed = f"a name of 1 to {NAME_CHARS_MAX} characters without '/' or a zero byte"
        raise BadRequest(f"{argument} needs {allowed}, not {name!r:.100}")
    return name


def _instance_id(arguments: dict[str, str]) -> int:
    return _number(arguments, "birth", INSTANCE_ID_MAX)


def _number(arguments: dict[str, str], argument: str, most: int) -> int:
    text = arguments.get(argument, "")
    if not (text.isascii() and text.isdigit() and len(text) < 20 and 1 <= int(text) <= most):
        raise BadRequest(f"{argument} must be a whole number from 1 to {most}, not {text!r:.100}")
    return int(text)
