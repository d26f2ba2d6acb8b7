"""`harness fuzz`: searches real servers or simulated systems for bugs."""

from __future__ import annotations

import argparse
import math
import os
import secrets
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from concurrent.futures import BrokenExecutor
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Status
from stormcellar.duration import parse_seconds
from stormcellar.errors import Failed
from stormcellar.harness.commands.run import given_settings
from stormcellar.harness.commands.run_options import USAGE, add_settings
from stormcellar.harness.core.plan.plan import SEARCHED, PlanError, node_names
from stormcellar.harness.core.records.run_dir import ROOT, create_run_dir
from stormcellar.harness.one_run.analysis.notes import in_words
from stormcellar.harness.one_run.report import ci
from stormcellar.harness.one_run.report.checked_file import STYLES
from stormcellar.harness.one_run.report.heartbeat import LINE_S
from stormcellar.harness.one_run.report.search_notes import Unfinished
from stormcellar.harness.one_run.report.suites import Case, Suite, suite_of_search
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.one_run.tries import Tried
from stormcellar.harness.search.aim.search import AimedTries
from stormcellar.harness.search.fuzz.campaign import Campaign
from stormcellar.harness.search.fuzz.disk_space import DiskAlmostFull, check_space
from stormcellar.harness.search.fuzz.draw import drawn, space_of
from stormcellar.harness.search.fuzz.search import RandomRuns
from stormcellar.harness.search.fuzz.step_tries import step_tries
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.phase import Budget
from stormcellar.harness.search.time_left import time_left
from stormcellar.harness.servers.scheduling import deployments
from stormcellar.harness.servers.scheduling.capabilities import (
    choose_cluster,
    lacking_faults,
    only_on_real_nodes,
)
from stormcellar.terminal import Console, Text
from stormcellar.whole_number import whole

DESCRIPTION: Final = """Search a real server or a simulated system for bugs.

examples:
  harness fuzz --system etcd --time 10m        a real server (more faults as root)
  harness fuzz --system mydb:MyDb --time 8h    your own, described in mydb.py
  harness fuzz --system etcd --sweep only      one node, at each of its file calls
  harness fuzz --faults kill,power --time 1h   the bundled store, in the simulator
  harness fuzz --resume runs/fuzz/TIME         continue after Ctrl-C

the options that most searches need:
  --system NAME      what to search: a name from `harness list`, or MODULE:CLASS
  --time TIME        how long, such as 10m or 8h
  --set NAME=VALUE   fix a setting of the system
  --faults LIST      inject only these faults
  --accept TEXT      pass over a known finding, by its name
  --junit FILE       write the findings for CI

All options follow. Any option of `harness run` that you pass is fixed for all
runs. Otherwise, the search chooses the workload, the faults and several other
settings itself, in place of the defaults below.
"""
EPILOG: Final = """more examples:
  pytest --chaos runs/fuzz/TIME/failures       repeat the failed runs
  harness fuzz --mutants shop.toml             see docs/how-to/mutants.md

shares and limits on real servers:
  time       After the first pass, a strategy that finds new bugs gets more, but the
             rounds keep a third. Sorting gets a fifth of --time, and so do repeating
             and shrinking. Each may take a third for findings that have had no turn,
             or all that it needs without --time. Shrinking one finding takes 2 to 15
             minutes.
  findings   The first ten are repeated and shrunk. The search stops at a hundred.
  faults     A situation whose fault has no effect in two rounds gets no more.
  jobs       Without --jobs, there are one to three runs for each core, and fewer
             if the machine is overloaded or has under a quarter of its memory left.
  failures   A cluster gets three tries to start. A run that hangs is stopped ten
             minutes after its limits, or an hour on vagrant. The search continues,
             unless no operation has succeeded in its first four runs.
  overtime   A search ends within 15 s of --time, or else says why. It finishes its
             first round, and without findings, it may take two minutes longer to
             settle something suspicious.
  disk       Any search stops once the disk of runs/ or of the temporary files has
             less than 1 GiB left, or less than 5 percent if that is smaller.

exit codes: the first of these that applies
  254  invalid arguments
  1    a run was invalid; with --mutants, a planted bug was not found
  255  a run was not completed, or the search was interrupted or ran out of disk space
  0    a run was valid; for programs, the runs also checked each operation and fault
  2    a run was unknown
  3    the search was vacuous
"""
CODES: Final = {"invalid": 1, "failed": 255, "valid": 0, "unknown": 2, "vacuous": 3}
"""By the status of a run; the first one present counts."""
AIMED_SHARE: Final = 1 / 3
"""Of the time or the processor time, at most."""


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.usage = USAGE
    parser.description = DESCRIPTION
    parser.epilog = EPILOG
    add = parser.add_argument_group("the search").add_argument
    add("--runs", type=whole(1, 10**9), metavar="N", help="make this many runs, with consecutive seeds")
    add(
        "--time",
        type=parse_seconds,
        metavar="TIME",
        help="stop after this long; the simulator still finishes its runs (default without --runs: two "
        "minutes of processor time, or 20 runs for real servers and Maelstrom)",
    )
    add(
        "--jobs",
        type=whole(1, 10**9),
        metavar="N",
        help="the number of parallel runs (default: one for each core, or for real servers as many as the "
        "machine or the workers have room for)",
    )
    add(
        "--sweep",
        choices=("auto", "only", "off"),
        default="auto",
        help="crash one real node at each file call, and fail each call: beside the rounds (the default), "
        "without them, or not at all",
    )
    add(
        "--deployments",
        choices=("auto", "off"),
        default="auto",
        help="give a third of the time to the system's other deployments, such as Redis Cluster (the "
        "default), or leave them out",
    )
    add("--dask", metavar="ADDRESS", help="run on the Dask cluster at tcp://HOST:PORT")
    add("--resume", type=Path, metavar="DIR", help="continue the campaign in this folder, with its options")
    add(
        "--mutants",
        type=Path,
        action="append",
        metavar="FILE",
        help="measure how soon each planted bug in this file is found; can be repeated",
    )
    ci.add_flags(parser.add_argument_group("output"))
    add_settings(parser)


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    if args.plan and args.plan.is_test:
        raise PlanError(
            f"--plan {args.plan.path} was recorded by a test; search with pytest --chaos-sim --chaos-runs N"
        )
    given = given_settings(args)
    if given.get("round_time_s") or given.get("one_history"):
        raise PlanError("--round-time and --one-history are for a long harness run, so leave them out")
    if args.sweep != "auto" and (args.mutants or args.resume):
        raise PlanError("--sweep cannot be combined with --mutants or --resume; leave it out")
    if args.mutants:
        return _print_mutants(args, given)
    if args.resume and given:
        raise PlanError(f"--resume {args.resume} has its own options; leave out {', '.join(given)}")
    console, began_s = Console(), time.monotonic()
    campaign = Campaign(args.resume) if args.resume else _campaign(args, given, console)
    budget = _budget(args, campaign)
    if campaign.given.get("cluster", "sim") not in SEARCHED:
        return _search_servers(args, given, campaign, budget, console)
    try:
        runs = RandomRuns(campaign, budget)
        if campaign.given.get("cluster", "sim") == "sim" and "system" in campaign.given:
            console.print(Text(f"searching {campaign.given['system']} in the simulator"), soft_wrap=True)
        for line in lacking_faults(only_on_real_nodes(runs.space)):
            console.print(Text(line), soft_wrap=True)
        aimed = None if args.resume else step_tries(runs.space, _share_of_aimed(budget))
        unfinished = _play(aimed, runs, console)
    except BrokenExecutor:
        raise Failed(
            f"a worker process exited unexpectedly; continue with --resume {campaign.path}"
        ) from None
    statuses = {result.status for result in (*campaign.results.values(), *campaign.aimed)}
    if aimed is not None:
        _print_coverage(aimed, console)
    outcome = _counts(campaign).plain
    if runs.space.first_runs and not (runs.has_failed or campaign.aimed):
        for note in runs.evidence().notes(runs.space.owed_faults):
            console.print(Text(note), soft_wrap=True)
        if (judged := runs.verdict()).status is Status.VACUOUS:
            console.print(
                Text.assemble(("vacuous", STYLES["vacuous"]), f": {judged.summary}"), soft_wrap=True
            )
            statuses.discard("valid")
            outcome = judged.summary
    if unfinished:
        console.print(Text(f"{unfinished}; continue it with --resume {campaign.path}"), soft_wrap=True)
        statuses.add("failed")
    _print_results(campaign, console)
    status = next((status for status in CODES if status in statuses), "vacuous")
    cases = [
        Case(first.cause, first.status, first.summary, (first.replay,)) for first, *_ in campaign.causes()
    ]
    seconds, facts = time.monotonic() - began_s, {"written to": str(campaign.path)}
    _publish(
        args,
        suite_of_search(runs.space.usual, Case("search", status, outcome), cases, unfinished, seconds, facts),
    )
    return CODES[status]


def _search_servers(
    args: argparse.Namespace, given: Mapping[str, Any], campaign: Campaign, budget: Budget, console: Console
) -> int:
    from stormcellar.harness.commands.fuzz_deployments import DeploymentSearches  # few searches need it

    def campaign_of(deployment: str) -> Campaign:
        return _campaign(args, {**given, "system": deployment}, console)

    has_further = "system" in given and args.deployments == "auto" and args.sweep != "only"
    searches = DeploymentSearches(campaign_of, args.jobs, console)
    searches.search(campaign, deployments.declared(given["system"]) if has_further else (), budget)
    searches.conclude()
    _publish(args, *searches.suites())
    return CODES[searches.status]


def _publish(args: argparse.Namespace, *suites: Suite) -> None:
    if ci.is_requested(args):
        ci.publish(args, suites)


def _campaign(args: argparse.Namespace, asked: Mapping[str, Any], console: Console) -> Campaign:
    """Raises `PlanError` before anything is written."""
    given = {"seed": secrets.randbelow(1 << 32), **asked}
    cluster = choose_cluster(asked)
    if args.sweep == "only":
        if asked.get("cluster") in SEARCHED:
            raise PlanError("--sweep only needs a real node, so leave out --cluster")
        cluster = "local" if cluster in SEARCHED else cluster
        given.setdefault("nodes", node_names(1))
    if cluster in SEARCHED:
        drawn(given, given["seed"])
        return Campaign(create_run_dir(ROOT, "fuzz", datetime.now(UTC)).path, given)
    from stormcellar.harness.commands import fuzz_servers  # few searches need it

    given["cluster"] = cluster
    if "system" in given:
        deployments.declared(given["system"])
    fuzz_servers.check_options(given, args.jobs, args.dask, args.sweep)
    return fuzz_servers.campaign_for(given, "seed" in asked, console, args.sweep)


def _budget(args: argparse.Namespace, campaign: Campaign) -> Budget:
    """Only `--time` makes the number of runs depend on how busy the machine is."""
    if args.runs or args.time is not None:
        budget = Budget(args.runs, math.inf if args.time is None else args.time)
    else:
        budget = space_of(campaign.given).usual_budget
        if budget.runs is not None:  # a search that is resumed gets as many runs again
            budget = replace(budget, runs=budget.runs + len(campaign.results))
    return replace(budget, jobs=_jobs(args), dask=args.dask)


def _jobs(args: argparse.Namespace) -> int:
    return args.jobs or os.cpu_count() or 1


def _share_of_aimed(budget: Budget) -> Budget:
    """The aimed tries are always made on this machine."""
    jobs = 1 if budget.dask else budget.jobs
    return Budget(budget.runs, AIMED_SHARE * budget.seconds, jobs, None, AIMED_SHARE * budget.processor_s)


def _print_coverage(aimed: AimedTries, console: Console) -> None:
    for note in aimed.notes():
        if isinstance(note, Unfinished):
            if note.left == 1:
                text = "1 aimed try is left; raise --time or --runs to make it"
            else:
                text = f"{note.left:,} aimed tries are left; raise --time or --runs to make them"
        else:
            text = note if isinstance(note, str) else in_words(note)
        console.print(Text(text), soft_wrap=True)


def _print_results(campaign: Campaign, console: Console) -> None:
    """The causes of failures, the exceptions of the other runs, and the marks of rare paths."""
    for first, *others in campaign.causes():
        console.print(
            Text.assemble((first.cause, "bold red"), f"  {counted(1 + len(others), 'run')}"), soft_wrap=True
        )
        console.print(Text(f"  {first.summary}"), soft_wrap=True)
        console.print(Text(f"  {first.replay}"), soft_wrap=True)
    for note in campaign.notes("--forbid-errors {}"):
        console.print(Text(note), soft_wrap=True)
    if marks := campaign.coverage.seeds:
        never = campaign.coverage.never()
        rest = f"; never reached: {', '.join(never)}" if never else ""
        console.print(Text(f"{len(marks) - len(never)} of {len(marks)} marks reached{rest}"), soft_wrap=True)
    console.print(_counts(campaign).append(f"; see {campaign.path}"), soft_wrap=True)


def _print_mutants(args: argparse.Namespace, given: Mapping[str, Any]) -> int:
    if args.time is not None or args.dask or args.resume or args.junit or args.github:
        raise PlanError("--mutants cannot be combined with --time, --dask, --resume, --junit or --github")
    from stormcellar.harness.commands.mutant_table import print_table  # few campaigns need it
    from stormcellar.harness.commands.mutants.trials import Effort

    effort = Effort(args.runs) if args.runs else Effort()
    return print_table(args.mutants, given, effort._replace(keep_in=str(ROOT.absolute())), _jobs(args))


def _play(aimed: AimedTries | None, runs: RandomRuns, console: Console) -> str:
    """Shows the progress: on a terminal in one line that changes, else in a line now and then. Returns why
    the search has not come to its end, or nothing if it has."""
    campaign, line_s = runs.campaign, 0.0
    end_s, limit = time.monotonic() + runs.budget.seconds, runs.budget.runs
    search: Search[Any, Any] = Search([aimed, runs] if aimed else [runs], runs.player())
    with console.status("starting processes") as shown, closing(search.play()) as results:
        for result in results:
            try:
                check_space(campaign.path)
            except DiskAlmostFull as error:
                return str(error)
            if isinstance(result, Tried) and result.trial.is_failure:
                campaign.keep_aimed(result.case.plan, result.trial)
            if aimed is not None and not isinstance(result, Trial):
                shown.update(aimed.progress())
                continue
            left = time_left(end_s - time.monotonic(), limit and limit - len(campaign.results))
            progress = _counts(campaign).append(left and f"; {left}")
            shown.update(progress)
            if not console.is_terminal and time.monotonic() > line_s:
                line_s = time.monotonic() + LINE_S
                console.print(progress)
    return "the search was interrupted" if search.was_interrupted else ""


def _counts(campaign: Campaign) -> Text:
    statuses = Counter(result.status for result in campaign.results.values())
    text = Text(counted(statuses.total(), "run"))
    for status in CODES:
        if statuses[status]:
            text.append(f", {statuses[status]:,} ").append(status, STYLES[status])
    if campaign.aimed:
        text.append(f"; {len(campaign.aimed):,} of the aimed tries failed", STYLES["invalid"])
    return text
