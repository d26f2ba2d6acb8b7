"""From an operator's request to the next layout on the way there: pure functions, one step at a time.

    stable(e) -> joint(e + 1) -> stable(e + 2), with the new owners or, if called off, the old ones

Changes do not overlap: a request that finds another change in progress is rejected.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.messages import NODES_MAX, Bucket, Layout, Member
from stormcellar.store.core.messages.layout import BUCKETS_MAX
from stormcellar.store.core.ownership.layout import VOTERS_MAX, fewest_replicas, without_mark


class Join(NamedTuple):
    """`replaces`: another instance of `node` no longer runs, and is removed first."""

    node: str
    instance_id: int
    replaces: bool = False


class Leave(NamedTuple):
    node: str


class Replace(NamedTuple):
    node: str
    by: str
    instance_id: int


class Loaded(NamedTuple):
    """Ends the wait for `kv load`."""


LayoutRequest = Join | Leave | Replace | Bucket | Loaded


class Reached(NamedTuple):
    """The layout is stable and as requested."""

    detail: str


class Rejected(NamedTuple):
    """The request is impossible, and nothing was done; `again`: it may be possible later."""

    text: str
    again: bool = False


class Wait(NamedTuple):
    """Ownership moves: by this request if `ours`, or by another, after which this one continues."""

    ours: bool = True


class Propose(NamedTuple):
    layout: Layout


Step = Reached | Rejected | Wait | Propose

Alive = Callable[[str], bool]


def step(
    layout: Layout, request: LayoutRequest, alive: Alive, past: frozenset[str], pulling: tuple[str, ...]
) -> Step:
    """`past`: the nodes that are known from earlier layouts. `pulling`: those that must pull data by this
    one."""
    if isinstance(request, Loaded):
        return _loaded(layout, alive)
    if layout.next is not None:
        return _step_while_moving(layout, request, alive, past, pulling)
    match request:
        case Join():
            return _join(layout, request, alive)
        case Leave(node):
            return _leave(layout, node, alive, past)
        case Replace():
            return _replace(layout, request, alive)
    return _bucket(layout, request, alive)


def _join(layout: Layout, request: Join, alive: Alive) -> Step:
    node, instance_id, replaces = request
    held = _instance_ids(layout.owners).get(node)
    if held == instance_id:
        return Reached(f"{node} is an owner")
    if held is not None:
        text = f"{node} is an owner already, with another instance id; it must leave first"
        return _without(layout, node, alive) if replaces else Rejected(text)
    if len(layout.owners) >= NODES_MAX:
        return Rejected(f"there are {NODES_MAX} owners, which is the most")
    return Propose(joint(layout, (*layout.owners, Member(node, instance_id)), alive))


def _leave(layout: Layout, node: str, alive: Alive, past: frozenset[str]) -> Step:
    if node not in _instance_ids(layout.owners):
        if node in past:
            return Reached(f"{node} is no longer an owner")
        return _not_a_member(layout, node)
    left = len(layout.owners) - 1
    if 0 < left < layout.replication:
        return Rejected(
            f"without {node} there are {left} owners for a replication of {layout.replication}; "
            "let another node join first, or replace it"
        )
    return _without(layout, node, alive)


def _not_a_member(layout: Layout, node: str) -> Rejected:
    members = ", ".join([member.name for member in layout.owners])
    return Rejected(f"{node} is not a member; the members are {members}")


def _without(layout: Layout, node: str, alive: Alive) -> Step:
    rest = tuple([member for member in layout.owners if member.name != node])
    if not rest:
        return Rejected(f"{node} is the only owner")
    return Propose(joint(layout, rest, alive))


def _replace(layout: Layout, request: Replace, alive: Alive) -> Step:
    node, by, instance_id = request
    owners = _instance_ids(layout.owners)
    if node == by:
        return Rejected(f"{node} cannot replace itself; let it leave, and join again")
    if node not in owners:
        if owners.get(by) == instance_id:
            return Reached(f"{by} is an owner, and {node} is not")
        return _not_a_member(layout, node)
    if owners.get(by) == instance_id:  # it has joined by itself in the meantime
        return _leave(layout, node, alive, frozenset())
    if by in owners:
        return Rejected(f"{by} is an owner already, with another instance id")
    rest = [member for member in layout.owners if member.name != node]
    return Propose(joint(layout, (*rest, Member(by, instance_id)), alive))


def _bucket(layout: Layout, bucket: Bucket, alive: Alive) -> Step:
    for held in layout.buckets:
        if held == bucket:
            return Reached(f"there is a bucket {bucket.name}")
        if held.name == bucket.name:
            return Rejected(
                f"there is a bucket {held.name} already, with {held.n} replicas and conflict {held.conflict}"
            )
    if bucket.n < (fewest := fewest_replicas(layout)):
        return Rejected(
            f"a bucket needs at least {fewest} replicas, not {bucket.n}, because one lost node would "
            "otherwise stop listings and dumps"
        )
    if len(layout.buckets) >= BUCKETS_MAX:
        return Rejected(f"there are {BUCKETS_MAX} buckets, which is the most")
    buckets = sorted([*layout.buckets, bucket], key=lambda bucket: bucket.name)
    return Propose(joint(layout, layout.owners, alive, tuple(buckets)))


def _loaded(layout: Layout, alive: Alive) -> Step:
    buckets = without_mark(layout.buckets)
    if buckets == layout.buckets:
        return Reached("the cluster serves its clients")
    if layout.next is not None:
        return Wait(ours=layout.next_buckets == buckets)
    return Propose(joint(layout, layout.owners, alive, buckets))


def _step_while_moving(
    layout: Layout, request: LayoutRequest, alive: Alive, past: frozenset[str], pulling: tuple[str, ...]
) -> Step:
    """Compare the request with the move in progress."""
    now, then = _instance_ids(layout.owners), _instance_ids(layout.next or ())
    other = Rejected(f"another change is under way: {described(layout)}", again=True)
    match request:
        case Join(node, instance_id, replaces):
            if then.get(node) == instance_id:
                return Wait()
            if replaces and node in now and node not in then:
                return Wait(ours=False)
            # An instance that is lost cannot pull the data that it gains, so that move would never end.
            is_stuck = replaces and node in then and node in pulling
            return Propose(called_off(layout, alive)) if is_stuck else other
        case Leave(node):
            if node not in then and node not in now and node in past:
                return Reached(f"{node} is no longer an owner")
            if node not in then:
                return Wait() if node in now else other
            calls_off = node not in now or (node in pulling and not alive(node))
            return Propose(called_off(layout, alive)) if calls_off else other
        case Replace(node, by, instance_id):
            return Wait(ours=node not in then) if then.get(by) == instance_id else other
    return Wait() if request in (layout.next_buckets or ()) else other


def joint(
    layout: Layout, following: tuple[Member, ...], alive: Alive, buckets: tuple[Bucket, ...] | None = None
) -> Layout:
    """The layout after `layout` in which ownership moves to `following`."""
    following = tuple(sorted(following, key=_name))
    voters = _voters(layout, layout.owners, following, alive)
    return replace(layout, epoch=layout.epoch + 1, voters=voters, next=following, next_buckets=buckets)


def completed(layout: Layout, alive: Alive) -> Layout:
    """The layout after the joint `layout` once all data have moved."""
    assert layout.next is not None
    buckets = layout.buckets if layout.next_buckets is None else layout.next_buckets
    return _stable(layout, layout.next, buckets, alive)


def called_off(layout: Layout, alive: Alive) -> Layout:
    """The layout after the joint `layout` with the old owners and buckets."""
    sometimes("a change of owners was cancelled")
    return _stable(layout, layout.owners, layout.buckets, alive)


def _stable(layout: Layout, owners: tuple[Member, ...], buckets: tuple[Bucket, ...], alive: Alive) -> Layout:
    return replace(
        layout,
        epoch=layout.epoch + 1,
        owners=owners,
        voters=_voters(layout, owners, owners, alive),
        next=None,
        buckets=buckets,
        next_buckets=None,
    )


def described(layout: Layout) -> str:
    """The move in progress, for a person; empty: none."""
    now, then = set(layout.owners), set(layout.owners if layout.next is None else layout.next)
    joining = [f"{member.name} joins" for member in sorted(then - now, key=_name)]
    leaving = [f"{member.name} leaves" for member in sorted(now - then, key=_name)]
    buckets = [
        f"bucket {bucket.name} comes" for bucket in layout.next_buckets or () if bucket not in layout.buckets
    ]
    is_opening = layout.next_buckets is not None and len(layout.next_buckets) < len(layout.buckets)
    opening = ["the wait for a load ends"] if is_opening else []
    return ", ".join([*leaving, *joining, *buckets, *opening])


def _voters(
    layout: Layout, owners: tuple[Member, ...], following: tuple[Member, ...], alive: Alive
) -> tuple[str, ...]:
    """The nodes that decide on the layout after: preferably alive, staying owners, and present voters. An odd
    number, as one more would not tolerate more failures."""
    old = {member.name for member in owners}
    new = {member.name for member in following}

    def preference(name: str) -> tuple[bool, bool, bool, bool, str]:
        return (not alive(name), name not in old & new, name not in old, name not in layout.voters, name)

    names = sorted(old | new, key=preference)
    size = min(len(names), VOTERS_MAX)
    return tuple(sorted(names[: size - 1 + size % 2]))


def _instance_ids(members: tuple[Member, ...]) -> dict[str, int]:
    return {member.name: member.instance_id for member in members}


def _name(member: Member) -> str:
    return member.name
