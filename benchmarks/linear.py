"""CPU seconds of linearizability checks: recorded histories with known verdicts, and large generated ones.

This measures the checker alone, inside one process. `porcupine.py` compares whole processes with a peer.
Generated histories depend only on their seed.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from rich.table import Table

from benchmarks import histories
from stormcellar.checkers.formats import detect_format, read_history
from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import MODELS, FailedCas

CORPORA: Final = "STORMCELLAR_CORPORA"
SIZES: Final = (10_000, 100_000, 1_000_000)


class Work(NamedTuple):
    """The histories of one row."""

    name: str
    load: Callable[[], list[tuple[list[Op], str, FailedCas, str]]]
    """Histories, each with its model, the meaning of a failed cas, and the expected verdict."""


def table() -> Table:
    result = Table(title="Linearizability: CPU seconds, reading the files not counted")
    for heading in ("work", "operations", "verdict", "CPU s"):
        result.add_column(heading, justify="right" if heading in ("operations", "CPU s") else "left")
    for work in _recorded():
        result.add_row(*_measured(work))
    if not os.environ.get(CORPORA):
        result.caption = f"Recorded histories are left out: {CORPORA} does not name a folder of them."
    for work in _generated():
        result.add_row(*_measured(work))
    return result


def _measured(work: Work) -> tuple[str, str, str, str]:
    operations, right, verdicts, cpu_s = 0, 0, [], 0.0
    for history, model, failed_cas, expected in work.load():
        checker = Linearizable(MODELS[model](), failed_cas=failed_cas, steps=50_000_000)
        before = time.process_time()
        verdict = checker.check(history)
        cpu_s += time.process_time() - before
        operations += sum(op.type == "invoke" for op in history)
        verdicts.append(verdict.status.value)
        right += verdict.status.value == expected
    summary = verdicts[0] if len(verdicts) == 1 else f"{right} of {len(verdicts)} right"
    if len(verdicts) == 1 and not right and summary != "unknown":
        summary += " (WRONG)"
    return work.name, f"{operations:,}", summary, f"{cpu_s:.2f}"


def _recorded() -> Iterator[Work]:
    root = os.environ.get(CORPORA)
    if not root:
        return
    lines = Path(root, "expected.tsv").read_text().splitlines()[1:]
    rows = [(file, model, verdict) for file, model, verdict in (line.split("\t") for line in lines if line)]

    def load(prefix: str) -> list[tuple[list[Op], str, FailedCas, str]]:
        return [
            (read_history(Path(root, file)), model, detect_format(Path(root, file)).failed_cas, verdict)
            for file, model, verdict in rows
            if file.startswith(prefix)
        ]

    yield Work("etcd logs", partial(load, "porcupine/jepsen/"))
    for name in ("c10-ok", "c10-bad", "c50-ok"):
        yield Work(f"kv {name}", partial(load, f"porcupine/kv/{name}"))
    yield Work("Knossos' registers and mutex", partial(load, "knossos/"))


def _generated() -> Iterator[Work]:
    def work(name: str, model: str, make: Callable[[], list[Op]], expected: str = "valid") -> Work:
        return Work(name, lambda: [(make(), model, "ignore", expected)])

    appends = partial(histories.appends, 10, 50, 2000, 1)
    yield work("kv, 10 keys, 50 clients", "kv", partial(appends, False))
    yield work("the same, two appends exchanged in each", "kv", partial(appends, True), "invalid")
    unique, deleted, few = histories.register(None), histories.deleted_register(), histories.register(5)
    registers = [
        ("one register, unique values, 1 % crashed", unique, 0.01, SIZES),
        ("the same, 1 in 7 writes is a delete", deleted, 0.01, SIZES[1:2]),
        ("one register, 5 values, 0.1 % crashed", few, 0.001, SIZES[1:2]),
    ]
    for name, mix, crashed, sizes in registers:
        for size in sizes:
            yield work(name, "register", partial(histories.recorded, mix, size, 10, crashed))
        for size in sizes:
            yield work("the same, one stale read", "register", partial(_stale, mix, size, crashed), "invalid")
    collections: list[tuple[str, Callable[[], histories.Mix], str, histories.Change]] = [
        ("fifo-queue", histories.fifo_queue, "dequeue", lambda value: value - 1_000),
        ("set", histories.grow_only_set, "contains", lambda value: [value[0], not value[1]]),
        ("counter", histories.counter, "read", lambda value: value - 1_000),
    ]
    for model, new_mix, f, change in collections:
        make = partial(_large, new_mix)
        yield work(model, model, make)
        wrong = partial(_with_wrong_answer, new_mix, f, change)
        yield work(f"{model}, one wrong answer", model, wrong, "invalid")


def _large(mix: Callable[[], histories.Mix]) -> list[Op]:
    return histories.recorded(mix(), 100_000, 10, 0.001)


def _with_wrong_answer(mix: Callable[[], histories.Mix], f: str, change: histories.Change) -> list[Op]:
    return histories.with_one_answer_changed(_large(mix), f, change, 0.5)


def _stale(mix: histories.Mix, size: int, crashed: float) -> list[Op]:
    return histories.with_stale_read(histories.recorded(mix, size, 10, crashed))
