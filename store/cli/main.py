"""The parser and the dispatch of the command `kv`."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable
from importlib import import_module
from typing import Final

from stormcellar import interrupt
from stormcellar.completion import answer_shell
from stormcellar.errors import InvalidInput
from stormcellar.store.cli.commands import COMMANDS, EXIT_BAD_ARGUMENTS, RUN_PROGRAMS, Parser, command
from stormcellar.version import add_version

EXAMPLES: Final = """\
examples:
  kv cluster init lab --nodes 3 --http        configure a cluster
  kv cluster run lab --detach                 run it on this machine
  kv put greeting hello
  kv get greeting --node 127.0.0.1:7001
  kv cas greeting hello "good bye"
  kv cas lock --absent mine
  kv put session/7 ann --ttl 60s
  kv watch session/ --prefix                  until ctrl-C
  kv lock backup -- ./backup.sh               one at a time, on any machine
  kv txn absent a write a 4 write b 6         all steps or none
  kv bucket account --conflict stream
  kv append account/7 paid --data 5
  kv bucket visits --conflict counter
  kv incr visits/today 3
  kv scan session/ --limit 20
  kv dump | gzip > backup.gz                  kv load backup.gz writes it back
  kv status --all
  kv ring --key greeting
  kv join 127.0.0.1:7002                      wait until a node is an owner
  kv bench --clients 64 --mix put:20,get:80
  kv cluster stop lab

exit status:
  0    done
  1    not found, something else held, or not served; kv get --absent-status 2
       gives a key that is not found a status of its own
  74   the node's data cannot be read or written
  254  bad arguments or configuration
"""


def main(argv: list[str] | None = None) -> int:
    """Returns the exit status."""
    words = sys.argv[1:] if argv is None else argv
    answer_shell(_parser, {"level": _levels, "steps": _steps})
    parser = _parser(words)
    program: list[str] = []
    if words and words[0] in RUN_PROGRAMS and "--" in words:  # argparse takes no options before such a list
        words, program = words[: words.index("--")], words[words.index("--") + 1 :]
    args = parser.parse_args(words, argparse.Namespace(program=program))
    if args.command == "cas" and len(args.values) != (1 if args.absent else 2):
        parser.error("cas takes KEY EXPECT VALUE, or KEY --absent VALUE")
    interrupt.raise_from_now()
    try:
        if hasattr(args, "at_once"):
            return int(args.at_once(args))
        from stormcellar.store.cli import session  # the command's module has imported it

        return session.run(args.run, args)
    except InvalidInput as error:
        from stormcellar.store.cli.output import Output  # `kv --help` does not need it

        code = getattr(error, "code", "bad-request")
        return Output(getattr(args, "json", False)).fail(str(error), code, True, EXIT_BAD_ARGUMENTS)


def _parser(words: list[str]) -> Parser:
    """With the arguments of the command in `words` only, as the other modules take long to import."""
    parser = Parser(
        prog="kv",
        description="Run a node of the store, or send requests to one.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add_version(parser)
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    if words and words[0] in COMMANDS:
        module = import_module(f"stormcellar.store.cli.{COMMANDS[words[0]].module}")
        module.add_commands(commands, EXAMPLES)
    else:
        for name in COMMANDS:
            command(commands, name)
    return parser


def _levels(prefix: str) -> Iterable[str]:
    from stormcellar.levels import NAMES

    return NAMES


def _steps(prefix: str) -> Iterable[str]:
    from stormcellar.store.client.jsonform import VERBS

    return VERBS
