"""The command `kv abandon`: gives up the keys that only a lost node had, so that a move can end."""

from __future__ import annotations

from typing import Final

from stormcellar.store.cli.arguments import Subparsers, add_cluster_options, parsed
from stormcellar.store.cli.commands import Parser, command
from stormcellar.store.cli.long_actions import owners_statuses
from stormcellar.store.cli.session import CommandSession
from stormcellar.store.client.errors import NotServed
from stormcellar.store.net.address import parse_address, parse_name

HELP: Final = """\
A key with a single replica is lost with that node's disk. The cluster cannot know whether there were such
keys, so it does not finish the node's rebuild, replacement or departure, and 'kv status --all' names this
command. Afterwards those keys are absent. Keys with more replicas are never given up.

If you still have the node's directory, start the node with it instead, or save its keys with 'kv salvage'.
"""


async def abandon(session: CommandSession) -> int:
    """Tells each node that waits for such keys."""
    store, name, timeout_s = session.store, session.args.name, session.args.timeout
    addresses = (await store.locate(timeout_s)).addresses
    statuses = await owners_statuses(store)
    waiting = sorted(
        [status["node"] for status in statuses if name in status.get("transfer", {}).get("lost", ())]
    )
    if not waiting:
        raise NotServed("bad-request", f"no node waits for keys that only {name} had; see 'kv status --all'")
    for node in waiting:
        await store.at(parse_address(addresses[node])).admin("abandon", timeout_s, node=name)
    detail = f"{', '.join(waiting)} gave up the keys that only {name} had"
    return session.output.answer({"done": True, "detail": detail}, f"{detail}\n")


def add_commands(commands: Subparsers[Parser], epilog: str) -> None:
    parser = command(commands, "abandon", HELP, run=abandon)
    parser.add_argument("name", metavar="NAME", type=parsed(parse_name), help="the node that is lost")
    add_cluster_options(parser)
