"""The commands `kv watch`, `kv lease`, `kv lock`, `kv elect` and `kv leader`."""

from __future__ import annotations

import argparse
import math
import os
import signal
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import trio

from stormcellar.duration import parse_seconds
from stormcellar.json_text import json_text, listed
from stormcellar.store.cli.arguments import Subparsers, add_cluster_options, ttl_ms, whole
from stormcellar.store.cli.commands import Parser, command
from stormcellar.store.cli.output import EXIT_FAILED, print_error, write
from stormcellar.store.cli.program import run_program
from stormcellar.store.cli.session import CommandSession
from stormcellar.store.cli.supervisor import not_ignored
from stormcellar.store.client.errors import LeaseLost
from stormcellar.store.client.jsonform import entry_json, value_json
from stormcellar.store.client.leases import TTL_S, TTL_S_MIN, Lease
from stormcellar.store.client.locks import Leader
from stormcellar.store.client.loops import in_background

EPILOG: Final = """\
examples:
  kv watch config/ --prefix                   the keys now, and then each change
  kv lock backup -- ./backup.sh               runs it with $KV_TOKEN, one at a time
  kv elect primary 10.0.0.7 -- ./serve.sh     kv leader primary prints 10.0.0.7
  kv lease workers/7 10.0.0.7 -- ./work.sh    the key exists while the program runs

Without a program, these three print the token and hold on until ctrl-C or SIGTERM. When the program exits
or kv is told to stop, all that the program has started gets SIGTERM, and SIGKILL five seconds later. If the
lease cannot be renewed, both signals come before it can expire.

exit status: that of the program; 1 not found, held by another, lost, or not served; 254 bad arguments
"""
TOKEN: Final = "KV_TOKEN"


async def watch(session: CommandSession) -> int:
    args, count = session.args, 0
    async for entry in session.store.watch(args.key, prefix=args.prefix, timeout_s=args.timeout):
        document = entry_json(entry)
        columns = [listed(entry.key), b"%d" % entry.revision, json_text(document["value"]).encode()]
        stopped = write((json_text(document).encode() if args.json else b"\t".join(columns)) + b"\n")
        count += 1
        if stopped or count == args.limit:
            return stopped
    return 0


async def leader(session: CommandSession) -> int:
    args = session.args

    def document(found: Leader | None) -> dict[str, object]:
        return {"value": None} if found is None else {"value": value_json(found.value), "token": found.token}

    if not args.follow:
        found = await session.store.leader(args.name, args.timeout)
        if found is None and not args.json:
            print_error(f"nobody holds {args.name!r}")
        text = b"" if found is None else listed(found.value) + b"\n"
        return session.output.answer(document(found), text, status=EXIT_FAILED if found is None else 0)
    async for found in session.store.leaders(args.name, args.timeout):
        line = json_text(document(found)).encode() if args.json else listed(found.value if found else b"")
        if stopped := write(line + b"\n"):
            return stopped
    return 0


async def lock(session: CommandSession) -> int:
    """Also runs `kv elect`."""
    args, store = session.args, session.store
    make = partial(store.election, value=args.value) if args.command == "elect" else store.lock
    wanted = make(args.name, ttl_s=args.ttl / 1000, wait_s=args.wait, timeout_s=args.timeout)

    async def hold(has_begun: Callable[[], None]) -> int:
        async with wanted as token:
            has_begun()
            return await _hold(session, int(token), token._lease)

    return await _until_signal(session, hold)


async def lease(session: CommandSession) -> int:
    args = session.args

    async def hold(has_begun: Callable[[], None]) -> int:
        async with session.store.lease(args.ttl / 1000, args.timeout) as held:
            revision = await held.put(args.key, args.value)
            has_begun()
            return await _hold(session, revision, held)

    return await _until_signal(session, hold)


async def _until_signal(session: CommandSession, hold: Callable[[Callable[[], None]], Awaitable[int]]) -> int:
    """Cancels `hold` at a signal, so that it gives up its wait or its key. For a command without a program,
    SIGTERM is the normal end once it holds the key."""
    status, normal_end = 0, None

    def has_begun() -> None:
        nonlocal normal_end
        normal_end = None if session.args.program else signal.SIGTERM

    async def stop_at_signal() -> None:
        nonlocal status
        number = await anext(signals)
        status = 0 if number == normal_end else 128 + number
        holding.cancel()

    ending = [signal.SIGTERM, *not_ignored(signal.SIGHUP, signal.SIGQUIT)]
    with trio.open_signal_receiver(*ending) as signals, trio.CancelScope() as holding:
        async with in_background(stop_at_signal):
            return await hold(has_begun)
    return status


async def _hold(session: CommandSession, token: int, held: Lease) -> int:
    """Runs the program, or prints the token and waits. Either stops when the lease may have expired."""

    async def stop_if_lost() -> None:
        await held.wait_lost()
        raise LeaseLost("the lease could not be renewed in time, so somebody else may hold it now")

    if session.args.program:
        return await run_program(session.args.program, {**os.environ, TOKEN: str(token)}, held)
    async with in_background(stop_if_lost):
        stopped = write(f"{json_text({'token': token}) if session.args.json else token}\n".encode())
        if not stopped:
            await trio.sleep_forever()
        return stopped


def _lease_ms(text: str) -> int:
    if (duration_ms := ttl_ms(text)) < TTL_S_MIN * 1000:
        raise argparse.ArgumentTypeError(f"{text!r} is too short to be renewed; give at least {TTL_S_MIN:g}s")
    return duration_ms


def _wait_s(text: str) -> float:
    if not (seconds := 0.0 if text == "0" else parse_seconds(text)) >= 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not a time, such as 0, 30s or 5m")
    return seconds


def add_commands(commands: Subparsers[Parser], epilog: str) -> None:
    watching = command(commands, "watch", EPILOG, run=watch)
    watching.add_argument("key", metavar="KEY")
    watching.add_argument("--prefix", action="store_true", help="watch all keys that begin with KEY")
    watching.add_argument("--limit", metavar="N", type=whole(1, 1 << 62), help="exit after so many lines")
    asking = command(commands, "leader", EPILOG, run=leader)
    asking.add_argument("name", metavar="NAME")
    asking.add_argument(
        "--follow", action="store_true", help="print each new one, and an empty line for none"
    )
    locking = command(commands, "lock", EPILOG, run=lock)
    electing = command(commands, "elect", EPILOG, run=lock)
    leasing = command(commands, "lease", EPILOG, run=lease)
    for parser in (locking, electing):
        parser.add_argument("name", metavar="NAME", help="the key that holds the lock")
        parser.add_argument(
            "--wait",
            metavar="TIME",
            type=_wait_s,
            default=math.inf,
            help="give up after this time; 0: at once",
        )
    leasing.add_argument("key", metavar="KEY")
    for parser in (electing, leasing):
        parser.add_argument("value", metavar="VALUE", type=os.fsencode)
    for parser in (locking, electing, leasing):
        parser.usage = f"{parser.format_usage().removeprefix('usage: ').strip()} [options] [-- PROGRAM ...]"
        parser.add_argument(
            "--ttl",
            metavar="TIME",
            type=_lease_ms,
            default=int(TTL_S * 1000),
            help=f"the time after a crash until the key is gone (default {TTL_S:g}s)",
        )
    for parser in (watching, asking, locking, electing, leasing):
        add_cluster_options(parser)
