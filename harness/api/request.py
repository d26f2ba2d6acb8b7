"""The arguments of `stormcellar.run` that concern a search, and the budgets that follow from them."""

from __future__ import annotations

import math
import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from stormcellar.harness.api.options import seconds_of
from stormcellar.harness.core.plan.plan import SEARCHED, SIMULATED, Plan, PlanError
from stormcellar.harness.search.phase import Budget
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

SWITCHES: Final = ("only_earlier", "accept_all")
OF_SEARCH: Final = ("runs", "search_time", "jobs", "dask", "keep_going", *SWITCHES)
DEFAULT_RUNS: Final = 50
DEFAULT_S: Final = 20.0
"""The limits of the random runs, unless the test has its own. The seconds are processor time, because a
search on a busy machine would otherwise pass after a few runs."""
AIMED_S: Final = 25.0
"""The processor time for the aimed tries before them."""


@dataclass(frozen=True)
class SearchRequest:
    """`aimed` and `random` are the budgets of those phases, and `random` is None for a test without random
    runs. The other fields are keywords of `run`."""

    aimed: Budget
    random: Budget | None
    keep_going: bool | None = None
    only_earlier: bool = False
    accept_all: bool = False


def request_of(
    plan: Plan, asked: Mapping[str, Any], has_seed: bool, has_random_runs: bool
) -> SearchRequest | None:
    """Returns None for a single run. A test without random runs is always searched, unless it repeats a
    schedule. Raises `PlanError`."""
    asked = {name: value for name, value in asked.items() if not (name in SWITCHES and value is False)}
    is_possible = (plan.cluster in SEARCHED or not has_random_runs) and not plan.schedule
    if asked and not is_possible:
        why = "a schedule is a single run" if plan.schedule else f"the cluster is {plan.cluster}"
        raise PlanError(f"{next(iter(asked))} is for a search in the simulator, but {why}")
    is_usual = is_possible and plan.objects and not (has_seed and has_random_runs)
    if has_random_runs and plan.cluster not in SIMULATED:  # in real time, they take minutes
        is_usual = False
    if not (asked or is_usual):
        return None
    _check(asked, has_random_runs)
    runs, dask = asked.get("runs"), asked.get("dask")
    seconds = seconds_of("search_time", asked["search_time"]) if "search_time" in asked else math.inf
    jobs = asked.get("jobs", os.cpu_count() or 1)
    aimed_jobs = 1 if dask else asked.get("jobs", _usual_aimed_jobs(plan, has_seed))
    if not has_random_runs:
        aimed, random = Budget(runs, seconds, aimed_jobs), None
    elif runs is None and math.isinf(seconds):
        aimed, random = Budget(processor_s=AIMED_S), Budget(DEFAULT_RUNS - 1, seconds, jobs, dask, DEFAULT_S)
    else:  # the last run has the test's own settings
        others = None if runs is None else runs - 1
        aimed, random = Budget(others, seconds / 2, aimed_jobs), Budget(others, seconds, jobs, dask)
    return SearchRequest(
        aimed, random, asked.get("keep_going"), "only_earlier" in asked, "accept_all" in asked
    )


def _check(asked: Mapping[str, Any], has_random_runs: bool) -> None:
    if "dask" in asked and not has_random_runs:
        raise PlanError("dask is for random runs, and a journey has none")
    for name in asked.keys() & {"runs", "jobs"}:
        if type(asked[name]) is not int or asked[name] < 1:
            raise PlanError(f"{name} is {asked[name]!r}; allowed: a whole number from 1")
    for name in asked.keys() & SWITCHES:
        if asked[name] is not True:
            raise PlanError(f"{name} is {asked[name]!r}; allowed: True or False")
    if "accept_all" in asked and not asked.get("keep_going", True):
        raise PlanError("accept_all needs all findings, so leave out keep_going=False")


def _usual_aimed_jobs(plan: Plan, has_seed: bool) -> int:
    """A search with a seed must make the same tries each time. Several copies of a real service might share
    files or ports. pytest-xdist uses the other cores itself."""
    if has_seed or plan.cluster not in SIMULATED or "PYTEST_XDIST_WORKER" in os.environ:
        return 1
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else 1
