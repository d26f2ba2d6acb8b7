"""The command `kv scan`. It prints each page as it comes, so a scan of any length takes little memory."""

from __future__ import annotations

import argparse
import shlex
from collections import Counter
from collections.abc import Sequence
from textwrap import indent
from typing import Final

from stormcellar.json_text import json_text
from stormcellar.store.cli.arguments import Subparsers, add_cluster_options, add_level, whole
from stormcellar.store.cli.commands import Parser, command
from stormcellar.store.cli.data import HINT_S, content_lines
from stormcellar.store.cli.output import EXIT_FAILED, View, print_error, write
from stormcellar.store.cli.session import CommandSession, failure
from stormcellar.store.client.errors import StoreError
from stormcellar.store.client.jsonform import Json, failure_json, read_json
from stormcellar.store.client.operations import LEVEL, MERGED
from stormcellar.store.core.messages import Failed, ReadResponse, Scanned

_BEGIN: Final = '{\n  "items": ['


def _table(items: Sequence[tuple[str, ReadResponse]]) -> View:
    return lambda views: views.content_table(items)


async def scan(session: CommandSession) -> int:
    """The pieces of a JSON document together are `json_text` of the whole, indented by 2."""
    args, output = session.args, session.output
    level = await session.level(args.prefix)
    cost: Counter[str] = Counter()
    status, rest = 0, dict[str, Json]()
    page, last = Scanned(0, (), True, {}), args.after
    before = _BEGIN  # what the document has before its next item
    try:
        pages = session.store.scan_pages(
            args.prefix, level, args.timeout, after=last, limit=args.limit, before=args.before
        )
        async for page in pages:
            cost.update(page.cost)
            last = page.items[-1][0] if page.items else last
            status = status or EXIT_FAILED * any(isinstance(response, Failed) for _, response in page.items)
            if output.json:
                texts: list[str] = []
                for key, held in page.items:
                    item = json_text({"key": key} | read_json(held), indent=2)
                    texts += [before, "\n", indent(item, " " * 4)]
                    before = ","
                stopped = write("".join(texts).encode(), exact=True)
            else:
                stopped = output.answer(None, content_lines(page.items), _table(page.items))
            if stopped:
                return stopped
    except (StoreError, KeyboardInterrupt) as error:
        if before == _BEGIN:
            raise
        sentence, code, definite, status = failure(error)
        rest = failure_json(code, sentence, definite)
    hint: dict[str, Json] = {}
    if not rest and args.level is None and (other := await _key_at_other_level(session, level)):
        other_level, key = other
        hint = {"other_level": other_level}
        if not output.json:
            print_error(f"keys such as {key!r} are at {other_level}: {_command(args, other_level)}")
    if output.json:
        fields = {"more": page.more or bool(rest), "level": level, "cost": dict(cost)} | hint | rest
        end = f"{_BEGIN}]" if before == _BEGIN else "\n  ]"
        return write(f"{end},{json_text(fields, indent=2).removeprefix('{')}\n".encode(), status)
    figures = [f"{amount:,} {name.replace('_', ' ')}" for name, amount in cost.items()]
    note = f"at {level}: {', '.join(figures)}"
    if page.more:
        print_error(f"there are more keys; raise --limit, or continue with --after {shlex.quote(last)}")
    return output.answer(None, b"", lambda views: views.Text(note, style="dim"), status)


async def _key_at_other_level(session: CommandSession, level: str) -> tuple[str, str] | None:
    """A level and a key that the same scan would find there, because linearizable and other data are
    separate."""
    args, other = session.args, MERGED if level == LEVEL else LEVEL
    try:
        page = await session.store.scan_page(
            args.prefix, args.after, 1, other, min(args.timeout, HINT_S), before=args.before
        )
    except StoreError:
        return None
    return (other, page.items[0][0]) if page.items else None


def _command(args: argparse.Namespace, level: str) -> str:
    """The command for the same range of keys at another level."""
    words = ["kv", "scan", args.prefix] if args.prefix else ["kv", "scan"]
    for option, bound in (("--after", args.after), ("--before", args.before)):
        if bound:
            words += [option, bound]
    return shlex.join([*words, "--level", level])


def add_commands(commands: Subparsers[Parser], epilog: str) -> None:
    parser = command(commands, "scan", epilog, run=scan)
    add_level(parser)
    add_cluster_options(parser)
    parser.add_argument("prefix", metavar="PREFIX", nargs="?", default="", help="(default: all keys)")
    parser.add_argument("--after", metavar="KEY", default="", help="start after this key")
    parser.add_argument("--before", metavar="KEY", default="", help="end before this key")
    parser.add_argument(
        "--limit",
        metavar="N",
        type=whole(1, 1_000_000),
        default=100,
        help="largest number of keys (default 100)",
    )
