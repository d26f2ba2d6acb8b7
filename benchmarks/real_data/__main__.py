"""`python -m benchmarks.real_data` prints a row of Markdown as each phase finishes.

It needs Linux and about 15 GB of disk space. For a smaller trial, name the number of keys, their size and the
phases, as in `50000x100 --phases join --systems store`.

A move only ends when the old owners have dropped their replicas. The command fails if a phase does not
finish, an acknowledged write is lost, a running node is declared dead, or a node of the store exceeds its
documented memory.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Final

from benchmarks.bench_store import DISK, LEVELS
from benchmarks.real_data.data import Data
from benchmarks.real_data.for_etcd import Etcd
from benchmarks.real_data.for_store import Store
from benchmarks.real_data.servers import PhaseFailed, Servers
from benchmarks.real_data.trial import PHASES, Figures, System, measure
from stormcellar.store.client import StoreError
from stormcellar.store.core.messages import VALUE_BYTES_MAX
from stormcellar.whole_number import whole

FULL_SIZE: Final = (Data(1_000, 1_000_000), Data(1_000_000, 100))
SYSTEMS: Final = ("store", "etcd")
NEEDS: Final = {"leave": "join", "restore": "dump"}
HEADINGS: Final = (
    *("system", "phase", "wall s", "CPU s", "peak MB of each node", "limit MB"),
    *("writes", "failed", "lost", "declared dead"),
)


def main(words: list[str]) -> int:
    """Returns 1 if a phase has failed, lost a write, declared a live node dead or used too much memory."""
    args = _parse(words)
    phases = {"load", *args.phases, *[NEEDS[phase] for phase in args.phases if phase in NEEDS]}
    args.folder.mkdir(parents=True, exist_ok=True)
    status = 0
    for data in args.data:
        print(f"\n{data}\n\n| {' | '.join(HEADINGS)} |\n{'|---' * len(HEADINGS)}|", flush=True)
        for name in args.systems:
            folder = Path(tempfile.mkdtemp(prefix=f"real-data-{name}-", dir=args.folder))
            if _run(name, folder, data, args.level, phases):
                shutil.rmtree(folder)
            else:
                print(f"The trial has failed. Its logs and data are in {folder}.", file=sys.stderr)
                status = 1
    return status


def _run(name: str, folder: Path, data: Data, level: str, phases: set[str]) -> bool:
    is_sound = True
    try:
        with closing(Servers(folder)) as servers:
            system: System = Store(servers, data, level) if name == "store" else Etcd(servers, data)
            with closing(system):
                for figures in measure(system, servers, data, phases):
                    print(_row(figures), flush=True)
                    is_sound = is_sound and figures.is_sound
    except (PhaseFailed, StoreError) as error:
        print(error, file=sys.stderr)
        return False
    return is_sound


def _row(figures: Figures) -> str:
    counts = (figures.limit_mb, figures.acknowledged, figures.failed, figures.lost, figures.false_deaths)
    cells = [figures.system, figures.phase, f"{figures.wall_s:.1f}", f"{figures.cpu_s:.1f}"]
    cells.append(", ".join(map(str, figures.peaks_mb.values())))
    cells += ["-" if count is None else f"{count:,}" for count in counts]
    return f"| {' | '.join(cells)} |"


def _parse(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.real_data")
    add = parser.add_argument
    add(
        "data",
        metavar="KEYSxBYTES",
        nargs="*",
        type=_data,
        default=FULL_SIZE,
        help="(default: 1000x1000000 1000000x100)",
    )
    add("--level", choices=LEVELS, default=LEVELS[0], help="the level of the store's keys")
    add("--phases", nargs="+", choices=PHASES, default=PHASES, help="these, and the phases that they need")
    add("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    add("--folder", type=Path, default=DISK, help=f"where the nodes keep their data (default: {DISK})")
    args = parser.parse_args(words)
    if sys.platform != "linux":
        parser.error("this benchmark needs Linux, which records the peak memory of each process")
    if "etcd" in args.systems and not (shutil.which("etcd") and shutil.which("etcdctl")):
        parser.error("install etcd and etcdctl, or pass --systems store")
    return args


def _data(text: str) -> Data:
    keys, _, value_bytes = text.partition("x")
    return Data(whole(1, 10**9)(keys), whole(1, VALUE_BYTES_MAX)(value_bytes))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
