"""`kv certs`: makes the certificates of nodes and clients."""

from __future__ import annotations

import argparse
from pathlib import Path

from stormcellar.store.cli.arguments import Subparsers, add_json, parsed, whole
from stormcellar.store.cli.commands import Parser, command
from stormcellar.store.cli.output import Output
from stormcellar.store.net import certs
from stormcellar.store.net.address import parse_name
from stormcellar.store.net.handshake import SecurityError


def make(args: argparse.Namespace) -> int:
    output = Output(args.json)
    hosts = (*certs.HOSTS, *args.host)
    try:
        is_new = args.part == "init"
        written = certs.write(
            certs.make(args.directory, args.nodes, args.client, hosts, args.days, new_authority=is_new)
        )
    except SecurityError as error:
        return output.fail(str(error), "bad-request", True)
    except OSError as error:
        return output.fail_write(error)
    names = [str(path) for path in written]
    return output.answer({"written": names}, "".join([f"{name}\n" for name in names]))


def add_commands(commands: Subparsers[Parser], epilog: str) -> None:
    group = command(commands, "certs", epilog)
    inner = group.add_subparsers(dest="part", required=True, metavar="COMMAND")
    for name, help, clients in (
        ("init", "a new authority, and certificates for nodes and clients", ["client"]),
        ("add", "more certificates of an existing authority", []),
    ):
        parser = command(inner, name, help=help, at_once=make)
        parser.add_argument("directory", metavar="DIR", type=Path)
        parser.add_argument("nodes", metavar="NODE", type=parsed(parse_name), nargs="*", help="nodes' names")
        parser.add_argument(
            "--client",
            metavar="NAME",
            type=parsed(parse_name),
            nargs="+",
            default=clients,
            help="clients' names" + (" (default: client)" if clients else ""),
        )
        parser.add_argument(
            "--host", metavar="NAME", nargs="+", default=[], help="further names of the nodes' hosts"
        )
        parser.add_argument(
            "--days",
            type=whole(1, certs.DAYS_MAX),
            default=certs.DAYS,
            help="how long the certificates last (default 365); a new authority lasts ten years longer",
        )
        add_json(parser)
