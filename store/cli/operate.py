"""The commands that show and operate a cluster."""

from __future__ import annotations

from functools import partial
from typing import Any, Final, get_args

import trio
from msgspec import structs

from stormcellar.store.cli import reports
from stormcellar.store.cli.arguments import Subparsers, add_cluster_options, parsed, whole
from stormcellar.store.cli.commands import Parser, command
from stormcellar.store.cli.long_actions import repair_advance, transfer_advance, while_advancing
from stormcellar.store.cli.output import EXIT_FAILED
from stormcellar.store.cli.reports import NodeReport
from stormcellar.store.cli.session import Command, CommandSession
from stormcellar.store.client.errors import NotServed, StoreError
from stormcellar.store.client.pool import Cluster
from stormcellar.store.core.messages import REPLICATION_MAX, Conflict
from stormcellar.store.core.ownership.layout import Placement, first_layout, without_mark
from stormcellar.store.core.ownership.moves import balance, moved_share
from stormcellar.store.net.address import Address, parse_address, parse_name

ADMIN_TIMEOUT_S: Final = 600.0
RESOLVE: Final = """\
Restart the coordinator instead if you can: it knows its decision, and finishes the transaction by itself.

warning: If the coordinator had decided otherwise, it has reported that to its client. An abort then undoes a
transaction that was reported as done; a commit carries out one that was reported as failed, and that the
client may have repeated.
"""
FOUND: Final = """\
Start the first nodes with empty data directories, and run this once, for any one of them. Until then they
wait, because they cannot tell a new cluster from one that has lost its disks. 'kv cluster init' does this for
you.

Never put this command into a script that starts a node. The nodes refuse it if they see any sign of an
earlier cluster, but once all disks are lost there is none, and clients would get an empty store.
"""
LOOK_S: Final = 2.0
"""Timeout of a status request to one node of several."""


async def status(session: CommandSession) -> int:
    if session.args.all or len(session.nodes) > 1:
        return await _status_of_all(session)
    report = await session.store.status(session.args.timeout)
    return session.output.answer(report, reports.status_text(report), lambda views: views.status_view(report))


async def _status_of_all(session: CommandSession) -> int:
    """Asks all nodes at the same time."""
    nodes = await _all_nodes(session) if session.args.all else dict.fromkeys(session.nodes, "?")
    reports_by_node = {}

    async def look(address: Address) -> None:
        timeout_s = min(LOOK_S, session.args.timeout)
        reports_by_node[address] = await node_report(session.store, address, nodes[address], timeout_s)

    async with trio.open_nursery() as nursery:
        for address in nodes:
            nursery.start_soon(look, address)
    found = [reports_by_node[address] for address in nodes]
    documents = [
        {"address": str(report.address), **(report.status or {"error": report.error})} for report in found
    ]
    text = reports.rows_text(reports.HEADINGS, reports.cluster_rows(found))
    remarks = reports.lost_majority(found)
    has_failed = bool(remarks) or any(report.status is None for report in found)
    remarks += reports.blocked_moves([report.status for report in found if report.status is not None])
    if session.args.all:
        remarks += reports.outdated_addresses(found)
    lines = [*remarks, *reports.strangers(found), *reports.in_doubt(found)]
    text += "".join([f"# {line}\n" for line in lines])
    return session.output.answer(
        documents, text, lambda views: views.cluster_view(found, remarks), EXIT_FAILED if has_failed else 0
    )


async def node_report(store: Cluster, address: Address, name: str, timeout_s: float) -> NodeReport:
    try:
        return NodeReport(address, await store.at(address).status(timeout_s), "", name)
    except StoreError as error:
        return NodeReport(address, None, str(error), name)


async def _all_nodes(session: CommandSession) -> dict[Address, str]:
    """All nodes with a known address, and the nodes given by address, with their names."""
    found = await session.store.locate(session.args.timeout)
    known = {parse_address(found.addresses[name]): name for name in sorted(found.addresses)}
    return known | {address: "?" for address in session.nodes if address not in known}


# The ring --------------------------------------------------------------------------------------------


async def ring(session: CommandSession) -> int:
    found = await session.store.locate(session.args.timeout)
    place = Placement(found.layout)
    document = _ring_document(place, found.addresses)
    if session.args.key is not None:
        lists = place.replicas(session.args.key)
        document["key"] = {"key": session.args.key, "replicas": [list(names) for names in lists]}
    headings = ("node", "address", "share of copies", "share after the move")[: 4 if place.joint else 3]
    title = f"epoch {place.epoch}: {place.layout.replication} copies of each key"
    if place.joint:
        title += ", ownership moves"
    rows: list[tuple[str, ...]] = []
    for name, node in document["nodes"].items():
        row = (name, node["address"] or "-", f"{node['share']:.1%}", f"{node['next_share']:.1%}")
        rows.append(row[: len(headings)])
    notes = _ring_notes(document)
    text = reports.rows_text(headings, rows)
    text += "".join([f"# {note}\n" for note in notes])
    return session.output.answer(
        document, text, lambda views: views.rows_view(headings, rows, headings[2:], title, notes)
    )


def _ring_document(place: Placement, addresses: dict[str, str]) -> dict[str, Any]:
    layout = place.layout
    now = balance(place)
    later = balance(_after(place)) if place.joint else now
    return {
        "epoch": layout.epoch,
        "moving": place.joint,
        "replication": layout.replication,
        "vnodes": layout.vnodes,
        "voters": list(layout.voters),
        "council": list(layout.voters),  # the name in earlier releases
        "buckets": [structs.asdict(bucket) for bucket in without_mark(layout.buckets)],
        "nodes": {
            name: {
                "address": addresses.get(name, ""),
                "share": now.get(name, 0.0),
                "next_share": later.get(name, 0.0),
            }
            for name in place.names
        },
        "moves": moved_share(place, _after(place)) if place.joint else 0.0,
        "one_more_node_would_move": _with_one_more(place),
    }


def _after(place: Placement) -> Placement:
    """The placement after the present change of the layout."""
    layout = place.layout
    return Placement(structs.replace(layout, owners=layout.next or layout.owners, next=None))


def _with_one_more(place: Placement) -> float:
    """The share of all copies that one more node would take over."""
    after = _after(place)
    names = [member.name for member in after.layout.owners]
    newcomer = next(name for number in range(len(names) + 1) if (name := f"new{number}") not in names)
    grown = first_layout([*names, newcomer], place.layout.replication, place.layout.vnodes)
    return moved_share(after, Placement(grown))


def _ring_notes(document: dict[str, Any]) -> list[str]:
    notes = [f"layout voters: {', '.join(document['voters'])}"]
    if document["moving"]:
        notes.append(f"{document['moves']:.1%} of all copies move by this change")
    notes.append(f"one more node would take {document['one_more_node_would_move']:.1%} of all copies")
    if document["buckets"]:
        buckets = [
            f"{bucket['name']}/ ({bucket['n']} copies, {bucket['conflict']})"
            for bucket in document["buckets"]
        ]
        notes.append(f"buckets: {', '.join(buckets)}")
    if "key" in document:
        lists = [", ".join(names) for names in document["key"]["replicas"]]
        notes.append(f"key {document['key']['key']!r} is kept by {'; and next by '.join(lists)}")
    return notes


# Changes of the cluster ------------------------------------------------------------------------------


async def found_cluster(session: CommandSession) -> int:
    return await _admin(session, "found")


async def join(session: CommandSession) -> int:
    return await _admin(session, "join", **await _newcomer(session))


async def leave(session: CommandSession) -> int:
    return await _admin(session, "leave", node=session.args.name)


async def replace(session: CommandSession) -> int:
    newcomer = await _newcomer(session)
    newcomer["by"] = newcomer.pop("node")
    return await _admin(session, "replace", node=session.args.name, **newcomer)


async def bucket(session: CommandSession) -> int:
    args = session.args
    return await _admin(session, "bucket", bucket=args.name, n=str(args.n), conflict=args.conflict)


async def resolve(session: CommandSession) -> int:
    args = session.args
    return await _admin(session, "resolve", transaction=args.transaction, decision=args.decision)


async def _newcomer(session: CommandSession) -> dict[str, str]:
    """The arguments that identify the new node in a change of the layout."""
    address = session.args.address
    status = await session.store.at(address).status(session.args.timeout)
    if status.get("standing") == "rolled-back":
        raise NotServed("bad-request", f"{status['node']}: {status['why_not']}")
    return {"node": str(status["node"]), "birth": str(status["birth"]), "address": str(address)}


async def _admin(session: CommandSession, action: str, **arguments: str) -> int:
    store, timeout_s = session.store, session.args.timeout
    attempt = partial(store.admin, action, timeout_s, **arguments)
    if action in ("found", "resolve"):
        detail = await attempt()
    else:
        detail = await while_advancing("moving data", attempt, partial(transfer_advance, store), timeout_s)
    return session.output.answer({"done": True, "detail": detail}, f"{detail}\n" if detail else "")


async def repair_or_scrub(session: CommandSession) -> int:
    """Treats one node after the other, so that the rest serve at their usual speed."""
    nodes = list(await _all_nodes(session)) if session.args.all else session.nodes
    results, text, status = [], "", 0
    for address in nodes:
        result: dict[str, Any] = {"address": str(address), "done": True}
        try:
            result["detail"] = await _treat(session, address)
        except StoreError as error:
            result |= {"done": False, "error": str(error)}
            status = EXIT_FAILED
        results.append(result)
        text += f"{address}\t{result.get('detail') or result.get('error') or 'done'}\n"
    return session.output.answer(results, text, status=status)


async def _treat(session: CommandSession, address: Address) -> str:
    node, timeout_s = session.store.at(address), session.args.timeout
    attempt = partial(node.admin, session.args.command, timeout_s)
    if session.args.command == "scrub":  # a repeated scrub would start over
        return await attempt()
    return await while_advancing(f"repairing {address}", attempt, partial(repair_advance, node), timeout_s)


# Arguments -------------------------------------------------------------------------------------------


def add_commands(commands: Subparsers[Parser], epilog: str) -> None:
    def one(name: str, run: Command, timeout_s: float = ADMIN_TIMEOUT_S) -> Parser:
        parser = command(commands, name, epilog, run=run)
        add_cluster_options(parser, timeout_s)
        return parser

    looking = one("status", status, 5.0)
    looking.add_argument("--all", action="store_true", help="one line for each node of the cluster")
    circle = one("ring", ring, 5.0)
    circle.add_argument("--key", metavar="KEY", help="also show the replicas of this key")
    for name in ("repair", "scrub"):
        repairing = one(name, repair_or_scrub)
        repairing.add_argument("--all", action="store_true", help="on all nodes, one after the other")
    one("found", found_cluster, 30.0).epilog = f"{FOUND}\n{epilog}"
    joining = one("join", join)
    leaving = one("leave", leave)
    replacing = one("replace", replace)
    for parser in (leaving, replacing):
        parser.add_argument("name", metavar="NAME", type=parsed(parse_name), help="the owner")
    for parser in (joining, replacing):
        parser.add_argument("address", metavar="HOST:PORT", type=parsed(parse_address), help="the new node's")
    resolving = one("resolve", resolve, 10.0)
    resolving.epilog = RESOLVE
    resolving.add_argument("transaction", metavar="TRANSACTION", help="as 'kv status' lists it")
    resolving.add_argument("decision", choices=("commit", "abort"))
    making = one("bucket", bucket)
    making.add_argument("name", metavar="NAME", type=parsed(parse_name))
    making.add_argument(
        "--n", type=whole(1, REPLICATION_MAX), default=3, help="copies of each key (default 3)"
    )
    making.add_argument(
        "--conflict",
        choices=get_args(Conflict),
        default="lww",
        help="how concurrent writes are settled (default lww: the last one wins)",
    )
