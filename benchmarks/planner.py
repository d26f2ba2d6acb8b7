"""How many seconds the search needs for each planted bug, beside a uniform choice of faults and steps.

It needs root on Linux, and a C compiler. The sweep is off, because it has no planner of rounds.

The servers are in `planted/`, and each search gets up to five minutes. One seed is too little to rank the
two, so the command uses three, and takes up to an hour and a half.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from rich.table import Table

from stormcellar.harness.servers.findings.journal import Journal

HERE = Path(__file__).parent
BUGS = {"PAUSED_LEADER": "raft", "WIPED_VOTER": "raft", "SNAPSHOT_REPLAY": "streams"}
SEEDS = (1000, 2000, 3000)


def table() -> Table:
    result = Table("bug", "planner", "uniform", title="Seconds until a planted bug is found")
    for bug in BUGS:
        cells = [
            ", ".join(seconds_until(bug, is_uniform, seed) for seed in SEEDS) for is_uniform in (False, True)
        ]
        result.add_row(bug.lower().replace("_", " "), *cells)
    return result


def seconds_until(bug: str, is_uniform: bool, seed: int) -> str:
    with TemporaryDirectory() as folder:
        return search(Path(folder), bug, is_uniform, seed)


def search(folder: Path, bug: str, is_uniform: bool, seed: int) -> str:
    began_s = time.monotonic()
    server, program = BUGS[bug], folder / "server"
    subprocess.run(["cc", "-O1", f"-D{bug}", "-o", program, HERE / f"planted/{server}.c"], check=True)
    system = f"uniform:Uniform{server.title()}" if is_uniform else f"{server}:{server.title()}"
    options = f"--system benchmarks.planted.{system} --sweep off --time 5m --jobs 4 --seed {seed}"
    command = [
        sys.executable,
        "-m",
        "stormcellar.harness",
        "fuzz",
        *options.split(),
        "--set",
        f"program={program}",
    ]
    environment = {**os.environ, "PYTHONPATH": str(HERE.parent)}
    journal = Journal(folder)
    with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None and not has_violation(journal):
            with suppress(subprocess.TimeoutExpired):
                process.wait(2)
            journal = Journal(next(folder.glob("runs/fuzz/*/"), folder))
        process.send_signal(signal.SIGINT)
    return f"{time.monotonic() - began_s:.0f}" if has_violation(journal) else "missed"


def has_violation(journal: Journal) -> bool:
    return any(finding.is_violation for finding in journal.findings.values())
