"""Measures the CPU time of all processes until a search reports each known bug.

Both checkouts search at the same time, so that they have the same load. A search is interrupted at its last
bug, or at the limit of its target. A miss counts as that limit.
"""

from __future__ import annotations

import re
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from rich.table import Table

from benchmarks.process_tree import TaskClock
from benchmarks.search_time.checkout import ROOT, Checkout

FOUND: Final = ", found "
POLL_S: Final = 0.2


class Target(NamedTuple):
    """`bugs` has a pattern for the name of each bug's finding. The `program` is the server, or else the
    compiler for a `planted` one."""

    options: str
    program: str
    bugs: Mapping[str, str]
    seeds: int
    limit_s: float
    planted: str = ""


def _planted(bug: str, server: str, limit_s: float) -> Target:
    options = f"--system benchmarks.planted.{server}:{server.title()} --sweep off --jobs 2"
    return Target(options, "cc", {bug: "."}, 3, limit_s, server)


TARGETS: Final = {
    "redis": Target(
        "--system redis --deployments off",
        "redis-server",
        {"redis-14963": "consumers", "redis-14794": "idmp-"},
        seeds=2,
        limit_s=150,
    ),
    "etcd": Target("--system etcd", "etcd", {"etcd-18667": "replicas differ|revision"}, seeds=2, limit_s=150),
    "PAUSED_LEADER": _planted("PAUSED_LEADER", "raft", 90),
    "WIPED_VOTER": _planted("WIPED_VOTER", "raft", 90),
    "SNAPSHOT_REPLAY": _planted("SNAPSHOT_REPLAY", "streams", 40),
}


def table(checkouts: Sequence[Checkout], rows: Collection[str], seeds: int | None) -> Table:
    result = Table("bug", *[each.name for each in checkouts], title="CPU seconds until a bug is reported")
    totals = [0.0] * len(checkouts)
    for name, target in [(name, target) for name, target in TARGETS.items() if name in rows]:
        if shutil.which(target.program) is None:
            result.add_row(name, f"not measured, because there is no {target.program}")
            continue
        print(f"searching {name}", file=sys.stderr)
        with ThreadPoolExecutor(len(checkouts)) as threads:
            by_seed = [
                list(threads.map(partial(search, target=target, seed=1000 * number), checkouts))
                for number in range(1, 1 + (seeds or target.seeds))
            ]
        for bug in target.bugs:
            cells = []
            for position, searches in enumerate(zip(*by_seed, strict=True)):
                totals[position] += sum(found.get(bug, target.limit_s) for found in searches)
                times = [
                    f"{found[bug]:.0f}" if bug in found else f"> {target.limit_s:g}" for found in searches
                ]
                cells.append(", ".join(times))
            result.add_row(bug, *cells)
    result.add_row("together", *[f"{total:.0f}" for total in totals])
    return result


def search(checkout: Checkout, target: Target, seed: int) -> dict[str, float]:
    """The CPU seconds for each bug that was reported within the limit."""
    with TemporaryDirectory() as folder:
        words = checkout.harness(f"fuzz {target.options} --time 10m --seed {seed}")
        if target.planted:
            source, program = ROOT / f"benchmarks/planted/{target.planted}.c", Path(folder, "server")
            subprocess.run(
                ["cc", "-O1", *[f"-D{bug}" for bug in target.bugs], "-o", program, source], check=True
            )
            words += ["--set", f"program={program}"]
        return reports_of(words, Path(folder), checkout.environment, target)


def reports_of(
    words: Sequence[str], folder: Path, environment: Mapping[str, str], target: Target
) -> dict[str, float]:
    """Raises RuntimeError if the search gives up by itself, because that would pass for a miss."""
    found, lines = dict[str, float](), list[str]()
    with (
        closing(TaskClock()) as clock,
        subprocess.Popen(
            words, cwd=folder, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ) as child,
    ):

        def read() -> None:
            for line in child.stdout or ():
                lines.append(line)
                for bug, pattern in target.bugs.items():
                    if re.search(pattern, line.partition(FOUND)[2]) and clock.seconds() <= target.limit_s:
                        found.setdefault(bug, clock.seconds())

        reader = threading.Thread(target=read)
        reader.start()
        while child.poll() is None and len(found) < len(target.bugs) and clock.seconds() < target.limit_s:
            with suppress(subprocess.TimeoutExpired):
                child.wait(POLL_S)
        exit_code = child.poll()
        child.send_signal(signal.SIGINT)
        reader.join()
    if exit_code not in (None, 0, 1):
        raise RuntimeError(f"{' '.join(words)} exited with {exit_code}:\n{''.join(lines[-10:])}")
    return found
