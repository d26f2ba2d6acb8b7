"""The checks that `harness fuzz --sweep only` makes in a minute of CPU time, counting all its processes.

Needs Linux, and the servers on the `PATH`. A server that cannot be swept gets the reason in its row.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from rich.table import Table
from rich.text import Text

from benchmarks.process_tree import measure
from stormcellar.harness.servers.findings.journal import Journal

SYSTEMS = ("redis", "nats", "etcd", "postgresql")
SECONDS = 120


def table() -> Table:
    result = Table(title=f"Sweeps of {SECONDS} s")
    for heading in ("server", "kinds of state seen", "checks", "CPU seconds", "checks per CPU minute"):
        result.add_column(heading, justify="right")
    for system in SYSTEMS:
        result.add_row(system, *map(Text, row(system)))
    return result


def row(system: str) -> list[str]:
    command = f"fuzz --system {system} --sweep only --seed 1 --jobs 1 --time {SECONDS}"
    with TemporaryDirectory() as folder:
        used = measure(
            [sys.executable, "-m", "stormcellar.harness", *command.split()], Path(folder), os.environ
        )
        searches = Path(folder).glob("runs/fuzz/*")
        tries = [number for search in searches for number in Journal(search).crash_points.tries.values()]
    if not tries:
        return [used.output]
    return [f"{figure:,.0f}" for figure in (len(tries), sum(tries), used.cpu_s, 60 * sum(tries) / used.cpu_s)]
