"""Measures the failover of each bundled system with its vendor's timeouts, after a partition and after a
kill.

    sudo python -m benchmarks.failovers [SYSTEM ...]
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, NamedTuple

from stormcellar.checkers.formats import read_history
from stormcellar.harness.definitions.database import lookup

SITUATIONS: Final = ("partition:isolate@{}", "kill:{}")
HOLD_S: Final = 10
"""For a system without a leader, whose faults would otherwise end after a few changes."""


class Subject(NamedTuple):
    system: str
    options: tuple[str, ...] = ()
    target: str = "primary"


SUBJECTS: Final = {
    "Patroni, asynchronous": Subject("patroni"),
    "Patroni, synchronous": Subject("patroni", ("--set", "synchronous=true")),
    "Redis with Sentinel": Subject("redis"),
    "Redis Cluster": Subject("redis-cluster"),
    "Valkey's cluster": Subject("valkey-cluster"),
    "MongoDB": Subject("mongodb"),
    "MySQL Group Replication": Subject("mysql"),
    "ZooKeeper": Subject("zookeeper"),
    "NATS JetStream": Subject("nats"),
    "etcd": Subject("etcd"),
    "PySyncObj": Subject("pysyncobj"),
    "our store": Subject("store", ("--fault-interval", str(2 * HOLD_S)), "n1"),
}


def run(subject: Subject, situation: str, folder: str) -> dict[str, Any]:
    timeouts = lookup.search_timeouts(lookup.create(subject.system), "vendor_timeouts")
    words = [sys.executable, "-m", "stormcellar.harness", "run", "--json", "--system", subject.system]
    words += ["--cluster", "netns", "--workload", "set", "--rate", "200", "--op-timeout", "1", "--seed", "1"]
    words += ["--time-limit", "1", "--situation", situation.format(subject.target)]
    if "cluster" not in subject.system:  # their three shards need more nodes
        words += ["--nodes", "3"]
    for name, value in timeouts.items():
        words += ["--set", lookup.as_setting(name, value)]
    done = subprocess.run([*words, *subject.options], cwd=folder, capture_output=True, text=True, check=False)
    if not done.stdout:
        raise SystemExit(done.stderr)
    return dict(json.loads(done.stdout))


def figures(result: dict[str, Any], folder: str) -> list[str]:
    """The time until the takeover, that of the refused writes, and the number of lost writes."""
    if failovers := result["failovers"]:
        took_s, refused_s, lost = (failovers[0][name] for name in ("took_s", "refused_s", "lost"))
        return [
            "?" if took_s is None else f"{took_s:.1f}",
            f"{refused_s:.1f}",
            "?" if lost is None else str(lost),
        ]
    if result["plan"]["has_failover"] or result["status"] != "valid":
        return [result["summary"], "", ""]
    history = read_history(Path(folder, result["run_dir"], "history.jsonl"))
    times_ns = [op.time for op in history if (op.type, op.f) == ("ok", "add")]
    return ["-", f"{max(later - earlier for earlier, later in pairwise(times_ns)) / 1e9:.1f}", "0"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("systems", nargs="*", help="the names of some systems, as for --system")
    chosen = parser.parse_args().systems
    print("| system | partition: took, s | refused, s | lost | kill: took, s | refused, s | lost |")
    print("|---|" + "---:|" * 6)
    for name, subject in SUBJECTS.items():
        if chosen and subject.system not in chosen:
            continue
        with tempfile.TemporaryDirectory() as folder:
            cells = [cell for each in SITUATIONS for cell in figures(run(subject, each, folder), folder)]
        print(f"| {name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
