"""`stormcellar.run`: one run, or a search of many."""

from __future__ import annotations

import json
import shutil
import threading
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, Unpack

import msgspec
import trio

from stormcellar.harness.api import handover
from stormcellar.harness.api.caller import Caller, current_caller
from stormcellar.harness.api.collision import with_collision
from stormcellar.harness.api.examiner import RecordingExaminer, shrunk
from stormcellar.harness.api.options import (
    Operations,
    RunKeywords,
    System,
    options_for_pods,
    read_arguments,
    seconds_of,
)
from stormcellar.harness.api.request import OF_SEARCH, request_of
from stormcellar.harness.api.result import SHRINK_S, Result, with_notes
from stormcellar.harness.api.search import RecordedSearch, searched_near
from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.core.interfaces.progress import showing
from stormcellar.harness.core.plan.plan import KUBERNETES, SIMULATED, Plan, PlanError
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.evidence import evidence_of
from stormcellar.harness.one_run.assembly.catalog import has_random_runs
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.kubernetes import with_pods
from stormcellar.harness.one_run.assembly.plan_defaults import complete, notes_on_defaults
from stormcellar.harness.one_run.kept_failure import notes_on_repetition
from stormcellar.harness.one_run.long_run.division import Division, divide
from stormcellar.harness.one_run.long_run.play import run_in_rounds
from stormcellar.harness.one_run.repetition import first_difference
from stormcellar.harness.one_run.run_plan import prepare, run_plan
from stormcellar.harness.simulator.programs.warm_starts import warm_starts

CLOCK_FAULTS: Final = ("clock", "strobe", "drift")


def run(
    system: System | None = None, operations: Operations | None = None, **options: Unpack[RunKeywords]
) -> Result:
    """Starts a system, runs clients against it while faults are injected, and checks the history.

    `system` is a `Service`, a `Database` or its class, a class whose instance lives inside a node, or a name
    as for `harness run --system`. `operations` is a `Scenario`, or client functions by the name of their
    operation. The keywords are the options of `harness run`, and a few more (docs/reference/options.md):

        result = run(Service(["python", "shop.py", "{port}"], nodes=1), Shop, faults=["kill"])
        assert result, result.text

    In the simulator, a test of a service searches many seeds for a failure and shrinks it, unless you name a
    `seed`. `runs` and `search_time` limit that search, and ask for one in any other case.

    Without a `system`, it tests the bundled store. Your own service runs on real processes, unless you pass
    `cluster="sim"`. Call this function in the main thread, and not from within trio.

    Raises `InvalidInput` for arguments that cannot be used, before anything is started."""
    try:
        return _run(system, operations, dict(options))
    except PlanError as error:
        raise PlanError(str(error).removeprefix("--")) from None


def _run(system: System | None, operations: Operations | None, options: dict[str, Any]) -> Result:
    _check_thread()
    own = (*OF_SEARCH, "shrink", "check_determinism")
    of_plan = {name: value for name, value in options.items() if name not in own}
    given, definition = read_arguments(system, operations, of_plan)
    caller = current_caller()
    caller.calls += 1
    handover.offer(caller.calls, definition, given)
    with with_pods(given, options_for_pods(system, options)) as placed:
        return _carry_out(placed, definition, caller, options)


def _carry_out(
    given: dict[str, Any], definition: Definition, caller: Caller, options: dict[str, Any]
) -> Result:
    of_search = {name: value for name in OF_SEARCH if (value := options.get(name)) is not None}
    shrink, repeats = options.get("shrink"), options.get("check_determinism", False)
    plan = complete(given, (), definition)
    prepare(plan, definition)
    request = request_of(plan, of_search, "seed" in given, has_random_runs(definition.workload))
    if request is not None and plan.round_time_s:
        raise PlanError("round_time is for a single run; leave it out, or leave out runs and search_time")
    if shrink and plan.cluster == KUBERNETES:
        raise PlanError("shrink would need a fresh cluster for each try, so it is not for pods; leave it out")
    if repeats and plan.cluster not in SIMULATED:
        raise PlanError(f"check_determinism is only for the cluster sim, and this is {plan.cluster}")
    if shrink is None or isinstance(shrink, bool):
        shrink_s = SHRINK_S if shrink or (shrink is None and request) else None
    else:
        shrink_s = seconds_of("shrink", shrink)
    record = partial(_record, definition, caller)
    examiner = RecordingExaminer(definition, caller, record, shrink_s)
    with warm_starts(), showing(caller.progress()):
        if request is None:
            progress.show("a single run")
            result = record(plan, not options.get("plan"))
            result = shrunk(searched_near(result, examiner), shrink_s)
            result = with_notes(result, *_never_chosen(result))
            if kept := options.get("plan"):
                notes = notes_on_repetition(Path(kept), RunDir(result.path), result.verdict)
                result = with_notes(result, *notes)
            result = with_collision(result, plan, result.typed_notes)
        else:
            with TemporaryDirectory(prefix="stormcellar-") as folder:
                fixed = {**given, "cluster": plan.cluster}
                result = RecordedSearch(plan, fixed, request, examiner, Path(folder)).run()
    result = _compared(result, record(result.plan, False)) if repeats else result
    return with_notes(result, *notes_on_defaults(plan, given, definition), *_on_clocks(result))


def _never_chosen(result: Result) -> list[str]:
    """A schedule has only the operations that one failure needs."""
    names = [f for f, tally in result._evidence.operations.items() if not tally.total]
    if not (names and result.valid) or result.plan.schedule:
        return []
    return [f"this run never chose {' or '.join(names)}, so raise time_limit or the operation's weight"]


def _on_clocks(result: Result) -> list[str]:
    """Most locks and sessions rely on clocks, so a team may accept a failure that needs a wrong one."""
    shown = result.smallest or result
    effective = {entry.fault for entry in shown.ledger if entry.observed}
    found = [name for name in CLOCK_FAULTS if name in effective]
    if not (found and result.plan.objects and result.status == "invalid"):
        return []
    where = "the run had" if shown is result else "the shrunk run still has"
    return [
        f"{where} the fault {' and '.join(found)}; if your hosts' clocks are never this wrong, lower "
        f"max_skew, or leave such faults out with skip_faults={json.dumps(CLOCK_FAULTS)}"
    ]


def _record(definition: Definition, caller: Caller, plan: Plan, is_usual: bool) -> Result:
    """Makes one run in a new directory. `is_usual` says whether the test's seed alone repeats it."""
    pieces = prepare(plan, definition)
    run_dir = caller.new_directory(plan)
    plan = msgspec.structs.replace(plan, test=caller.test, call=caller.calls)
    argv = run_dir.replay_argv(plan)
    if caller.command and is_usual and not plan.schedule:
        argv = (*caller.command, "--chaos-seed", str(plan.seed), caller.test)
    schedule = plan.schedule and str(shutil.copy(plan.schedule, run_dir.path / SCHEDULE))
    plan = msgspec.structs.replace(plan, argv=argv, schedule=schedule)
    run_dir.write_plan(plan)
    division = divide(plan, pieces.workload)
    if isinstance(division, Division):
        return Result.of(run_in_rounds(division, pieces, definition, run_dir), definition, caller)
    summary = run_plan(plan, pieces, run_dir, notes=[division.note] if division.note else [])
    result = Result.of(summary, definition, caller)
    return replace(result, _evidence=evidence_of(summary, pieces.workload), _untested=summary)


def _compared(result: Result, again: Result) -> Result:
    difference = first_difference(RunDir(result.path).history, RunDir(again.path).history)
    if difference is None:
        return with_notes(result, "a second run had the same history")
    return replace(result, failures=(*result.failures, f"a second run differs: {difference}"))


def _is_in_trio() -> bool:
    """Trio only has a function for this since version 0.29."""
    try:
        trio.lowlevel.current_trio_token()
    except RuntimeError:
        return False
    return True


def _check_thread() -> None:
    if _is_in_trio():
        raise PlanError("it runs its own trio loop, so it cannot be called from within one")
    if threading.current_thread() is not threading.main_thread():
        raise PlanError("it must be called in the main thread, which gets ctrl-C")
