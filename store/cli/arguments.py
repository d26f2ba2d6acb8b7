"""Arguments that several commands share, and their parsers."""

from __future__ import annotations

import argparse
import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Final, TypeVar

from stormcellar.duration import UNITS_MS, parse_seconds
from stormcellar.errors import InvalidInput
from stormcellar.levels import ALLOWED, NAMES, SLOPPY, LevelError, parse_level
from stormcellar.store.cli.commands import Parser
from stormcellar.store.client.operations import LEVEL, MERGED, TIMEOUT_S
from stormcellar.store.core.messages import REPLICATION_MAX, TTL_MS_MAX
from stormcellar.store.net.address import Address, parse_address, parse_name
from stormcellar.whole_number import whole as whole

NODE_DEFAULT: Final = "127.0.0.1:7000"
CLUSTER_DEFAULT: Final = "demo"

T = TypeVar("T")
Subparsers = argparse._SubParsersAction


def add_json(parser: Parser) -> None:
    parser.add_argument("--json", action="store_true", help="print one JSON document")


def add_cluster_options(parser: Parser, timeout_s: float = TIMEOUT_S) -> None:
    parser.add_argument(
        "--node",
        metavar="HOST:PORT",
        type=parsed(addresses),
        action="append",
        help="the node; further ones (repeated, or with commas) are for safe retries "
        f"(default: $KV_NODE, or {NODE_DEFAULT})",
    )
    parser.add_argument(
        "--cluster",
        metavar="NAME",
        type=parsed(parse_name),
        default=os.environ.get("KV_CLUSTER", CLUSTER_DEFAULT),
        help=f"the name of the node's cluster (default: $KV_CLUSTER, or {CLUSTER_DEFAULT})",
    )
    proof = parser.add_mutually_exclusive_group()
    proof.add_argument(
        "--tls",
        metavar="DIR",
        type=Path,
        help="directory with ca.pem, client.pem and client.key, or another NAME.pem in it (default: $KV_TLS, "
        "or no encryption)",
    )
    proof.add_argument(
        "--secret", metavar="FILE", type=Path, help="the cluster's shared secret (default: $KV_SECRET)"
    )
    parser.add_argument(
        "--timeout", metavar="TIME", type=seconds, default=timeout_s, help=f"(default {timeout_s:g})"
    )
    add_json(parser)


def add_level(parser: Parser) -> None:
    levels = "; ".join(f"{level}: {meaning}" for level, meaning in NAMES.items())
    parser.add_argument(
        "--level",
        type=level,
        help=f"{levels}; or r=R,w=W; with {SLOPPY} fallback nodes replace silent replicas "
        f"(default {LEVEL}; {MERGED} for a key of a bucket that keeps siblings, counters, sets or maps)",
    )


def parsed(parse: Callable[[str], T]) -> Callable[[str], T]:
    """Makes an argparse type of `parse`: its `ValueError` becomes the message for the user."""

    def parse_or_refuse(text: str) -> T:
        try:
            return parse(text)
        except ValueError as error:
            raise argparse.ArgumentTypeError(str(error)) from None

    return parse_or_refuse


def addresses(text: str) -> list[Address]:
    return [parse_address(part) for part in text.split(",")]


def nodes_of(args: argparse.Namespace) -> list[Address]:
    """The nodes of --node or $KV_NODE, in order; raises `InvalidInput` for a malformed $KV_NODE."""
    try:
        given: list[list[Address]] = args.node or [addresses(os.environ.get("KV_NODE", NODE_DEFAULT))]
    except ValueError as error:
        raise InvalidInput(str(error)) from None
    return [address for some in given for address in some]


def level(text: str) -> str:
    try:
        parse_level(text, REPLICATION_MAX)
    except LevelError:
        raise argparse.ArgumentTypeError(f"{text!r} is not one of: {ALLOWED}") from None
    return text


def seconds(text: str) -> float:
    found = parse_seconds(text)
    if not 0.001 <= found <= 3600:
        raise argparse.ArgumentTypeError(f"{text!r} is not a time from 1ms to 1h")
    return found


def ttl_ms(text: str) -> int:
    found = re.fullmatch(r"([0-9]{1,12})(ms|s|m|h|d)", text)
    duration_ms = int(found[1]) * UNITS_MS[found[2]] if found else 0
    if not 1 <= duration_ms <= TTL_MS_MAX:
        longest = f"{TTL_MS_MAX // UNITS_MS['d']}d"
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a time from 1ms to {longest}, such as 30s, 5m or 2h"
        )
    return duration_ms
