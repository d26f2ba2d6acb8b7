"""`harness check` beside Porcupine: both as whole processes, on the same files, in turn.

The variable PORCUPINE_DRIVER names the program built from `porcupine_driver.go`. Without it, only our
column is filled.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from rich.table import Table

from benchmarks import histories
from benchmarks.linear import CORPORA
from benchmarks.whole_process import Usage, measure
from stormcellar.checkers.formats import write_jsonl

ROUNDS: Final = 3
LIMIT_CPU_S: Final = 20
LIMIT_MB: Final = 4000
VERDICTS: Final = {0: "valid", 1: "invalid"}


class Work(NamedTuple):
    name: str
    files: Sequence[Path]
    exit_code: int


def table() -> Table:
    programs = {"harness check": [sys.executable, "-m", "stormcellar.harness", "check"]}
    if driver := os.environ.get("PORCUPINE_DRIVER"):
        programs["Porcupine"] = [driver]
    title = f"Linearizability: CPU time and memory of the whole process, medians of {ROUNDS}"
    result = Table("history", "verdict", *programs, title=title)
    with TemporaryDirectory() as folder:
        for work in (*_recorded(), *_generated(Path(folder))):
            result.add_row(work.name, VERDICTS[work.exit_code], *_compared([*programs.values()], work))
    return result


def _compared(commands: Sequence[list[str]], work: Work) -> list[str]:
    """A program that exceeds a limit is not run again."""
    usages: list[list[Usage]] = [[] for _ in commands]
    for _ in range(ROUNDS):
        for words, so_far in zip(commands, usages, strict=True):
            if not any(usage.exceeded for usage in so_far):
                so_far.append(measure([*words, *map(str, work.files)], LIMIT_CPU_S, LIMIT_MB))
    return [_cell(each, work) for each in usages]


def _cell(usages: Sequence[Usage], work: Work) -> str:
    last = usages[-1]
    if last.exceeded:
        return f"stopped: {last.exceeded}"
    if last.exit_code != work.exit_code:
        return f"WRONG: exit code {last.exit_code}"
    return f"{median(u.cpu_s for u in usages):.2f} s, {median(u.memory_mb for u in usages):,.0f} MB"


def _recorded() -> Iterator[Work]:
    if root := os.environ.get(CORPORA):
        logs = sorted(Path(root, "porcupine/jepsen").glob("*.log"))
        yield Work(f"{len(logs)} logs of etcd, in one process", logs, 1)
        yield Work("c50-ok: appends by 50 clients", [Path(root, "porcupine/kv/c50-ok.txt")], 0)


def _generated(folder: Path) -> Iterator[Work]:
    for number, (values, crashed, size, is_stale) in enumerate(
        (
            (5, 0.0, 10_000, False),
            (5, 0.0, 100_000, False),
            (None, 0.01, 10_000, False),
            (None, 0.01, 10_000, True),
            (None, 0.01, 100_000, False),
        )
    ):
        history = histories.recorded(histories.register(values), size, 10, crashed)
        path = folder / f"{number}.jsonl"
        write_jsonl(histories.with_stale_read(history) if is_stale else history, path)
        name = f"{size:,} operations, {values or 'unique'} values"
        name += f", {crashed:.0%} crashed" * bool(crashed) + ", one stale read" * is_stale
        yield Work(name, [path], int(is_stale))
