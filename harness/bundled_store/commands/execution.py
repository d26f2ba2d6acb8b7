"""Carries out one command. Most go through the parser and the code of `kv`, without its output.

These commands are not those of `kv`:

- `merge KEY VALUE`: replaces the siblings that a read finds.
- `fill STREAM N`: appends N events in one transaction.
- `follow PREFIX --resume KEY`: works like `kv follow` with `--once`, but only stores its position at the end.
- `project PREFIX MODEL`, `rebuild PREFIX MODEL`: updates or rebuilds a read model that counts events.
- `lease KEY VALUE TTL THEN`, `elect NAME VALUE TTL THEN`: takes a lease or a free lock, and then renews it,
  gives it up, or leaves it as a crashed holder would (`keep`).
"""

from __future__ import annotations

import argparse
import re
import shlex
from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from importlib import import_module
from typing import Any, Final, cast

from stormcellar.errors import InvalidInput
from stormcellar.harness.bundled_store.library import tally
from stormcellar.store.cli.arguments import ttl_ms
from stormcellar.store.cli.commands import COMMANDS, Parser
from stormcellar.store.cli.given_value import read_value
from stormcellar.store.cli.output import Output
from stormcellar.store.cli.session import CommandSession
from stormcellar.store.cli.streams import StoredPosition
from stormcellar.store.cli.transactions import accesses_from, transact
from stormcellar.store.client import read_models, streams
from stormcellar.store.client.leases import Lease
from stormcellar.store.client.operations import LEVEL, MERGED, TIMEOUT_S, Operations
from stormcellar.store.client.pool import Cluster
from stormcellar.store.core.messages import Access

_LETTERS: Final = re.compile(r"x\*(\d+)")


async def execute(store: Operations, space: str, command: str) -> None:
    """Raises `StoreError`, `InvalidInput` for arguments that `kv` refuses, and ValueError for no command."""
    text = _LETTERS.sub(lambda found: "x" * int(found[1]), command.replace("NS/", f"{space}/"))
    name, *words = shlex.split(text)
    if name in OWN_COMMANDS:
        await OWN_COMMANDS[name](store, *words)
        return
    if name not in OF_KV:
        raise ValueError(f"there is no command {name!r}; allowed: {', '.join([*OF_KV, *OWN_COMMANDS])}")
    args = _parser(COMMANDS[name].module).parse_args([name, *words, "--json"])
    if name == "put":
        args.value = read_value(args)
    if name == "txn":
        args.accesses, args.run = accesses_from(args.steps), transact
    await args.run(CommandSession(cast(Cluster, store), [], args, _Silence(json=True)))


class _Silence(Output):
    def answer(self, *arguments: Any, **options: Any) -> int:
        return 0


class _RaisingParser(Parser):
    def error(self, message: str) -> Any:
        raise InvalidInput(message)


@cache
def _parser(module: str) -> argparse.ArgumentParser:
    parser = _RaisingParser(prog="kv")
    commands = parser.add_subparsers(dest="command")
    import_module(f"stormcellar.store.cli.{module}").add_commands(commands, "")
    return parser


async def _scan(store: Operations, *words: str) -> None:
    """The first page of `kv scan`."""
    args = _parser("scan").parse_args(["scan", *words])
    await store.scan_page(args.prefix, args.after, args.limit, args.level or LEVEL, before=args.before)


async def _merge(store: Operations, key: str, value: str) -> None:
    """Replaces the siblings that a read finds."""
    await store.put(key, value, MERGED, context=(await store.siblings(key)).context)


async def _fill(store: Operations, stream: str, count: str) -> None:
    """Appends so many events in one transaction."""
    await store.transact([Access("event", stream, b'{"type":"t3","data":%d}' % n) for n in range(int(count))])


async def _follow(store: Operations, prefix: str, _option: str, position_key: str) -> None:
    """As `kv follow PREFIX --resume KEY --once`, but it only stores its position at the end."""
    position = StoredPosition(store, position_key, TIMEOUT_S)
    await position.load()
    latest = {}
    async for stream, event in streams.follow(store, prefix, dict(position.versions), until_idle=True):
        latest[stream] = event.version
    for stream, version in latest.items():
        await position.note(stream, version)


async def _project(store: Operations, prefix: str, model: str) -> None:
    await read_models.project(store, prefix, model, tally, until_idle=True)


async def _rebuild(store: Operations, prefix: str, model: str) -> None:
    await read_models.rebuild(store, prefix, model, tally)


async def _lease(store: Operations, key: str, value: str, ttl: str, then: str) -> None:
    """Puts a key under a new lease. With `keep`, its holder then vanishes, so the key stays until its TTL."""
    lease = Lease(store, ttl_ms(ttl) / 1000, TIMEOUT_S)
    await lease.put(key, value)
    if then != "keep":
        await {"renew": lease.renew, "revoke": lease.revoke}[then]()


async def _elect(store: Operations, name: str, value: str, ttl: str, then: str) -> None:
    """Takes a lock if it is free. `keep` is as for a lease."""
    lock = store.election(name, value, ttl_ms(ttl) / 1000, wait_s=0)
    await lock.acquire()
    if then != "keep":
        await {"renew": lock.renew, "release": lock.release}[then]()


OWN_COMMANDS: Final[Mapping[str, Callable[..., Awaitable[object]]]] = {
    "merge": _merge,
    "fill": _fill,
    "follow": _follow,
    "project": _project,
    "rebuild": _rebuild,
    "lease": _lease,
    "elect": _elect,
    "repair": lambda store: store.admin("repair"),
    "scrub": lambda store: store.admin("scrub"),
    "scan": _scan,
}
OF_KV: Final = (
    *("get", "put", "cas", "delete", "expire", "incr", "add", "remove", "set", "unset", "inspect"),
    *("txn", "append", "read", "leader", "status", "ring", "bucket"),
)
"""These print nothing but their answer."""
