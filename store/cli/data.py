"""The commands that read and change keys."""

from __future__ import annotations

import argparse
import os
import re
import shlex
import sys
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final

from stormcellar.errors import InvalidInput
from stormcellar.json_text import json_text, listed
from stormcellar.store.cli.arguments import (
    Subparsers,
    add_cluster_options,
    add_level,
    parsed,
    seconds,
    ttl_ms,
    whole,
)
from stormcellar.store.cli.commands import Parser, command
from stormcellar.store.cli.given_value import add_value, read_value
from stormcellar.store.cli.output import EXIT_FAILED, print_error
from stormcellar.store.cli.session import Command, CommandSession, run
from stormcellar.store.client.errors import refusal
from stormcellar.store.client.jsonform import Json, context_json, context_of, entry_json, read_json
from stormcellar.store.client.operations import LEVEL, MERGED, Operations
from stormcellar.store.client.other_level import is_empty, other_level
from stormcellar.store.core.messages import (
    Failed,
    Found,
    FoundCount,
    FoundElements,
    FoundFields,
    FoundSiblings,
    ReadResponse,
    is_nothing,
)

HINT_S: Final = 1.0
"""The time to look for a key at another level."""
_NOT_TEXT: Final = re.compile(rb"[\x00-\x06\x0e-\x1a\x1c-\x1f\x7f]")
"""The control characters that do not occur in texts."""


async def get(session: CommandSession) -> int:
    args, output = session.args, session.output
    if len(args.keys) > 1:
        if args.stale or args.revision:
            raise InvalidInput(f"--{'stale' if args.stale else 'revision'} takes one key")
        return await _get_many(session)
    (key,) = args.keys
    level = await session.level(key)
    if args.revision:
        return await _get_revision(session, key, level)
    found = await session.store.read(key, level, args.timeout, stale_ms=int(args.stale * 1000))
    missing = _is_missing(found)
    document = {"key": key} | read_json(found)
    if args.stale and isinstance(found, Found):
        document["age_ms"] = found.age_ms
        if not output.json and sys.stdout is not None and sys.stdout.isatty():
            print_error(f"this was the newest value at most {found.age_ms:,} ms ago")
    if is_empty(found):
        sentence = f"{key!r} has no value at {level}"
        other = await _other_level(session, key, level)
        if other is not None:
            document["other_level"], kind = other
            sentence += f", but {kind} at {other[0]}: kv get {shlex.quote(key)} --level {other[0]}"
        if not output.json and (missing or other):
            print_error(sentence)
    status = _absent_status(args) if missing else 0
    return output.answer(document, plain(found, args.raw), None, status, args.raw)


def _is_missing(found: ReadResponse) -> bool:
    """Counters, sets and maps are never missing, but begin empty."""
    return is_nothing(found) and isinstance(found, Found | FoundSiblings)


def _absent_status(args: argparse.Namespace, usual: int = EXIT_FAILED) -> int:
    return usual if args.absent_status is None else int(args.absent_status)


async def _get_revision(session: CommandSession, key: str, level: str) -> int:
    _check_linearizable("--revision", level)
    if session.args.stale or session.args.raw:
        raise InvalidInput("--revision does not go with --stale or --raw")
    entry = await session.store.entry(key, session.args.timeout)
    status = _absent_status(session.args) if entry.value is None else 0
    return session.output.answer(entry_json(entry), f"{entry.revision}\n", status=status)


def _check_linearizable(subject: str, level: str) -> None:
    if level != LEVEL:
        raise InvalidInput(f"{subject} is for level {LEVEL}, not {level}")


async def _other_level(session: CommandSession, key: str, level: str) -> tuple[str, str] | None:
    return await other_level(session.store, key, level, min(session.args.timeout, HINT_S))


async def _get_many(session: CommandSession) -> int:
    """Sends one request for each level that the keys need."""
    args, output = session.args, session.output
    at: dict[str, list[str]] = {}
    for key, level in (await session.levels(args.keys)).items():
        at.setdefault(level, []).append(key)
    answers: dict[str, ReadResponse] = {}
    for level, keys in at.items():
        answers |= await session.store.multi_get(keys, level, args.timeout)
    found = {key: answers[key] for key in args.keys}
    status = _absent_status(args, 0) if any(map(_is_missing, found.values())) else 0
    if any(isinstance(response, Failed) for response in found.values()):
        status = EXIT_FAILED
    documents = [{"key": key} | read_json(response) for key, response in found.items()]
    return output.answer(
        documents, content_lines(found.items()), lambda views: views.content_table(found.items()), status
    )


Change = Callable[[Operations, argparse.Namespace, str], Awaitable[int | None]]
"""Returns the number that the command prints, if there is one."""


async def change(session: CommandSession) -> int:
    """Runs the command of `CHANGES`."""
    args, output = session.args, session.output
    level = await session.level(args.key)
    number = await CHANGES[args.command](session.store, args, level)
    document: dict[str, Json] = {"done": True}
    if number is not None:
        return output.answer(document | {NUMBERS[args.command]: number}, f"{number}\n")
    if args.command == "delete" and args.level is None:
        other = await _other_level(session, args.key, level)
        if other is not None:
            document["other_level"], kind = other
            if not output.json:
                command = f"kv delete {shlex.quote(args.key)} --level {other[0]}"
                print_error(f"{args.key!r} still has {kind} at {other[0]}: {command}")
    return output.answer(document) if output.json else 0


def put_given(args: argparse.Namespace) -> int:
    """Reads the value before a node is asked, so that a slow input does not count as a slow node."""
    args.value = read_value(args)
    return run(change, args)


async def put(store: Operations, args: argparse.Namespace, level: str) -> int | None:
    if args.if_revision is not None:
        _check_linearizable("--if-revision", level)
        return await store.put_if(args.key, args.value, args.if_revision, args.timeout, ttl_ms=args.ttl or 0)
    await store.put(args.key, args.value, level, args.timeout, ttl_ms=args.ttl or 0, context=args.context)
    return None


async def delete(store: Operations, args: argparse.Namespace, level: str) -> int | None:
    if args.prefix:
        return await store.delete_prefix(args.key, level, args.timeout)
    if args.if_revision is None:
        await store.delete(args.key, level, args.timeout, context=args.context)
    else:
        _check_linearizable("--if-revision", level)
        await store.delete_if(args.key, args.if_revision, args.timeout)
    return None


async def expire(store: Operations, args: argparse.Namespace, level: str) -> None:
    _check_linearizable("expire", level)
    await store.expire(args.key, args.ttl, args.timeout, revision=args.if_revision)


async def cas(store: Operations, args: argparse.Namespace, level: str) -> None:
    *expect, value = args.values
    await store.cas(
        args.key, None if args.absent else expect[0], value, level, args.timeout, ttl_ms=args.ttl or 0
    )


NUMBERS: Final = {"put": "revision", "delete": "deleted", "incr": "count"}
"""The JSON field for the number of a command."""
CHANGES: Final[Mapping[str, Change]] = {
    "put": put,
    "cas": cas,
    "delete": delete,
    "expire": expire,
    "incr": lambda store, args, level: store.incr(args.key, args.by, level, args.timeout),
    "add": lambda store, args, level: store.change_elements(args.key, args.elements, (), level, args.timeout),
    "remove": lambda store, args, level: store.change_elements(
        args.key, (), args.elements, level, args.timeout
    ),
    "set": lambda store, args, level: store.change_fields(args.key, dict(args.fields), level, args.timeout),
    "unset": lambda store, args, level: store.change_fields(
        args.key, dict.fromkeys(args.fields), level, args.timeout
    ),
}


async def inspect(session: CommandSession) -> int:
    """Without --level, shows the linearizable data, unless the key has data at the other levels."""
    args = session.args
    copies = await session.store.inspect(args.key, args.timeout, linearizable=args.level == LEVEL)
    if args.level is None:
        copies = await _or_linearizable(session, copies)
    items = sorted(copies.items())
    return session.output.answer(
        {name: read_json(copy) for name, copy in items},
        content_lines(items),
        lambda views: views.content_table(items, "replica"),
    )


async def _or_linearizable(
    session: CommandSession, copies: dict[str, ReadResponse]
) -> dict[str, ReadResponse]:
    """The linearizable copies of the key if the given ones are empty. If it has both kinds, prints a hint."""
    args = session.args
    if all(map(is_empty, copies.values())):
        linearizable = await session.store.inspect(args.key, args.timeout, linearizable=True)
        return copies if all(map(is_empty, linearizable.values())) else linearizable
    if not session.output.json and await _other_level(session, args.key, MERGED):
        print_error(
            f"{args.key!r} also has a value at {LEVEL}: kv inspect {shlex.quote(args.key)} --level {LEVEL}"
        )
    return copies


def _as_line(value: bytes) -> bytes:
    """Ends a text with a newline. Other bytes, such as those of an image, stay as they are."""
    if value.endswith(b"\n") or _NOT_TEXT.search(value):
        return value
    try:
        value.decode()
    except UnicodeDecodeError:
        return value
    return value + b"\n"


def plain(found: ReadResponse, exact: bool = False) -> bytes:
    """Output for a pipe: one value on each line. A single value is unchanged if `exact`."""
    match found:
        case Found(_, value):
            return b"" if value is None else value if exact else _as_line(value)
        case FoundSiblings(_, values, context):
            if len(values) < 2:
                return b"" if not values else values[0] if exact else _as_line(values[0])
            note = f"# {len(values)} siblings; put one value with --context {context_json(context)}\n"
            return note.encode() + b"".join([listed(value) + b"\n" for value in values])
        case FoundCount(_, count):
            return b"%d\n" % count
        case FoundElements(_, elements):
            return b"".join([listed(element) + b"\n" for element in sorted(elements)])
        case FoundFields(_, fields):
            return b"".join(
                [listed(name) + b"\t" + listed(value) + b"\n" for name, value in sorted(fields.items())]
            )
        case Failed():
            return str(refusal(found)).encode()


def content_lines(items: Iterable[tuple[str, ReadResponse]]) -> bytes:
    """Output for a pipe: key, tab, and the content as JSON. Neither contains tabs or line ends."""
    return b"".join(
        [listed(key) + b"\t" + json_text(content_of(response)).encode() + b"\n" for key, response in items]
    )


def content_of(found: ReadResponse) -> Json:
    """The content of a key without its context and other fields."""
    match read_json(found):
        case {"error": _} as failure:
            return failure
        case {"values": values}:
            return {"siblings": values}
        case document:
            return next(iter(document.values()))


# Arguments -------------------------------------------------------------------------------------------


def add_commands(commands: Subparsers[Parser], epilog: str) -> None:
    def one(name: str, run: Command, key: str = "key") -> Parser:
        parser = command(commands, name, epilog, run=run)
        if key:
            parser.add_argument(key, metavar=key.upper())
        add_level(parser)
        add_cluster_options(parser)
        return parser

    reading = one("get", get, "")
    reading.add_argument("keys", metavar="KEY", nargs="+")
    reading.add_argument(
        "--raw",
        action="store_true",
        help="print the exact bytes of the value, without a newline after a text that has none",
    )
    reading.add_argument(
        "--stale",
        metavar="TIME",
        type=seconds,
        default=0.0,
        help="one replica may answer alone, with a value that was the newest one within this time, as 5s; "
        "it needs no majority (level linearizable)",
    )
    reading.add_argument(
        "--revision", action="store_true", help="print the key's revision instead; with --json, both"
    )
    reading.add_argument(
        "--absent-status",
        metavar="N",
        type=whole(0, 125),
        default=os.environ.get("KV_ABSENT_STATUS") or None,
        help="exit with N if a key has no value, so that a script can tell this from an outage, which exits "
        "with 1 (default: $KV_ABSENT_STATUS, or 1 for one key and 0 for several)",
    )
    putting = one("put", change)
    add_value(putting)
    putting.set_defaults(at_once=put_given)
    _conditions(putting.add_mutually_exclusive_group())
    changed = one("cas", change)
    changed.add_argument(
        "values", metavar="EXPECT VALUE", nargs="+", type=os.fsencode, help="expected and new value"
    )
    changed.add_argument("--absent", action="store_true", help="the key must be absent; omit EXPECT")
    for parser in (putting, changed):
        parser.add_argument(
            "--ttl", metavar="TIME", type=ttl_ms, help="expires after this time:  250ms, 30s, 5m, 2h, 7d"
        )
    deleting = one("delete", change).add_mutually_exclusive_group()
    _conditions(deleting)
    deleting.add_argument(
        "--prefix", action="store_true", help="remove all keys that begin with KEY, and print their number"
    )
    expiring = one("expire", change)
    expiring.add_argument(
        "ttl",
        metavar="TIME",
        type=lambda text: 0 if text == "never" else ttl_ms(text),
        help="as 30s, or never",
    )
    _if_revision(expiring)
    counting = one("incr", change)
    counting.add_argument(
        "by", metavar="BY", nargs="?", type=whole(-(1 << 62), 1 << 62), default=1, help="(default 1)"
    )
    for name in ("add", "remove"):
        one(name, change).add_argument("elements", metavar="ELEMENT", nargs="+", type=os.fsencode)
    setting = one("set", change)
    setting.add_argument("fields", metavar="FIELD=VALUE", nargs="+", type=_field)
    one("unset", change).add_argument("fields", metavar="FIELD", nargs="+")
    one("inspect", inspect)


def _if_revision(parser: argparse._ActionsContainer) -> None:
    parser.add_argument(
        "--if-revision",
        metavar="N",
        type=whole(0, (1 << 63) - 1),
        help="only if the key has this revision, which 'kv get --revision' prints; 0: if it is absent",
    )


def _conditions(parser: argparse._ActionsContainer) -> None:
    _if_revision(parser)
    parser.add_argument(
        "--context",
        metavar="BASE64",
        type=parsed(context_of),
        default=b"",
        help="printed by 'kv get'; replaces the siblings of that read",
    )


def _field(text: str) -> tuple[str, bytes]:
    name, equals, value = text.partition("=")
    if not (name and equals):
        raise argparse.ArgumentTypeError(f"{text!r} is not FIELD=VALUE")
    return name, os.fsencode(value)
