"""CPU seconds to test the FastAPI bank of examples/bank: in the simulator, on real sockets, and with simloom.

simloom needs Python 3.12. To include it, name an interpreter that has simloom, pytest, FastAPI and httpx in
the variable `SIMLOOM_PYTHON`. It calls the application in its own process, without a server or sockets.

Every figure comes from whole processes. The cost of a run or of an operation is the difference between two
commands that differ only in their number, so that it includes no start of Python.
"""

from __future__ import annotations

import os
import resource
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

from rich.table import Table

BANK: Final = Path(__file__).parents[1] / "examples/bank/test_bank.py"
REPEATS: Final = 3
RUNS: Final = 20
RATE: Final = 100

SIMULATED: Final = """
import sys
from fixed_bank import add, read
from stormcellar import Service
from stormcellar.harness.api.options import read_arguments
from stormcellar.harness.search.fuzz.single_run import run_seed
from stormcellar.harness.simulator.programs.warm_starts import warm_starts

words = [sys.executable, "-m", "uvicorn", "fixed_bank:app", "--host", "{host}", "--port", "{port}"]
options = dict(model="counter", faults=[], time_limit=float(sys.argv[2]), rate=100, concurrency=5)
given, definition = read_arguments(Service(words, nodes=1), {"read": read, "add": add}, options)
with warm_starts():
    results = [run_seed(given, seed, None, definition) for seed in range(int(sys.argv[1]))]
assert all(result.status == "valid" for result in results), results
print(sum(result.operations for result in results))
"""
ON_SOCKETS: Final = """
import socket, subprocess, sys, types
from concurrent.futures import ThreadPoolExecutor
from fixed_bank import add, client, read

client.timeout = None  # the first requests wait for the server to start
listener = socket.create_server(("127.0.0.1", 0))
listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
words = [sys.executable, "-m", "uvicorn", "fixed_bank:app", "--fd", str(listener.fileno())]
node = types.SimpleNamespace(url=f"http://127.0.0.1:{listener.getsockname()[1]}")
with subprocess.Popen(words, pass_fds=[listener.fileno()], stdout=-3, stderr=-3) as server:
    try:
        with ThreadPoolExecutor(5) as pool:
            each = lambda n: add(node, f"k{n % 5}", n) if n % 2 else read(node, f"k{n % 5}")
            print(len(list(pool.map(each, range(int(sys.argv[1]))))))
    finally:
        server.terminate()
"""
SIMLOOM: Final = """
import asyncio, importlib, os, httpx, simloom
bank = importlib.import_module(os.environ["BANK"])

@simloom.test(runs=int(os.environ["RUNS"]))
async def test_no_deposit_is_lost():
    bank.balances.clear()
    async with httpx.AsyncClient(transport=httpx.ASGITransport(bank.app), base_url="http://bank") as client:
        async def deposit():
            for _ in range(4):
                (await client.post("/k?amount=1")).raise_for_status()
        await asyncio.gather(*[deposit() for _ in range(5)])
        assert (await client.get("/k")).json() == 20
"""
Measure = Callable[[], float]


class Bench:
    """A folder with the broken bank, the fixed one, and the programs that test them."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        bank = BANK.read_text()
        fixed = bank.replace("= balance + amount", "= balances.get(account, 0) + amount")
        files = {"test_bank": bank, "fixed_bank": fixed, "simulated": SIMULATED, "on_sockets": ON_SOCKETS}
        for name, text in {**files, "with_simloom": SIMLOOM}.items():
            (folder / f"{name}.py").write_text(text)

    def _run(self, *words: object, status: int = 0, **env: str) -> tuple[float, str]:
        """The CPU seconds of a command with all its processes, and its output."""
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        done = subprocess.run(
            list(map(str, words)), cwd=self._folder, env=os.environ | env, capture_output=True, text=True
        )
        if done.returncode != status:
            raise RuntimeError(f"{words} exited with {done.returncode}: {done.stdout}{done.stderr}")
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before, done.stdout

    def _per_operation_ms(self, program: str, few: tuple[float, ...], many: tuple[float, ...]) -> float:
        (low_s, low), (high_s, high) = (self._run(sys.executable, program, *each) for each in (few, many))
        return 1000 * (high_s - low_s) / (int(high) - int(low))

    def short_run_s(self) -> float:
        one, more = (self._run(sys.executable, "simulated.py", runs, 0.2)[0] for runs in (1, 1 + RUNS))
        return (more - one) / RUNS

    def operation_ms(self, seconds: float) -> float:
        return self._per_operation_ms("simulated.py", (1, 0.2), (1, seconds))

    def real_operation_ms(self, seconds: float) -> float:
        return self._per_operation_ms("on_sockets.py", (20,), (round(RATE * seconds),))

    def whole_command_s(self) -> float:
        """It forgets the failure afterwards, or the next command would not have to search."""
        words = (sys.executable, "-m", "pytest", "--chaos", "--chaos-sim", "-x", "test_bank.py")
        seconds, output = self._run(*words, status=1)
        assert "Shrunk from" in output, output
        self._run("rm", "-r", "runs")
        return seconds

    def simloom_s(self, python: str, bank: str, runs: int) -> float:
        words = (python, "-m", "pytest", "with_simloom.py")
        return self._run(*words, status=int(bank == "test_bank"), BANK=bank, RUNS=str(runs))[0]

    def simloom_run_s(self, python: str) -> float:
        one, more = (self.simloom_s(python, "fixed_bank", runs) for runs in (1, 1 + 5 * RUNS))
        return (more - one) / (5 * RUNS)


def table() -> Table:
    result = Table(title=f"The bank of examples/bank: median of {REPEATS}, load {os.getloadavg()[0]:.1f}")
    for heading in ("cost", "simulator", "reference"):
        result.add_column(heading)
    python = os.environ.get("SIMLOOM_PYTHON", "")

    def shown(measure: Measure, unit: str) -> str:
        return f"{median(measure() for _ in range(REPEATS)):.2g} {unit}"

    def of_simloom(measure: Measure) -> str:
        return f"simloom: {shown(measure, 's')}" if python else "SIMLOOM_PYTHON is not set"

    with TemporaryDirectory(prefix="stormcellar-") as folder:
        bench = Bench(Path(folder))
        result.add_row(
            "one more short run in a search",
            shown(bench.short_run_s, "s"),
            of_simloom(lambda: bench.simloom_run_s(python)),
        )
        for seconds in (5, 20):
            result.add_row(
                f"one operation in a run of {seconds} s",
                shown(lambda: bench.operation_ms(seconds), "ms"),  # noqa: B023 -- called at once
                f"real sockets: {shown(lambda: bench.real_operation_ms(seconds), 'ms')}",  # noqa: B023
            )
        result.add_row(
            "the command that finds and shrinks the bug",
            shown(bench.whole_command_s, "s"),
            of_simloom(lambda: bench.simloom_s(python, "test_bank", 2000)),
        )
    return result
