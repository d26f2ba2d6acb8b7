"""The option `--sweep`, which a search remembers for when it is resumed."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.servers.strategies.strategy import Mode
from stormcellar.harness.servers.strategies.sweep.planner import FAILURES, tasks_of, why_not

SWEEP: Final = "sweep"
"""A file with the value of `--sweep`, if the search has one."""


def store_mode(search: Path, mode: Mode) -> None:
    if mode != "auto":
        write_atomically(search / SWEEP, mode.encode())


def stored_mode(search: Path) -> Mode:
    if not (search / SWEEP).is_file():
        return "auto"
    return "only" if (search / SWEEP).read_text() == "only" else "off"


def check_alone(space: ServerSpace) -> None:
    """Raises `PlanError` for options that a search with nothing but the sweep would ignore."""
    for name in (
        "situation",
        "schedule",
        "min_operations",
        "time_limit_s",
        "fault_interval_s",
        "rate",
        "concurrency",
        "writers",
    ):
        if name in space.given:
            option = name.removesuffix("_s").replace("_", "-")
            raise PlanError(f"--sweep only has no rounds, so leave out --{option}")
    allowed = ["step", *[f"step:{failure}" for failure in FAILURES], *tasks_of(space)]
    for fault in space.given.get("faults", ()):
        if fault not in allowed:
            raise PlanError(f"--faults has {fault}; allowed with --sweep only: {', '.join(allowed)}")
    if why := why_not(space):
        raise PlanError(f"--sweep only: {why}")
