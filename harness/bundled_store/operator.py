"""Changes the members of the bundled store, by the same requests that an operator makes with `kv`.

A change is requested from one owner after the other until one accepts it, within a deadline. Its completion
shows in the layout that nodes report. Starting, ending and emptying a node is up to the cluster.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from stormcellar.harness.cluster.membership import CHANGE_LIMIT_S, StoreMembership
from stormcellar.harness.core.interfaces.cluster import (
    ClusterError,
    Evidence,
    Lost,
    NotSent,
    Session,
    check_nodes,
    listed,
)
from stormcellar.store.core.messages import (
    Admin,
    Body,
    Failed,
    Layout,
    Locate,
    Located,
    Report,
    Response,
    Status,
)

OWNER_LIMIT_S: Final = 1.0
"""The time to wait for one owner before the next is asked, as the first may be partitioned."""
SERVE_LIMIT_S: Final = 10.0
ASK_S: Final = 1.0
PAUSE_S: Final = 0.2
ROLES: Final = ("layout-leader", "voter", "owner", "spare")
"""The roles of a node in a layout: a voter on the next layout (`voter`), the first running voter, which
completes changes first (`layout-leader`), a node with keys (`owner`), or one without (`spare`)."""
CALM_S: Final = 0.5
"""The time without a change after which the members count as restored. A resumed node may still handle an old
request, and a spare may have been admitted just before it was ended."""


Connect = Callable[[str], Awaitable[Session]]


async def ask(connect: Connect, node: str, body: Body, timeout_s: float) -> Response | None:
    """The response of `node`, or None."""
    try:
        session = await connect(node)
        response: Response = await session.request(body, max(0.05, timeout_s))
    except (NotSent, Lost):
        return None
    await session.close()
    return response


async def newest_layout(connect: Connect, nodes: Sequence[str]) -> Layout | None:
    """The newest layout that any of `nodes` reports."""
    newest = None
    for node in nodes:
        response = await ask(connect, node, Locate(), ASK_S)
        if isinstance(response, Located) and (newest is None or response.layout.epoch > newest.epoch):
            newest = response.layout
    return newest


async def roles_of(
    connect: Connect, running: Sequence[str], all_nodes: Sequence[str]
) -> dict[str, tuple[str, ...]]:
    """The nodes by role, in the newest layout that a running node reports. Raises `ClusterError` without
    one."""
    layout = await newest_layout(connect, running)
    if layout is None:
        raise ClusterError("no node reports a layout, so the roles are not known")
    owners = tuple([member.name for member in layout.owners])
    return {
        "layout-leader": tuple([name for name in layout.voters if name in running][:1]),
        "voter": layout.voters,
        "owner": owners,
        "spare": tuple([name for name in all_nodes if name not in owners]),
    }


class Operator:
    """Carries out the methods of `Membership` on a cluster."""

    def __init__(self, cluster: StoreMembership) -> None:
        self._cluster = cluster

    async def until_all_serve(self) -> list[str]:
        """Waits until all nodes serve as replicas; returns those that do not when no further one has begun to
        for `SERVE_LIMIT_S`."""
        end = self._cluster.now_s() + SERVE_LIMIT_S
        waiting = list(self._cluster.nodes)
        while True:
            for node in list(waiting):
                response = await ask(self._cluster.connect, node, Status(), ASK_S)
                if isinstance(response, Report) and response.status.get("serves", True):
                    waiting.remove(node)
                    end = self._cluster.now_s() + SERVE_LIMIT_S
            if not waiting or self._cluster.now_s() >= end:
                return waiting
            await self._cluster.sleep(PAUSE_S / 10)

    async def join(self, node: str, limit_s: float) -> Evidence:
        self._check_names(node)
        await self._cluster.begin(node, afresh=not self._cluster.running(node))
        arguments = {"node": node, **await self._instance(node)}
        return await self._until("join", arguments, lambda owners: node in owners, limit_s)

    async def leave(self, node: str, limit_s: float) -> Evidence:
        self._check_names(node)
        return await self._until("leave", {"node": node}, lambda owners: node not in owners, limit_s)

    async def replace(self, node: str, by: str, limit_s: float) -> Evidence:
        self._check_names(node, by)
        if (missing := await self._missing()) is not None:
            return missing
        await self._cluster.end(node)
        await self._cluster.begin(by, afresh=not self._cluster.running(by))
        arguments = {"node": node, "by": by, **await self._instance(by)}
        return await self._until(
            "replace", arguments, lambda owners: by in owners and node not in owners, limit_s
        )

    async def wipe(self, node: str) -> Evidence:
        self._check_names(node)
        if (missing := await self._missing()) is not None:
            return missing
        before = await self._instance(node)
        await self._cluster.begin(node, afresh=True)
        after = await self._instance(node)
        took_effect = bool(after) and after != before
        return Evidence(
            took_effect,
            f"{node} has nothing on its disk, and {'another' if took_effect else 'the same'} birth",
        )

    async def rebuild_older_copy(self) -> None:
        """Empties a node that refuses to serve because a fault has put older files back, as its status asks
        the operator to do. Without such a fault, the refusal is a bug, which must stay visible.

        If several nodes refuse, they keep their data, because a rebuild needs the other replicas."""
        older = []
        for node in filter(self._cluster.was_damaged, self._cluster.nodes):
            if (await self._node_status(node)).get("standing") == "rolled-back":
                older.append(node)
        if len(older) == 1:
            await self._cluster.begin(older[0], afresh=True)

    async def restore(self, limit_s: float) -> Evidence:
        """Raises `ClusterError` if that takes too long. A spare's join is only cancelled if a node is away,
        because a join that can never finish would otherwise go unnoticed."""
        end = self._cluster.now_s() + limit_s
        all_nodes = (*self._cluster.nodes, *self._cluster.spares)
        changes = 0
        stable = cancels = False
        while True:
            owners = await self._owners()
            joins = [node for node in self._cluster.nodes if node not in owners]
            leaves = [spare for spare in self._cluster.spares if spare in owners]
            outside = [
                node for node in self._cluster.nodes if node in owners and not await self._serves(node)
            ]
            if owners and not (joins or leaves or outside):
                if stable:
                    break
                stable = True
                for spare in self._cluster.spares:
                    await self._cluster.end(spare)  # it may be joining on its own
                await self._cluster.sleep(CALM_S)
                continue
            stable = False
            if self._cluster.now_s() >= end:
                idle = [node for node in self._cluster.nodes if not await self._serves(node)]
                raise ClusterError(
                    f"members are not restored within {limit_s:g} s: owners are "
                    f"{', '.join(owners) or 'not settled'}; not serving: {listed(idle)}"
                )
            await self.rebuild_older_copy()
            cancels = cancels or (not owners and await self._is_any_away(all_nodes))
            for node in outside if owners else all_nodes:
                await self._cluster.begin(node, afresh=False)  # a change may need its data
            if not owners:
                if cancels:
                    for spare in self._cluster.spares:
                        await self.leave(spare, PAUSE_S)
                await self._cluster.sleep(PAUSE_S)
                continue
            change = Evidence(False, "")
            left_s = min(CHANGE_LIMIT_S, end - self._cluster.now_s())
            if joins:
                change = await self.join(joins[0], left_s)
            elif leaves and not outside:
                change = await self.leave(leaves[0], left_s)
            changes += change.took_effect
            await self._cluster.sleep(0 if change.took_effect else PAUSE_S)
        return Evidence(changes > 0, f"{changes} changes; owners are {', '.join(owners)}")

    async def _is_any_away(self, nodes: Sequence[str]) -> bool:
        """A running node that does not respond is not away, because a change may have overloaded it."""
        for node in nodes:
            if not self._cluster.running(node) or (await self._node_status(node)).get("serves") is False:
                return True
        return False

    def _check_names(self, *names: str) -> None:
        """Raises `ClusterError` for an unknown node."""
        check_nodes(names, (*self._cluster.nodes, *self._cluster.spares))

    async def _missing(self) -> Evidence | None:
        """The reason to skip a change that loses a copy: another one is missing already."""
        owners = await self._owners()
        absent = [node for node in self._cluster.nodes if node not in owners or not await self._serves(node)]
        if not owners:
            return Evidence(False, "left alone, as no layout is settled", begun=False)
        if absent:
            return Evidence(False, f"left alone, as these are missing: {', '.join(absent)}", begun=False)
        return None

    async def _until(
        self, action: str, arguments: dict[str, str], done: Callable[[Sequence[str]], bool], limit_s: float
    ) -> Evidence:
        """Requests the change until an owner completes or rejects it; it takes effect if the layout shows
        it, even as still under way, because much data take longer to move than the nemesis can wait."""
        end = self._cluster.now_s() + limit_s
        reason = "no node has answered"
        while self._cluster.now_s() < end:
            for node in self._running_nodes():
                limit_s_each = min(OWNER_LIMIT_S, end - self._cluster.now_s())
                response = await ask(self._cluster.connect, node, Admin(action, arguments), limit_s_each)
                if isinstance(response, Failed):
                    reason = f"{node}: {response.code}: {response.text}"
                    if response.code == "bad-request":
                        return Evidence(False, reason)
                elif response is not None:
                    owners = await self._owners()
                    detail = f"{node} says it is done; owners are {', '.join(owners)}"
                    return Evidence(bool(owners) and done(owners), detail)
            await self._cluster.sleep(PAUSE_S)
        layout = await newest_layout(self._cluster.connect, self._running_nodes())
        next_owners = [member.name for member in layout.next or ()] if layout else []
        if next_owners and done(next_owners) and not await self._is_any_away(next_owners):
            return Evidence(True, f"{action} {arguments['node']}: it has begun, and is still under way")
        owners = await self._owners()
        detail = f"{action} {arguments['node']}: {reason}; owners are {', '.join(owners) or 'not settled'}"
        return Evidence(bool(owners) and done(owners), detail)

    async def _owners(self) -> tuple[str, ...]:
        """The owners in the newest settled layout; empty if a change is in progress."""
        layout = await newest_layout(self._cluster.connect, self._running_nodes())
        if layout is None or layout.next is not None:
            return ()
        return tuple(member.name for member in layout.owners)

    async def _serves(self, node: str) -> bool:
        return (await self._node_status(node)).get("serves") is True

    async def _instance(self, node: str) -> dict[str, str]:
        birth = (await self._node_status(node)).get("birth")
        return {} if birth is None else {"birth": str(birth), "address": self._cluster.address(node)}

    async def _node_status(self, node: str) -> dict[str, object]:
        if not self._cluster.running(node):
            return {}
        response = await ask(self._cluster.connect, node, Status(), ASK_S)
        return response.status if isinstance(response, Report) else {}

    def _running_nodes(self) -> list[str]:
        return [node for node in self._cluster.nodes if self._cluster.running(node)]
