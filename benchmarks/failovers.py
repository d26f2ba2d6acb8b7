"""Plays a default drill on five systems, and prints the outage and the lost writes of each incident.

    sudo python -m benchmarks.failovers [NAME ...]

The runs stay in `runs/drill/`, so that you can compare their rows with the servers' logs in `nodes/`.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import time
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import msgspec

from stormcellar.checkers.incidents.rows import IncidentRow
from stormcellar.harness.commands.drills.incidents import NAMES
from stormcellar.harness.one_run.report.drill_table import figures_of

SUBJECTS: Final = {
    "patroni": ("--system", "patroni"),
    "synchronous": ("--system", "patroni", "--set", "synchronous=true"),
    "sentinel": ("--system", "redis"),
    "etcd": ("--system", "etcd"),
    "store": ("--cluster", "netns", "--nodes", "3"),
}


class Drilled(NamedTuple):
    """`cells` has the figures of each incident that was played."""

    cells: Mapping[str, str]
    minutes: float


def drill(subject: str) -> Drilled:
    words = [sys.executable, "-m", "stormcellar.harness", "drill", "--json", "--seed", "1"]
    began_s = time.monotonic()
    done = subprocess.run([*words, *SUBJECTS[subject]], capture_output=True, text=True, check=False)
    minutes = (time.monotonic() - began_s) / 60
    if not done.stdout:
        raise SystemExit(done.stderr)
    result = json.loads(done.stdout)
    print(f"{subject}: {result['status']}, in {result['run_dir']}", file=sys.stderr, flush=True)
    played = [incident for incident in result["drill"]["incidents"] if incident["outcome"] == "played"]
    return Drilled({incident["name"]: cell_of(incident["row"]) for incident in played}, minutes)


def cell_of(row: Mapping[str, Any]) -> str:
    """Such as `11.3 (167)`, or only the seconds if nothing was lost."""
    outage = figures_of(msgspec.convert(row, IncidentRow))["outage_s"].replace(" s", "")
    if row["lost"] == 0:
        return outage
    return f"{outage} ({'?' if row['lost'] is None else format(row['lost'], ',')})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("subjects", nargs="*", metavar="NAME", help=f"some of {', '.join(SUBJECTS)}")
    chosen = parser.parse_args().subjects or list(SUBJECTS)
    if unknown := set(chosen) - SUBJECTS.keys():
        parser.error(f"there is no drill called {min(unknown)}; allowed: {', '.join(SUBJECTS)}")
    drills = [drill(subject) for subject in chosen]
    print(f"| incident | {' | '.join(chosen)} |")
    print("|---|" + "---:|" * len(chosen))
    for name in NAMES:
        print(f"| {name} | {' | '.join(each.cells.get(name, '') for each in drills)} |")
    print(f"| minutes | {' | '.join(f'{each.minutes:.1f}' for each in drills)} |")


if __name__ == "__main__":
    main()
