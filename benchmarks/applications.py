"""CPU seconds to start, restart and search a Django site and `examples/shop`, beside real processes.

The site in `notes_site/` has Django's admin, four workers of gunicorn, and PostgreSQL. Set `WAGTAIL=1` to add
Wagtail, which you have to install. Every figure covers all processes of a command. The cost of one more of
something is the difference between two commands that differ only in its number.
"""

from __future__ import annotations

import ctypes
import json
import os
import re
import resource
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

from rich.table import Table

from benchmarks.databases import PR_SET_CHILD_SUBREAPER, SHOP
from stormcellar.harness.search.aim.attempts import PARTS

SITE: Final = Path(__file__).with_name("notes_site")
SHORT: Final = {"faults": [], "time_limit": 0.2, "rate": 20}
"""A run of a few requests."""
RUNS: Final = 6
BUGS: Final = ("oversell", "lost", "double")


class Cost(NamedTuple):
    cpu_s: float
    counts: dict[str, int]

    def per(self, name: str, fewer: Cost) -> float:
        return (self.cpu_s - fewer.cpu_s) / (self.counts[name] - fewer.counts[name])


class Bench:
    """Copies of both applications, with a cache of prepared data that begins empty."""

    def __init__(self, folder: Path) -> None:
        self._site, self._shop = (
            shutil.copytree(source, folder / source.name, ignore=shutil.ignore_patterns("runs"))
            for source in (SITE, SHOP)
        )
        self._env = os.environ | {"XDG_CACHE_HOME": str(folder / "cache"), "STORMCELLAR_CACHE_MB": "1000"}
        self._env.pop("PYTHONDONTWRITEBYTECODE", None)

    def _python(self, cwd: Path, *words: str, status: int = 0, **env: str) -> tuple[float, str]:
        """The CPU seconds and the output of a command. It remembers nothing of earlier searches."""
        shutil.rmtree(cwd / "runs", ignore_errors=True)
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        done = subprocess.run(
            [sys.executable, *words], cwd=cwd, env=self._env | env, capture_output=True, text=True
        )
        if done.returncode != status:
            raise RuntimeError(f"{words} exited with {done.returncode}: {done.stdout}{done.stderr}")
        with suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before, done.stdout

    def site(self, cluster: str = "sim", **options: Any) -> Cost:
        cpu_s, output = self._python(
            self._site, "measured.py", json.dumps({"cluster": cluster, "seed": 1, **options})
        )
        return Cost(cpu_s, json.loads(output))

    def pytest_s(self, *flags: str) -> float:
        return self._python(self._site, "-m", "pytest", "--chaos", *flags, "measured.py")[0]

    def shop(self, bug: str = "") -> tuple[float, str]:
        words = "-m", "pytest", "--chaos", "--chaos-sim", "--chaos-jobs=1", "-x", "-rA", "test_shop.py"
        return self._python(self._shop, *words, status=int(bool(bug)), SHOP_BUG=bug)


def _rows(bench: Bench) -> Iterator[tuple[str, str, str]]:
    for order in ("first", "second"):
        simulated = bench.pytest_s("--chaos-sim")
        real = f"{bench.pytest_s():.1f} s" if order == "second" else ""
        yield f"the {order} pytest command, with a few requests", f"{simulated:.1f} s", real

    few, more = (bench.site(**SHORT, runs=runs, jobs=1, skip_aims=PARTS) for runs in (2, RUNS))
    run_s = more.per("runs", few)
    yield "one more run from a fresh start", f"{run_s:.2f} s", ""
    aimed = bench.site(**SHORT, runs=RUNS, jobs=1)
    try_s = (aimed.cpu_s - more.cpu_s - run_s) / aimed.counts["tries"]  # the tries need one start
    yield "one more aimed try", f"{try_s:.2f} s", ""

    def crash_s(cluster: str) -> str:
        options = {"time_limit": 6, "rate": 5}
        calm, struck = (
            bench.site(cluster, **options, **each)
            for each in ({"faults": []}, {"faults": ["kill:app"], "fault_interval": 0.7})
        )
        return f"{struck.per('crashes', calm):.2f} s"

    yield "one more crash and restart of the application", crash_s("sim"), crash_s("local")

    for name, sizes in (("processes", (4, 1)), ("threads", (1, 4))):
        simulated_s, real_s = (
            bench.site(cluster, faults=[], time_limit=4, rate=150, sizes=sizes).per(
                "operations", bench.site(cluster, faults=[], time_limit=0.5, rate=150, sizes=sizes)
            )
            for cluster in ("sim", "local")
        )
        ratio = f"{1000 * simulated_s:.1f} ms, {simulated_s / real_s:.1f} times"
        yield f"one more request to four {name}", ratio, f"{1000 * real_s:.1f} ms"

    cpu_s, output = bench.shop()
    counts = re.findall(r"[\d,]+ (?:aimed tries|runs)", output)
    yield (
        "the default search of the shop, with its preparation",
        f"{' and '.join(dict.fromkeys(counts))} in {cpu_s:.0f} s",
        "",
    )
    for bug in BUGS:
        yield f"finding and shrinking the shop's bug `{bug}`", f"{bench.shop(bug)[0]:.1f} s", ""


def table() -> Table:
    ctypes.CDLL(None).prctl(
        PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0
    )  # or a killed server's children would not count
    name = "Wagtail" if os.environ.get("WAGTAIL") else "Django"
    result = Table(title=f"CPU time for {name} and for the shop, load {os.getloadavg()[0]:.1f}")
    for heading in ("cost", "simulator", "real processes"):
        result.add_column(heading)
    with TemporaryDirectory(prefix="stormcellar-") as folder:
        for row in _rows(Bench(Path(folder))):
            result.add_row(*row)
    return result
