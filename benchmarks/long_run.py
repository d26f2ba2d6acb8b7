"""The memory and the CPU time of a long run, and how soon it reports a loss.

    python -m benchmarks.long_run --duration 2h

It runs `set-full` on three nodes of etcd, under the default faults and at the default rate. In the second
half, it deletes a set of the second round behind the clients' backs, and later a set of the round that has
just begun, which is the longest that a loss can wait for the end of its round.

The memory is the largest sum of the resident sizes of the harness and its child processes, apart from etcd.
The CPU time is that of the same processes, over the whole rounds in the first and in the last ten minutes, or
in the first and the last third of a shorter run. The readings at the end are left out. It exits with 1 if a
figure misses its aim.
"""

from __future__ import annotations

import argparse
import json
import re
import subprocess
import sys
import threading
import time
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from tempfile import mkdtemp
from typing import Final, NamedTuple

import psutil
from rich.console import Console
from rich.table import Table

from stormcellar.duration import parse_seconds
from stormcellar.harness.core.records.rounds import Reading, dir_of, read_records, readings_in
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.servers import read_servers
from stormcellar.harness.core.records.stored_history import StoredHistory
from stormcellar.systems.clients.etcd import encoded, post

RUN: Final = "run --system etcd --cluster local --nodes 3 --workload set-full --seed 1"
POLL_S: Final = 0.2
WINDOW_S: Final = 600.0
OLD_AT, CURRENT_AT = 0.55, 0.65
"""The shares of the duration after which the losses are planted."""
MEMORY_MB_MAX: Final = 300
GROWTH_MAX: Final = 0.2
DELAY_S_MAX: Final = 180
VERDICT: Final = re.compile(r"(?:the reading of )?round (\d+)( after round \d+)? is (\w+) at ")


class Judged(NamedTuple):
    """A line that reports a round, with the times at which it was printed."""

    number: int
    is_reread: bool
    status: str
    at_s: float
    cpu_s: float


class Loss(NamedTuple):
    number: int
    at_s: float


@dataclass
class Watch:
    """Follows the process of the harness, whose output it passes on."""

    harness: subprocess.Popen[str]
    began_s: float = field(default_factory=time.monotonic)
    judged: list[Judged] = field(default_factory=list)
    peak_mb: float = 0.0
    peak_with_servers_mb: float = 0.0
    _cpu_s: dict[int, float] = field(default_factory=dict)

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self.began_s

    def read_output(self) -> None:
        assert self.harness.stdout is not None
        for line in self.harness.stdout:
            if match := VERDICT.match(line):
                self.sample()
                cpu_s = sum(self._cpu_s.copy().values())
                self.judged.append(Judged(int(match[1]), bool(match[2]), match[3], self.elapsed_s, cpu_s))
                print(f"{self.peak_mb:4.0f} MB, {cpu_s:6.0f} CPU s: {line[:200].rstrip()}", flush=True)

    def sample(self) -> None:
        own_mb = servers_mb = 0.0
        with suppress(psutil.Error):
            root = psutil.Process(self.harness.pid)
            for process in (root, *root.children(recursive=True)):
                with suppress(psutil.Error):
                    size_mb = process.memory_info().rss / 1e6
                    if process.name() == "etcd":
                        servers_mb += size_mb
                    elif process is root or process.cmdline() != root.cmdline():  # or it is about to exec
                        own_mb += size_mb
                        self._cpu_s[process.pid] = sum(process.cpu_times()[:2])
        self.peak_mb = max(self.peak_mb, own_mb)
        self.peak_with_servers_mb = max(self.peak_with_servers_mb, own_mb + servers_mb)


def plant(run: RunDir, number: int) -> bool:
    """Deletes a set to which this round has added something. Returns whether that has worked."""
    folder = dir_of(run, Reading(number))
    key = next((op.key for op in StoredHistory(folder.history) if (op.f, op.type) == ("add", "ok")), None)
    recorded = read_servers(folder)
    if key is None or recorded is None:
        return False
    for setup in recorded.servers.nodes.values():
        host, _, port = setup.address.rpartition(":")
        with suppress(OSError, HTTPException), closing(HTTPConnection(host, int(port), timeout=2)) as node:
            post(node, "kv/deleterange", {"key": encoded(key)}, {})
            return True
    return False


def follow(watch: Watch, run: RunDir, duration_s: float) -> tuple[Loss | None, Loss | None]:
    """Samples the run until it exits, and returns the losses in the old and in the current keys."""
    old = current = None
    awaited = 0
    while watch.harness.poll() is None:
        watch.sample()
        if watch.elapsed_s > OLD_AT * duration_s and current is None:
            latest = max([reading.number for reading in readings_in(run)], default=0)
            number = min(2, latest - 1)
            if old is None and number > 0 and plant(run, number):
                old = Loss(number, watch.elapsed_s)
            if old is not None and watch.elapsed_s > CURRENT_AT * duration_s:
                awaited = awaited or latest + 1
                if latest >= awaited and plant(run, latest):
                    current = Loss(latest, watch.elapsed_s)
        time.sleep(POLL_S)
    return old, current


def cpu_us_per_operation(judged: list[Judged], run: RunDir, from_s: float, until_s: float) -> float | None:
    """From the end of one round to the end of a later one, so that the start of the process is left out."""
    ends = [each for each in judged if not each.is_reread and from_s <= each.at_s <= until_s]
    if len(ends) < 2:
        return None
    numbers = range(ends[0].number + 1, ends[-1].number + 1)
    records = [record for record in read_records(run) if not record.after and record.number in numbers]
    return (ends[-1].cpu_s - ends[0].cpu_s) / sum(record.figures.total for record in records) * 1e6


def delay_s(judged: list[Judged], loss: Loss | None) -> float | None:
    if loss is None:
        return None
    reports = [each for each in judged if (each.number, each.status) == (loss.number, "invalid")]
    return reports[0].at_s - loss.at_s if reports else None


def rows_of(
    watch: Watch, run: RunDir, old: Loss | None, current: Loss | None
) -> list[tuple[str, str, str, bool]]:
    """Each figure with its value, its aim, and whether it has reached that."""
    ends_s = [each.at_s for each in watch.judged if not each.is_reread]
    window_s = min(WINDOW_S, ends_s[-1] / 3)
    first = cpu_us_per_operation(watch.judged, run, ends_s[0], ends_s[0] + window_s)
    last = cpu_us_per_operation(watch.judged, run, ends_s[-1] - window_s, ends_s[-1])
    is_steady = first is not None and last is not None and abs(last / first - 1) <= GROWTH_MAX
    old_s, current_s = delay_s(watch.judged, old), delay_s(watch.judged, current)
    planted = {loss.number for loss in (old, current) if loss}
    others = [each for each in watch.judged if each.status != "valid" and each.number not in planted]

    def shown(value: float | None, unit: str) -> str:
        return "not seen" if value is None else f"{value:,.0f} {unit}"

    is_soon = current_s is not None and current_s <= DELAY_S_MAX
    return [
        ("peak memory", shown(watch.peak_mb, "MB"), f"{MEMORY_MB_MAX} MB", watch.peak_mb < MEMORY_MB_MAX),
        ("the same with etcd", shown(watch.peak_with_servers_mb, "MB"), "", True),
        (f"CPU time of an operation in the first {window_s:.0f} s", shown(first, "µs"), "", True),
        (f"the same in the last {window_s:.0f} s", shown(last, "µs"), "within a fifth", is_steady),
        ("until a loss in the current keys is reported", shown(current_s, "s"), f"{DELAY_S_MAX} s", is_soon),
        ("until a loss in old keys is reported", shown(old_s, "s"), "by the end", old_s is not None),
        ("other rounds and readings that are not valid", f"{len(others)} of {len(watch.judged)}", "", True),
    ]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.long_run")
    parser.add_argument("--duration", type=parse_seconds, default=7200.0, help="(default: 2h)")
    parser.add_argument("options", nargs="*", help="further options of harness run, after --")
    args = parser.parse_args()
    folder = Path(mkdtemp(prefix="long-run-"))
    print(f"the run is kept in {folder}", flush=True)
    words = [sys.executable, "-m", "stormcellar.harness", *RUN.split(), "--time-limit", f"{args.duration:g}"]
    with subprocess.Popen([*words, *args.options], cwd=folder, stdout=subprocess.PIPE, text=True) as harness:
        watch, run = Watch(harness), RunDir(folder / "runs/latest")
        reader = threading.Thread(target=watch.read_output)
        reader.start()
        old, current = follow(watch, run, args.duration)
        reader.join()
    if not watch.judged or not run.results.is_file():
        print(
            f"the run has exited with {harness.returncode}, without any verdict on a round", file=sys.stderr
        )
        return 255
    results = json.loads(run.results.read_text())
    table = Table(
        "figure", "measured", "aim", "", title=f"{results['duration_s']:,.0f} s of set-full on etcd"
    )
    rows = rows_of(watch, run, old, current)
    for *cells, is_reached in rows:
        table.add_row(*cells, "" if is_reached else "MISSED")
    Console(width=110).print(table)
    is_whole = results["duration_s"] >= args.duration and not results["failures"]
    if not is_whole:
        print(f"the run has ended early: {results['summary']}")
    return 0 if is_whole and all(is_reached for *_, is_reached in rows) else 1


if __name__ == "__main__":
    sys.exit(main())
