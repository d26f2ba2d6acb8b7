"""`harness demo NAME` for real databases: pairs of runs that differ in one setting.

The first must be found invalid, the second valid, with the same operations and faults.
"""

from __future__ import annotations

import inspect
import shlex
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, cast

from rich.table import Table

from stormcellar.harness.commands.demos.base import DemoError
from stormcellar.harness.commands.demos.table import Row, table
from stormcellar.harness.core.plan.plan import Plan, PlanError, last_of_each, replay_command
from stormcellar.harness.core.plan.plan_file import read_settings
from stormcellar.harness.core.plan.settings import flag
from stormcellar.harness.core.records.run_dir import start_run_dir
from stormcellar.harness.definitions.database import lookup, requirements
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.run_plan import run_plan
from stormcellar.terminal import Console, Text

STYLES: Final = {"valid": "green", "invalid": "bold red"}


class NotInstalled(PlanError):
    """A program or library of the system is missing; the message says how to install it."""


def run_pairs(
    name: str, given: Mapping[str, Any], argv: tuple[str, ...], tell: Callable[[str], None]
) -> Iterator[Row]:
    """Runs all examples of a system, or one of them: SYSTEM-EXAMPLE. `given`: settings for all runs. `tell`
    prints a line of progress. Raises `PlanError`, and `DemoError` if a run was interrupted.

    Each row has the `name` of an example, what it is `about`, both `runs`, and the number of `lines` of the
    file that describes the system."""
    system, _, only = name.partition("-")
    kind = _installed(system, given.get("cluster", ""))
    lines = Path(inspect.getfile(kind)).read_text().count("\n")
    for example_name, example in kind.examples.items():
        called = f"{system}-{example_name}"
        if only not in ("", example_name):
            continue
        common = read_settings(called, example.run)
        runs = []
        for own, declared in ((example.invalid, "invalid"), (example.valid, "valid")):
            settings = {"system": system, **common, **read_settings(called, own), **given}
            settings["set"] = last_of_each([*common.get("set", ()), *settings.get("set", ())])
            plan = complete(settings, argv)
            words = [[flag(name), *([] if value is True else [str(value)])] for name, value in own.items()]
            setting = shlex.join([word for option in words for word in option])
            tell(f"{called}: {plan.time_limit_s:g} s with {setting}, declared {declared} ...")
            runs.append({"setting": setting, "declared": declared, **_run(plan)})
        yield {"name": called, "about": example.about, "runs": runs, "lines": lines}


def _installed(system: str, cluster: str) -> type[Database]:
    try:
        kind, absent = lookup.find(system)
        requirements.check_libraries(system, kind, absent)
        if cluster != "ssh":
            requirements.check_programs(system, kind)
    except PlanError as error:
        raise NotInstalled(str(error)) from None
    return cast(type[Database], kind)


def _run(plan: Plan) -> Row:
    """`summary`: of the checker that decided the verdict. `seconds`: with start and analysis."""
    began = time.monotonic()
    pieces = catalog.assemble(plan)
    run_dir, notes = start_run_dir(plan, plan.workload)
    run = run_plan(plan, pieces, run_dir, notes=notes)
    if run.interrupted_s is not None and not plan.stop_on_violation:
        raise DemoError(f"interrupted; the history until then is in {run_dir.path}")
    deciding = [part.summary for part in run.verdict.parts if part.status is run.verdict.status]
    return {
        "status": run.status,
        "summary": run.conclusion if run.failures or not deciding else deciding[0],
        "seconds": round(time.monotonic() - began, 1),
        "replay": replay_command(plan),
        "run_dir": str(run.run_dir),
    }


def as_declared(pair: Row) -> bool:
    return all(run["status"] == run["declared"] for run in pair["runs"])


def explain(console: Console, pair: Row) -> None:
    """First the conclusion, then the commands that repeat both runs, and their reports."""
    runs = pair["runs"]
    outcome = ", ".join(["{status} with {setting}".format_map(run) for run in runs])
    console.print(Text(f"{pair['name']}: {outcome}", "bold"))
    for run in runs:
        if run["status"] != run["declared"]:
            console.print(Text("with {setting} it should be {declared}".format_map(run), "bold red"))
    figures = Table.grid(padding=(0, 2))
    for run in runs:
        figures.add_row(Text(run["status"], STYLES.get(run["status"], "yellow")), run["summary"])
    console.print(figures, "", Text(pair["about"]), "", sep="\n")
    for run in runs:
        console.print(Text(run["replay"]), soft_wrap=True)
        console.print(Text(f"  {run['run_dir']}/report.html", "dim"), soft_wrap=True)
    console.print()


def tabulate(pairs: Sequence[Row]) -> Table:
    """A row for each run; `!` marks another verdict than the declared one."""
    runs = [
        {**pair, **run, "verdict": run["status"] + "!" * (run["status"] != run["declared"])}
        for pair in pairs
        for run in pair["runs"]
    ]
    return table("", runs, "name setting verdict summary", "seconds:.0f lines")
