"""One run that is made both at home and on each worker, to show that the worker makes the same runs."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import zip_longest
from typing import Any, Final, NamedTuple

from stormcellar.checkers.history import Op
from stormcellar.harness.core.plan.plan import SIMULATED
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.trial import Trial, summarized, trial_of
from stormcellar.harness.search.fuzz.draw import drawn

VERSIONS_SHOWN: Final = 8
VALUE_LENGTH_MAX: Final = 200


class Sample(NamedTuple):
    trial: Trial
    history: list[Op]

    def difference(self, other: Sample) -> str:
        """Empty if the other run, which is the worker's, was the same as this one."""
        ours, theirs = self.trial, other.trial
        if (ours.status, ours.digest) == (theirs.status, theirs.digest):
            return ""
        if ours.status != theirs.status:
            outcomes = (f"{each.status} ({each.summary})" for each in (ours, theirs))
            return "seed {} was {} here, but {} there".format(ours.seed, *outcomes)
        text = f"seed {ours.seed} had another history there; "
        for here, there in zip_longest(self.history, other.history):
            if here is None or there is None:
                return f"{text}it has {len(self.history)} events here, and {len(other.history)} there"
            for field in ("f", "type", "error", "value", *Op.__struct_fields__):
                if (one := repr(getattr(here, field))) != (two := repr(getattr(there, field))):
                    values = f"{one:.{VALUE_LENGTH_MAX}} here, and {two:.{VALUE_LENGTH_MAX}} there"
                    return f"{text}the {field} of event {here.index} ({here.f}) is {values}"
        return text.removesuffix("; ")


def sample(given: Mapping[str, Any], definition: Definition) -> Sample | None:
    """The first run of a campaign. None on real processes, where no two runs are the same."""
    plan, pieces = drawn(given, given["seed"], None, definition)
    if plan.cluster not in SIMULATED:
        return None
    history: list[Op] = []

    def make() -> RunSummary:
        summary = summarized(plan, pieces)
        history.extend(summary.history)
        return summary

    return Sample(trial_of(plan, pieces.workload, make), history)


def other_versions(ours: Mapping[str, str], theirs: Mapping[str, str]) -> str:
    """Names the packages in which a worker differs. Those that both have come first."""
    names = sorted(
        (name for name in ours if ours[name] != theirs.get(name)), key=lambda name: name not in theirs
    )
    shown = [f"{name} {theirs.get(name, 'missing')} (here {ours[name]})" for name in names[:VERSIONS_SHOWN]]
    more = f" and {len(names) - VERSIONS_SHOWN} more" if len(names) > VERSIONS_SHOWN else ""
    return (
        f"the worker has {', '.join(shown)}{more}"
        if names
        else "it has the same versions of Python and of all packages"
    )
