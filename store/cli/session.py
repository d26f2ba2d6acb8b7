"""Runs a command that sends requests to nodes: opens the client, and reports errors in one sentence."""

from __future__ import annotations

import argparse
import os
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from stormcellar import interrupt
from stormcellar.store.cli.arguments import nodes_of
from stormcellar.store.cli.commands import EXIT_BAD_ARGUMENTS
from stormcellar.store.cli.output import EXIT_FAILED, Output
from stormcellar.store.client.errors import BadRequest, LeaseLost, NotServed, StoreError
from stormcellar.store.client.loops import in_background
from stormcellar.store.client.operations import usual_level
from stormcellar.store.client.pool import Cluster
from stormcellar.store.core.ownership.layout import Placement
from stormcellar.store.net.address import Address
from stormcellar.store.net.security import PLAIN, Security, secret, tls


@dataclass(frozen=True, slots=True)
class CommandSession:
    """The arguments of a command, and the client and output for it."""

    store: Cluster
    nodes: list[Address]
    args: argparse.Namespace
    output: Output

    async def level(self, key: str) -> str:
        """The level of --level, or the default for the bucket of `key`."""
        return (await self.levels([key]))[key]

    async def levels(self, keys: Sequence[str]) -> dict[str, str]:
        if self.args.level is not None:
            return dict.fromkeys(keys, str(self.args.level))
        place = None
        if any("/" in key for key in keys):
            place = Placement((await self.store.locate(self.args.timeout)).layout)
        return {key: usual_level(place, key) for key in keys}


Command = Callable[[CommandSession], Awaitable[int]]


def run(command: Command, args: argparse.Namespace) -> int:
    """Returns the exit status of the command."""
    output = Output(args.json)
    try:
        return interrupt.run(_run, command, args, output)
    except (StoreError, KeyboardInterrupt) as error:
        return output.fail(*failure(error))


def failure(error: StoreError | KeyboardInterrupt) -> tuple[str, str, bool, int]:
    """The arguments of `Output.fail`."""
    match error:
        case NotServed(code=code):
            pass
        case BadRequest():
            code = "bad-request"
        case LeaseLost():
            code = "lease-lost"
        case StoreError(definite=definite):
            code = "not-sent" if definite else "lost"
        case _:
            return "interrupted", "interrupted", False, EXIT_FAILED
    return str(error), code, error.definite, EXIT_BAD_ARGUMENTS if code == "bad-request" else EXIT_FAILED


async def _run(command: Command, args: argparse.Namespace, output: Output) -> int:
    nodes = nodes_of(args)
    store = Cluster(nodes, args.cluster, security_of(args))
    try:
        await store.skip_frozen_seeds(args.timeout)
        async with in_background(store.keep_watching):
            return await command(CommandSession(store, nodes, args, output))
    finally:
        await store.close()


def security_of(args: argparse.Namespace) -> Security:
    """The authentication of --tls, --secret or the environment; raises `SecurityError`."""
    certificates, shared = args.tls, args.secret
    if certificates is None and shared is None:
        certificates, shared = (
            Path(os.environ[name]) if os.environ.get(name) else None for name in ("KV_TLS", "KV_SECRET")
        )
    if certificates is not None:
        own = certificates if certificates.is_file() else certificates / "client.pem"
        return tls(own, own.with_suffix(".key"), own.with_name("ca.pem"))
    return PLAIN if shared is None else secret(shared)
