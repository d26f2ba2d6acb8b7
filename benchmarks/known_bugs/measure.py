"""A pytest plugin that measures the search of a test, and writes the outcome to a file for `searches.py`."""

import json
import os
from collections import Counter
from dataclasses import replace
from functools import partial
from contextlib import suppress
from pathlib import Path
from unittest.mock import patch

import pytest
from watched import WatchedSearch

from stormcellar import Failed
from stormcellar.harness.api import search as api_search
from stormcellar.harness.definitions.journey.declaration import Journey


def pytest_addoption(parser):
    parser.addoption("--outcome", type=Path, help="the file for the outcome")
    parser.addoption("--shrink-time", type=float, help="the processor time for shrinking, in seconds")
    parser.addoption("--keep", type=Path, help="a new folder for the runs, so that none is continued")
    parser.addoption("--replay", type=Path, help="a shrunk run, which is repeated in place of a search")
    parser.addoption("--until", default="", help="words of the finding at which the search ends")
    parser.addoption("--plain", action="store_true", help="one client, and neither faults nor overlaps")
    parser.addoption("--default", action="store_true", help="the search that a user gets, without shrinking")


def processor_time_s():
    """This includes the simulated programs, because they have all exited when a search returns."""
    return sum(os.times()[:4])


def replayed(run, times):
    """Repeats a run, first with its own seed and then with others. Returns the first that fails, or the
    last."""
    results = [run()]
    while len(results) < times and results[-1].status not in ("invalid", "failed"):
        results.append(run(seed=results[0].seed + len(results)))
    return replace(results[-1], runs=Counter(result.status for result in results))


def plain(arguments, options):
    """The options for a run without any try. A journey whose search has no time is only recorded."""
    if isinstance(arguments[-1], Journey):
        return options | {"search_time": 1e-9}
    calm = {"skip_faults": None, "skip_aims": None, "faults": [], "concurrency": 1}
    return options | calm | {"seed": 1, "rate": 2, "time_limit": 10}


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    chaos_run, option = pyfuncitem.funcargs["chaos_run"], pyfuncitem.config.getoption
    chaos_run.caller.root = option("--keep") or chaos_run.caller.root
    searches = []

    def watched(*arguments, **options):
        searches.append(WatchedSearch(*arguments, wanted=option("--until"), **options))
        return searches[-1]

    def measured(*arguments, **options):
        began_s = processor_time_s()
        if shrunk := option("--replay"):
            result = smallest = replayed(
                partial(chaos_run, *arguments, **options, plan=shrunk), option("--chaos-runs")
            )
        elif option("--plain"):
            result = smallest = chaos_run(*arguments, **plain(arguments, options))
        elif option("--default"):
            result = smallest = chaos_run(*arguments, **options, shrink=False)
        else:
            with patch.object(api_search, "Search", watched):
                result = smallest = chaos_run(*arguments, **options, shrink=False)
        cpu_s = processor_time_s() - began_s
        if result.status == "invalid" and option("--shrink-time"):
            with suppress(Failed):
                smallest = result.shrink(option("--shrink-time"))
        invoked = [op for op in smallest.history if op.type == "invoke" and op.process != "nemesis"]
        outcome = {
            "status": result.status,
            "runs": result.runs,
            "cpu_s": round(cpu_s, 1),
            "operations": sum(not op.final for op in invoked),
            "faults": [entry.fault for entry in smallest.ledger],
            "text": "\n".join(each.text for each in (smallest, *result.others)),
            "notes": [note for note in result.notes if " of the search, " in note],
            "path": str(smallest.path.absolute()),
            "names": searches[0].names() if searches else [],
            "other_statuses": [other.status for other in result.others],
            "used_runs": searches[0].used_runs() if searches else 0,
        }
        option("--outcome").write_text(json.dumps(outcome))
        assert result, "only a test that fails keeps its runs"
        return result

    pyfuncitem.funcargs["chaos_run"] = measured
    return (yield)
