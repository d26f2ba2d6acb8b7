"""Looks for the first anomaly during a run, in a process of its own: `python -m ...live_anomaly RUN_DIR`.

It reads the history while it is written. Its priority is the lowest, so that it does not slow the run down,
and it may fall behind: the verdict comes from the checkers after the run. For a workload without a stream
checker, those of `PREFIX_CHECKERS` check the growing history repeatedly.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.checkers.monotonic import Monotonic
from stormcellar.checkers.sessions import Sessions
from stormcellar.checkers.unique_ids import UniqueIds
from stormcellar.checkers.verdict import Checker, Status
from stormcellar.die_with_parent import die_with_parent
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.promises import is_linearizable
from stormcellar.harness.one_run.assembly.catalog import assemble

LOOK_S: Final = 0.2
GROWTH: Final = 1.5
"""The history is checked again when it has grown by this factor, so that the total cost is a few checks."""
EVENTS_MIN: Final = 500
PREFIX_CHECKERS: Final = (Monotonic, Sessions, UniqueIds)
"""Checkers for which an anomaly in a prefix of the history is one in the whole history."""


def is_followed(workload: Workload, plan: Plan) -> bool:
    """Whether an anomaly can be found before the end of the run. A violation of linearizability is none where
    the system promises less."""
    return is_linearizable(plan) and (workload.stream() is not None or bool(_prefix_checkers(workload)))


def follow(history: Path, workload: Workload) -> str:
    """Returns a description of the first anomaly in a history that is being written, when there is one."""
    decode = msgspec.json.Decoder(Op).decode
    stream, checkers = workload.stream(), _prefix_checkers(workload)
    events: list[Op] = []
    due = EVENTS_MIN
    for line in _lines(history):
        op = decode(line)
        if stream is not None:
            if (verdict := stream.feed(op)) is not None:
                return verdict.summary
            continue
        events.append(op)
        if len(events) >= due:
            due = round(len(events) * GROWTH)
            for verdict in (checker.check(events) for checker in checkers):
                if verdict.status is Status.INVALID:
                    return f"{verdict.checker}: {verdict.summary}"
    raise AssertionError("the lines do not end")


def _prefix_checkers(workload: Workload) -> list[Checker]:
    return [checker for checker in workload.checkers() if isinstance(checker, PREFIX_CHECKERS)]


def _lines(path: Path) -> Iterator[bytes]:
    """Whole lines as they are written, without an end."""
    while not path.exists():
        time.sleep(LOOK_S)
    with path.open("rb") as file:
        rest = b""
        while True:
            *lines, rest = (rest + file.read(1 << 16)).split(b"\n")
            yield from lines
            if not lines:
                time.sleep(LOOK_S)


def main() -> None:
    die_with_parent()
    os.nice(19)
    run = RunDir(Path(sys.argv[1]))
    plan = run.read_plan()
    workload = assemble(plan).workload
    if is_followed(workload, plan):
        print(" ".join(follow(run.history, workload).split()), flush=True)


if __name__ == "__main__":
    main()
