"""The names of all commands, each with its module and a line of help: `kv --help` imports none of the
modules, and a command only its own."""

from __future__ import annotations

import argparse
from typing import Final, NamedTuple, NoReturn

from stormcellar.escape import print_error

EXIT_BAD_ARGUMENTS: Final = 254


class Command(NamedTuple):
    """A module in this package, which has a function `add_commands`."""

    module: str
    help: str


COMMANDS: Final = {
    "node": Command("node", "run a node until SIGTERM or ctrl-C"),
    "get": Command("data", "print the value of a key, or of several keys line by line"),
    "put": Command("data", "set a key"),
    "cas": Command("data", "set a key if it has the expected value"),
    "delete": Command("data", "remove a key, or all keys with a prefix"),
    "expire": Command("data", "let a linearizable key expire after some time, or never"),
    "incr": Command("data", "add to a number and print the sum, or add to a counter"),
    "add": Command("data", "add elements to a set"),
    "remove": Command("data", "remove elements from a set"),
    "set": Command("data", "set fields of a map"),
    "unset": Command("data", "remove fields of a map"),
    "inspect": Command("data", "show the copy of a key on each replica"),
    "scan": Command("scan", "list the keys with a prefix, and their content"),
    "txn": Command("transactions", "read and change several keys, all or nothing"),
    "watch": Command("coordination", "print a key, or all with a prefix, and then each change"),
    "lock": Command("coordination", "hold a lock while a program runs"),
    "elect": Command("coordination", "wait to become the leader, and stay it while a program runs"),
    "leader": Command("coordination", "print the leader of an election, or the holder of a lock"),
    "lease": Command("coordination", "keep a key only while a program runs"),
    "append": Command("streams", "add an event to a stream"),
    "read": Command("streams", "print the events of a stream"),
    "follow": Command("streams", "print the events of several streams as they come"),
    "dump": Command("backup", "print all keys, of every kind, for a backup"),
    "load": Command("backup", "write the keys of a dump into a cluster"),
    "restore": Command("restore_directories", "make copies of the data directories a cluster of their own"),
    "salvage": Command("salvage", "print a dump of what stopped nodes hold, if their cluster is lost"),
    "status": Command("operate", "show the state of a node"),
    "ring": Command("operate", "show owners, their shares, and changes in progress"),
    "repair": Command("operate", "compare a node with all others now, and repair differences"),
    "scrub": Command("operate", "read all records of a node now, and repair damaged ones"),
    "found": Command("operate", "begin a new cluster, whose first nodes run with empty directories"),
    "join": Command("operate", "make a running node an owner, and wait until it is one"),
    "leave": Command("operate", "remove an owner; a live one hands over its data first"),
    "replace": Command("operate", "replace an owner, dead or alive, by a running node"),
    "abandon": Command("abandon", "give up the keys whose only replica was on a lost node"),
    "resolve": Command("operate", "decide a two-phase transaction whose coordinator is lost"),
    "bucket": Command("operate", "create a bucket for the keys NAME/..."),
    "bench": Command("bench", "measure rates and latencies of a cluster under load"),
    "cluster": Command("lab", "create and run a cluster on this machine"),
    "certs": Command("certificates", "make certificates for nodes and clients"),
}
RUN_PROGRAMS: Final = ("lock", "elect", "lease")
"""The commands that take a program after `--`."""


class Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        print_error(self.prog, f"{message} (see {self.prog} --help)")
        raise SystemExit(EXIT_BAD_ARGUMENTS)


def command(
    commands: argparse._SubParsersAction[Parser],
    name: str,
    epilog: str = "",
    help: str = "",
    **defaults: object,
) -> Parser:
    """The parser of a command; `help` only for those that are not in `COMMANDS`. `defaults` has the function
    `run`, which gets a `CommandSession`, or `at_once`, which gets the arguments."""
    help = help or COMMANDS[name].help
    parser = commands.add_parser(
        name,
        help=help,
        description=help[0].upper() + help[1:] + ".",
        epilog=epilog,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.set_defaults(**defaults)
    return parser
