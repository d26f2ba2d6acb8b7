"""Many short random runs of the store's core, without the harness. `harness fuzz` runs whole clusters.

    python -m tests.campaign mixed --seeds 5000 [--first 0] [--jobs 2] [--every-mark]
    python -m tests.campaign transactions --seeds 1000
    python -m tests.campaign hot-keys --seeds 2000
    python -m tests.campaign membership --seeds 3000
    python -m tests.campaign cold-keys --seeds 2000
    python -m tests.campaign cold-keys --mutants tests/mutants/campaigns/cold_keys.toml
    python -m tests.campaign full-disks --seeds 300
    python -m tests.campaign shared-faults --seeds 200

The runs are those of mixed/, transaction_runs.py, hot_runs.py, membership_scenes.py, cold_runs.py and
full_runs.py in tests/support/. Only those of shared_faults/ have real processes, and need Linux and a C
compiler. Prints each run in which the store breaks a promise; exit 1 if there was one. With `--every-mark`,
the runs must also reach each of the nodes' marks. With `--mutants`, it is the other way round: the seeds must
find each planted bug of that file.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from stormcellar.harness.commands.mutants.changes import Mutant, read_mutants
from tests.support import shared_faults
from tests.support.cold_runs import ColdRun
from tests.support.full_runs import FullRun
from tests.support.hot_runs import HotRun
from tests.support.membership_scenes import MembershipScene
from tests.support.mixed.coverage import Coverage
from tests.support.mixed.run import MixedRun
from tests.support.transaction_runs import TransactionRun


def mixed(seed: int) -> list[str]:
    """The violation, if any, and the events of the run."""
    run = MixedRun(seed)
    found = run.play()
    return [found[0], *run.cluster.log] if found else []


def transactions(seed: int) -> list[str]:
    run = TransactionRun(seed)
    violation = run.play()
    return [] if violation is None else [violation, *run.log]


def hot_keys(seed: int) -> list[str]:
    run = HotRun(seed)
    violation = run.play()
    return [] if violation is None else [violation, *run.log]


def membership(seed: int) -> list[str]:
    scene = MembershipScene(seed)
    scene.play()
    return [scene.found[0], *scene.log] if scene.found else []


def cold_keys(seed: int) -> list[str]:
    run = ColdRun(seed)
    found = run.play()
    return [found[0], *run.cluster.log] if found else []


def full_disks(seed: int) -> list[str]:
    run = FullRun(seed)
    found = run.play()
    return [found[0], *run.cluster.log] if found else []


RUNS: dict[str, Callable[[int], list[str]]] = {
    "mixed": mixed,
    "transactions": transactions,
    "hot-keys": hot_keys,
    "membership": membership,
    "cold-keys": cold_keys,
    "full-disks": full_disks,
    "shared-faults": shared_faults.play,
}


def play_with_coverage(runs: str, seed: int) -> tuple[list[str], Coverage]:
    coverage = Coverage()
    with coverage.recording():
        found = RUNS[runs](seed)
    return found, coverage


def count_failures(runs: str, seeds: range, jobs: int, coverage: Coverage) -> int:
    count = 0
    with ProcessPoolExecutor(jobs) as pool:
        results = pool.map(partial(play_with_coverage, runs), seeds, chunksize=10)
        for seed, (found, reached) in zip(seeds, results, strict=True):
            coverage.add(reached)
            if found:
                count += 1
                print(f"seed {seed}: {found[0]}", *found[1:], sep="\n  ", flush=True)
    return count


def print_first_failure(runs: str, seeds: range) -> None:
    """Is called in the process of a mutant."""
    for seed in seeds:
        if found := RUNS[runs](seed):
            print(seed, f"{time.process_time():.1f}", found[0].splitlines()[0])
            return


def find(runs: str, seeds: range, mutant: Mutant) -> str | None:
    """The first failure with the mutant, of a seed that passes without it."""
    with TemporaryDirectory(prefix="stormcellar-mutant-") as folder:
        root = Path(folder, "root")
        mutant.write(root)
        path = os.pathsep.join([str(root), str(Path(__file__).parents[1])])
        program = f"from tests.campaign import print_first_failure; print_first_failure({runs!r}, {seeds})"
        printed = subprocess.check_output(
            [sys.executable, "-P", "-c", program], env={**os.environ, "PYTHONPATH": path}, text=True
        )
    if not printed:
        return None
    seed, spent_s, violation = printed.strip().split(" ", 2)
    if RUNS[runs](int(seed)):
        return find(runs, range(int(seed) + 1, seeds.stop), mutant)
    return f"seed {seed}, after {spent_s} CPU seconds: {violation}"


def count_missed(runs: str, seeds: range, jobs: int, file: Path) -> int:
    _, listed = read_mutants(file)
    mutants = [mutant for mutant in listed if not mutant.unfound]
    excused = [mutant for mutant in listed if mutant.unfound]
    missed = 0
    with ThreadPoolExecutor(jobs) as threads:
        for mutant, failure in zip(mutants, threads.map(partial(find, runs, seeds), mutants), strict=True):
            missed += failure is None
            print(f"{mutant.name}\n  {failure or 'not found'}", flush=True)
    for mutant in excused:
        print(f"{mutant.name}\n  not tried: {mutant.unfound}")
    print(f"{len(mutants) - missed} of {len(mutants)} were found")
    return missed


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.campaign")
    parser.add_argument("runs", choices=RUNS)
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--mutants", type=Path, metavar="FILE")
    parser.add_argument("--every-mark", action="store_true", help="fail if a mark is never reached")
    args = parser.parse_args()
    if args.mutants and args.every_mark:
        parser.error("--every-mark is for the unchanged store, so it cannot be combined with --mutants")
    seeds = range(args.first, args.first + args.seeds)
    if args.mutants:
        return 1 if count_missed(args.runs, seeds, args.jobs, args.mutants) else 0
    coverage = Coverage()
    failures = count_failures(args.runs, seeds, args.jobs, coverage)
    if args.every_mark:
        print(*coverage.report(), sep="\n")
    print(f"{len(seeds):,} runs; {failures} break a promise")
    return 1 if failures or (args.every_mark and coverage.unreached()) else 0


if __name__ == "__main__":
    sys.exit(main())
