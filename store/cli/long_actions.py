"""Waits for an operator's action for as long as it advances, which the status of the nodes shows."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import closing, suppress
from typing import Any, Final, NamedTuple

import trio

from stormcellar.store.cli.progress import Progress
from stormcellar.store.cli.reports import blocked_moves, size_text
from stormcellar.store.client.errors import NotServed, StoreError
from stormcellar.store.client.loops import in_background
from stormcellar.store.client.operations import Operations
from stormcellar.store.client.pool import Cluster
from stormcellar.store.net.address import parse_address

POLL_S: Final = 2.0
STATUS_S: Final = 2.0

NodeStatus = Mapping[str, Any]


class Advance(NamedTuple):
    """`share` and `detail` are for `Progress`. The action advances if one of the `counters` reaches a new
    high, so work that only starts over does not count. `obstacle` says what may hold the action up."""

    share: float | None
    detail: str
    counters: dict[str, float]
    obstacle: str = ""


async def while_advancing(
    activity: str,
    attempt: Callable[[], Awaitable[str]],
    look: Callable[[], Awaitable[Advance]],
    timeout_s: float,
) -> str:
    """Returns the result of `attempt`. Repeats one that has used up `timeout_s` if it has advanced."""
    highest: dict[str, float] = {}
    advanced = trio.Event()
    obstacle = ""

    async def watch() -> None:
        nonlocal obstacle
        while True:
            await trio.sleep(min(POLL_S, timeout_s / 4))
            with suppress(StoreError):
                advance = await look()
                obstacle = advance.obstacle
                progress.report(advance.share, advance.detail)
                for name, count in advance.counters.items():
                    if count > highest.setdefault(name, count):
                        highest[name] = count
                        advanced.set()

    with closing(Progress(activity)) as progress:
        async with in_background(watch):
            while True:
                began, advanced = trio.current_time(), trio.Event()
                try:
                    return await attempt()
                except StoreError as error:
                    is_late = trio.current_time() - began >= timeout_s / 2
                    is_refused = isinstance(error, NotServed) and error.code not in ("timeout", "unavailable")
                    if is_refused or not (is_late and advanced.is_set()):
                        if obstacle and not is_refused:
                            error.args = (f"{error}; {obstacle}",)
                        raise


async def owners_statuses(store: Cluster) -> list[NodeStatus]:
    """The status of each present or next owner that responds."""
    statuses: list[NodeStatus] = []

    async def ask(address: str) -> None:
        with suppress(StoreError):
            statuses.append(await store.at(parse_address(address)).status(STATUS_S))

    addresses = (await store.locate(STATUS_S)).addresses
    async with trio.open_nursery() as nursery:
        for address in addresses.values():
            nursery.start_soon(ask, address)
    return statuses


async def transfer_advance(store: Cluster) -> Advance:
    """Nodes of earlier releases only count their records."""
    counters: dict[str, float] = {}
    transfers = []
    statuses = await owners_statuses(store)
    for status in statuses:
        counters |= _node_counters(status)
        if transfer := status.get("transfer"):
            transfers.append(transfer)
            name = f"{status['node']} in boot {status['boot']} and epoch {status['epoch']}"
            counters[f"records of {name}"] = transfer["records_pulled"]
            counters[f"share of {name}"] = _share([transfer]) or 0
    if not transfers:
        return Advance(None, "no node reports a transfer", counters, _obstacles(statuses))
    detail = f"{sum([transfer['records_pulled'] for transfer in transfers]):,} records"
    if all("bytes_pulled" in transfer for transfer in transfers):
        detail += f", {size_text(sum([transfer['bytes_pulled'] for transfer in transfers]))}"
    if waiting := _without_room(statuses):
        detail += f", waiting for room on {waiting}"
    return Advance(_share(transfers), detail, counters, _obstacles(statuses))


def _obstacles(statuses: list[NodeStatus]) -> str:
    """Says what may hold a move up."""
    absences = blocked_moves(statuses) or [_silence(statuses)]
    return "; ".join(filter(None, [_lack_of_room(statuses), *absences]))


def _silence(statuses: list[NodeStatus]) -> str:
    """Names the present or next owners that have not responded, if there are any."""
    owners = {name for status in statuses for name in status.get("nodes", ())}
    silent = sorted(owners - {status["node"] for status in statuses})
    return f"there is no response from {', '.join(silent)}, which can hold up a move" if silent else ""


def _without_room(statuses: Iterable[NodeStatus]) -> str:
    """The names of the nodes that cannot store the keys that they gain."""
    return _names([status for status in statuses if status.get("transfer", {}).get("lacks_room")])


def _lack_of_room(statuses: list[NodeStatus]) -> str:
    """Says how full disks hold a move up, if there are any."""
    if waiting := _without_room(statuses):
        remedy = "delete data, enlarge the disk, or first let a further node join"
        return f"there is no room on {waiting} for the keys that move there: {remedy}"
    if full := _names([status for status in statuses if status.get("disk_full")]):
        return f"the disk is full on {full}, which can hold up a move"
    return ""


def _names(statuses: Iterable[NodeStatus]) -> str:
    return ", ".join(sorted([status["node"] for status in statuses]))


async def repair_advance(node: Operations) -> Advance:
    status = await node.status(STATUS_S)
    repair, counters = status["repair"], _node_counters(status)
    counters["repaired"] = repair["keys_mended_here"] + repair["keys_mended_there"]
    counters["share"] = _share([repair]) or 0
    detail = "reading its keys" if _is_counting(status) else "comparing"
    return Advance(_share([repair]), detail, counters)


def _node_counters(status: NodeStatus) -> dict[str, float]:
    """Both a transfer and a repair may first have to wait until a restarted node has read its keys."""
    counters = {"epoch": status.get("epoch", 0)}
    if _is_counting(status):
        counters[f"keys of {status['node']}"] = status["data"]["keys"]
    return counters


def _is_counting(status: NodeStatus) -> bool:
    return "data" in status and not status["data"]["counted"]


def _share(works: Iterable[Mapping[str, Any]]) -> float | None:
    """The share of the node that is furthest behind, among those that know theirs."""
    known = [work["progress"] for work in works if work.get("progress", {}).get("total")]
    return min([progress["done"] / progress["total"] for progress in known], default=None)
