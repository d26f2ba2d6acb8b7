"""The command `kv node`."""

from __future__ import annotations

import argparse
import os
import signal
import sys
from pathlib import Path
from typing import Final

from stormcellar.store.cli.commands import Parser, command
from stormcellar.store.cli.output import print_error
from stormcellar.store.config import load, reference

ENGINE: Final = "rocksdict"
BEHAVIOUR: Final = """\
A node prints one line of JSON when it is ready. SIGHUP reloads its certificates,
and SIGTERM or SIGINT stops it. If its disk hangs, it gives up after 10 seconds,
and exits with 74, or after 15 seconds with 1 if it cannot even log that. A node
that hangs while it reads needs SIGKILL, which loses no acknowledged write."""


def run(args: argparse.Namespace) -> int:
    config = load(args.config)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # until the node has certificates to reload
    try:
        from stormcellar.store.node_process import serve  # so that `kv node --help` needs no engine
    except ModuleNotFoundError as error:
        if error.name != ENGINE:
            raise
        python = ".".join(map(str, sys.version_info[:2]))
        return print_error(
            f"a node keeps its data with {ENGINE}, which is not installed here. It may have no build for "
            f"Python {python} yet; then run nodes with an earlier Python"
        )
    os.umask(0o077)  # the storage engine makes files readable by all otherwise
    return serve(config, args.die_with_parent)


def add_commands(commands: argparse._SubParsersAction[Parser], epilog: str) -> None:
    keys = f"FILE with all keys and their default values:\n\n{reference()}"
    node = command(commands, "node", f"{BEHAVIOUR}\n\n{keys}", at_once=run)
    node.add_argument("--config", metavar="FILE", type=Path, required=True, help="its configuration, TOML")
    node.add_argument("--die-with-parent", action="store_true", help=argparse.SUPPRESS)
