"""The nightly runs of the bundled store on one cluster. `make nightly-sim` and its relatives call this.

    python -m tests.nightly_runs sim --size medium --seed 7

Exits with 1 unless every run is valid. A violation or a failure counts at once. An unknown or vacuous run has
shown nothing either way, which happens when a seed is unlucky or the machine is busy. So a longer run follows
it, and only several of those in a row are an error.
"""

from __future__ import annotations

import argparse
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

VERDICTS = {0: "valid", 1: "invalid", 2: "unknown", 3: "vacuous"}
"""By the exit code of `harness run`. Any other code means that the run failed."""
INCONCLUSIVE = ("unknown", "vacuous")
ATTEMPTS = 3
JUNIT = Path("runs/junit")
SIZES = ("small", "medium", "full")
SHORTEST_S = {"sim": 30, "local": 6, "netns": 6, "vagrant": 30}
"""The time limit of a small run."""


class Run(NamedTuple):
    workload: str
    level: str
    faults: str
    time_limit_s: int
    options: str = ""
    """Further options, such as those for its values and its preloaded keys."""

    def words(self, cluster: str, seed: int) -> list[str]:
        """The arguments of `harness`."""
        return [
            *("run", "--cluster", cluster, "--workload", self.workload, "--level", self.level),
            *("--faults", self.faults, "--time-limit", str(self.time_limit_s), "--seed", str(seed)),
            *self.options.split(),
        ]


LARGE_VALUES = "--value-size 1MiB --preload-keys 200 --rate 5 --concurrency 5 --op-timeout 5"
MANY_KEYS = "--value-size 100 --preload-keys 10000"
FOR_EMULATION = "--value-size 256KiB --preload-keys 40 --rate 4 --concurrency 3 --op-timeout 10"
THROUGH_REDIS = "--system store-redis"
WORKLOADS_OF_REDIS = ("register", "kv", "set", "list-append", "rw-register", "bank", "counter", "queue")

RUNS = {
    "sim": (
        Run("register", "linearizable", "partition,kill,pause,clock", 300),
        Run("register", "linearizable", "packets,power,disk", 300),
        Run("register", "linearizable", "membership,kill", 300),
        Run("register", "linearizable", "strobe,drift,rot", 300),
        Run("register", "linearizable", "clients,restart", 300),
        Run("register", "linearizable", "step", 300),
        Run("kv", "quorum", "power-step", 300),
        Run("register", "linearizable", "power-stall", 300),
        Run("kv", "quorum", "partition,kill,pause", 300),
        Run("kv", "quorum,sloppy", "partition,kill,pause", 300),
        Run("kv", "quorum", "membership,packets", 300),
        Run("set", "quorum", "partition,kill,pause", 300),
        Run("set-full", "linearizable", "partition,kill,pause", 120),
        Run("set-full", "quorum", "packets,power", 120),
        Run("counter", "linearizable", "partition,kill,pause", 120),
        Run("queue", "linearizable", "partition,kill,pause", 120),
        Run("cart", "quorum", "partition,kill,pause", 300),
        Run("sessions", "linearizable", "partition,kill,pause", 120),
        Run("monotonic", "linearizable", "partition,kill,clock", 120),
        Run("unique-ids", "linearizable", "partition,kill,pause", 120),
        Run("list-append", "linearizable", "partition,kill,pause,clock", 300),
        Run("rw-register", "linearizable", "partition,kill,pause", 120),
        Run("bank", "linearizable", "partition,kill,pause", 120),
        Run("stream", "linearizable", "partition,kill,pause,clock", 120),
        Run("lock", "linearizable", "partition,kill,pause,clock", 120),
        Run("revisions", "linearizable", "partition,kill,pause,clock", 120),
        Run("expiry", "linearizable", "partition,kill,pause", 120),
        Run("watch", "linearizable", "partition,kill,pause,clock", 120),
        Run("stale-reads", "linearizable", "partition,kill,pause", 120),
        Run("incr", "linearizable", "partition,kill,pause,clock", 120),
        Run("read-model", "linearizable", "partition,kill,pause,clock", 120),
        Run("backup", "linearizable", "partition,kill,pause,clock", 120),
        Run("register", "linearizable", "membership,kill", 120, LARGE_VALUES),
        Run("kv", "quorum", "partition,kill,pause", 120, LARGE_VALUES),
        Run("watch", "linearizable", "partition,kill,rot", 120, LARGE_VALUES),
        Run("kv", "quorum", "membership,partition", 120, MANY_KEYS),
    ),
    "local": (
        Run("register", "linearizable", "partition", 300),
        Run("register", "linearizable", "kill,pause", 300),
        Run("register", "linearizable", "partition,kill,pause,membership", 300),
        Run("register", "linearizable", "stress,restart", 120),
        Run("register", "linearizable", "reset,slow,disconnect", 120),
        Run("kv", "quorum", "partition,kill,pause", 300),
        Run("set-full", "linearizable", "partition,kill,pause", 120),
        Run("queue", "linearizable", "partition,kill,pause", 120),
        Run("list-append", "linearizable", "partition,kill,pause", 120),
        Run("cart", "quorum", "partition,kill,pause", 300),
        Run("register", "linearizable", "membership,kill", 120, LARGE_VALUES),
        Run("kv", "quorum", "membership,partition", 120, MANY_KEYS),
    ),
    "netns": (
        Run("register", "linearizable", "partition,kill,pause,clock", 300),
        Run("register", "linearizable", "disk,power,kill", 300),
        Run("register", "linearizable", "packets:loss,strobe,drift", 300),
        Run("register", "linearizable", "clients,files,stress,restart,membership", 300),
        Run("kv", "quorum", "partition,kill,pause", 300),
        Run("set-full", "linearizable", "partition,kill,pause", 120),
        Run("kv", "quorum", "partition,kill,pause", 120, LARGE_VALUES),
        *[
            Run(name, "linearizable", "partition,clock,kill", 90, THROUGH_REDIS)
            for name in WORKLOADS_OF_REDIS
        ],
    ),
    "vagrant": (
        Run("register", "linearizable", "partition,clock,kill", 60, FOR_EMULATION),
        # Namespaces share the kernel of this machine, which may lack the module for delays.
        Run("register", "linearizable", "packets", 60),
    ),
}


def runs_of(cluster: str, size: str) -> list[Run]:
    """The size `medium` has every run for a tenth of its time, and `small` has only the first run."""
    runs, shortest_s = RUNS[cluster], SHORTEST_S[cluster]
    if size == "small":
        return [runs[0]._replace(time_limit_s=shortest_s)]
    if size == "medium":
        return [run._replace(time_limit_s=max(run.time_limit_s // 10, shortest_s)) for run in runs]
    return list(runs)


def harness(words: list[str]) -> int:
    print(f"$ harness {shlex.join(words)}", flush=True)
    return subprocess.run([sys.executable, "-m", "stormcellar.harness", *words], check=False).returncode


def verdicts_of(run: Run, cluster: str, seed: int, play: Callable[[list[str]], int] = harness) -> list[str]:
    """Makes the run until it is conclusive, each time for twice as long. Returns each attempt's verdict."""
    verdicts = []
    for attempt in range(ATTEMPTS):
        longer = run._replace(time_limit_s=run.time_limit_s * 2**attempt)
        code = play([*longer.words(cluster, seed), "--junit", str(JUNIT / f"{cluster}-{seed}.xml")])
        verdicts.append(VERDICTS.get(code, f"failed with exit code {code}"))
        if verdicts[-1] not in INCONCLUSIVE:
            break
    return verdicts


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.nightly_runs")
    parser.add_argument("cluster", choices=RUNS)
    parser.add_argument("--size", choices=SIZES, default="full")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the first run; the others count on")
    args = parser.parse_args()
    JUNIT.mkdir(parents=True, exist_ok=True)
    passed, failed = [], []
    for seed, run in enumerate(runs_of(args.cluster, args.size), args.seed):
        began_s = time.monotonic()
        verdicts = verdicts_of(run, args.cluster, seed)
        command = shlex.join(run.words(args.cluster, seed))
        line = f"{', then '.join(verdicts)} after {time.monotonic() - began_s:.0f} s: harness {command}"
        (passed if verdicts[-1] == "valid" else failed).append(line)
    print("", *passed, *failed, sep="\n")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
