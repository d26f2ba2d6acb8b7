"""`harness serve`: a web server for recorded runs."""

from __future__ import annotations

import argparse
import errno
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from stormcellar.escape import one_line
from stormcellar.harness.commands.web_server.server import Server
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.records import run_dir
from stormcellar.loopback import is_loopback

HOST: Final = "127.0.0.1"
PORT: Final = 8080
EPILOG: Final = """examples:
  harness serve                   the runs below runs/, at http://127.0.0.1:8080/
  harness serve --port 0          on a free port, which is printed
  harness serve --host 0.0.0.0    also for other machines, without a login
"""


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.description = "Show recorded runs in a browser, until you press Ctrl-C."
    parser.epilog = EPILOG
    add = parser.add_argument
    add(
        "--port",
        type=int,
        default=PORT,
        metavar="N",
        help="port, or 0 for any free one (default: %(default)s)",
    )
    add("--host", default=HOST, metavar="ADDRESS", help="address to listen on (default: %(default)s)")
    add(
        "--runs",
        type=Path,
        default=run_dir.ROOT,
        metavar="DIR",
        help="the directory of recorded runs (default: %(default)s)",
    )


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    if not 0 <= args.port <= 65535:
        raise PlanError(f"--port is {args.port}; allowed: a whole number from 0 to 65535")
    if not args.runs.is_dir():
        raise PlanError(f"--runs: {args.runs} is not a directory; `harness run` creates {run_dir.ROOT}/")
    try:
        server = Server(args.runs, args.host, args.port)
    except OSError as error:
        where = f"{args.host}, port {args.port}"
        remedy = "; --port 0 takes any free port" if error.errno == errno.EADDRINUSE else ""
        raise PlanError(f"cannot listen on {where}: {error.strerror or error}{remedy}") from None
    with server:
        print(f"serving {one_line(args.runs)} at {server.url} (ctrl-C stops it)", flush=True)
        if not is_loopback(args.host):
            print("warning: there is no login; every client that can connect can read all runs", flush=True)
        try:
            server.serve_forever()
        except KeyboardInterrupt:
            pass
    return 0
