"""Lets many experiments share their runs.

A start costs as much as dozens of namespaces. So an experiment is a generator, which yields the scripts that
it wants to have played, and is sent what each has shown. It reads like a plain function, and yet one run
serves all experiments that wait for the same plan.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterable, Mapping, Sequence
from random import Random
from typing import NamedTuple, Protocol, TypeAlias, TypeVar

from stormcellar.checkers.dumps.namespaces import Anomaly, is_among
from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.core.plan.plan import Plan

T = TypeVar("T")


class Observation(NamedTuple):
    """What one script has shown. Unless it `is_complete`, the absence of a symptom proves nothing."""

    anomalies: Mapping[str, Anomaly] = {}
    """By symptom."""
    is_complete: bool = True
    crash: str = ""
    """The name of the crash that it has caused."""
    has_data: bool = False
    has_accepted_crash: bool = False

    def shows(self, symptom: str) -> bool:
        return symptom == self.crash or is_among(symptom, self.anomalies)

    def lacks(self, symptom: str) -> bool:
        return self.is_complete and not self.shows(symptom)

    def anomaly(self, symptom: str) -> Anomaly:
        """The anomaly with a symptom that it shows."""
        alike = [each for each in self.anomalies.values() if is_among(symptom, [each.symptom])]
        return self.anomalies.get(symptom, alike[0])

    @property
    def differences(self) -> list[Anomaly]:
        """Those between dumps, the worst first."""
        return sorted([each for each in self.anomalies.values() if each.dumps is not None], key=rank)


class Clue(NamedTuple):
    """A script that has shown a symptom, with the nodes, the settings and the faults of this plan."""

    plan: Plan
    script: Script
    symptom: str


class Request(NamedTuple):
    """Scripts for fresh namespaces. If the request `heals`, the plan's event strikes twice, so that it also
    follows the commands `after` the first one, and only the second one is judged."""

    plan: Plan
    scripts: Sequence[Script]
    heals: bool = False


class Laboratory(Protocol):
    """The player of the experiments."""

    def observe(self, request: Request) -> Sequence[Observation]:
        """Returns one for each script."""

    def is_quick(self, plan: Plan) -> bool:
        """Whether a run takes a fraction of the usual time. Only then can a request heal."""

    def alternatives(self, plan: Plan) -> Sequence[Plan]:
        """Quick plans in which a failure of this one may show as well, beginning with the plainest."""


Experiment: TypeAlias = Generator[Request | None, Sequence[Observation], T]
"""It yields None while it waits for another experiment."""


def rank(anomaly: Anomaly) -> tuple[int, str]:
    """The worst comes first. Ties have a fixed order, so that each search gives a bug the same name."""
    return anomaly.severity, anomaly.symptom


def beginning(script: Script, length: int) -> Script:
    before = script.before[:length]
    during = script.during[: length - len(before)]
    return Script(before, during, script.after[: length - len(before) - len(during)])


def run_together(experiments: Iterable[Experiment[None]], laboratory: Laboratory) -> None:
    """Runs them to their ends, and raises whatever the laboratory does. Quick requests come first, so that
    as many as possible share each slow run."""
    waiting: dict[Experiment[None], Request | None] = dict.fromkeys(experiments)

    def resume(experiment: Experiment[None], observations: Sequence[Observation] | None = None) -> None:
        try:
            waiting[experiment] = next(experiment) if observations is None else experiment.send(observations)
        except StopIteration:
            del waiting[experiment]

    random = Random(0)
    while waiting:
        for experiment in [each for each, request in waiting.items() if request is None]:
            resume(experiment)
        groups = _groups({each: request for each, request in waiting.items() if request is not None})
        quick = [group for group in groups if laboratory.is_quick(group.plan)]
        for group in quick or groups:
            places = list(dict.fromkeys(place for own in group.places.values() for place in own))
            random.shuffle(places)  # a snapshot in between may hide the failures of the first ones
            request = Request(group.plan, [place.script for place in places], group.heals)
            seen = dict(zip(places, laboratory.observe(request), strict=True))
            for experiment, own in group.places.items():
                resume(experiment, [seen[place] for place in own])


class _Place(NamedTuple):
    """A namespace. Experiments share it, but the copies of a script within one request do not."""

    script: Script
    copy: int


class _Group(NamedTuple):
    plan: Plan
    heals: bool
    places: dict[Experiment[None], list[_Place]]


def _groups(requests: Mapping[Experiment[None], Request]) -> list[_Group]:
    groups: list[_Group] = []
    for experiment, (plan, scripts, heals) in requests.items():
        group = next((each for each in groups if (each.plan, each.heals) == (plan, heals)), None)
        if group is None:
            group = _Group(plan, heals, {})
            groups.append(group)
        copies, group.places[experiment] = Counter[Script](), []
        for script in scripts:
            copies[script] += 1
            group.places[experiment].append(_Place(script, copies[script]))
    return groups
