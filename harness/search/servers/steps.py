"""The steps that the nodes have taken in each situation, and the order in which a search strikes them.

Rare steps come first, because random moments hit the frequent ones anyway. A step is rare if few situations
reach it. It is worth less if even those only reach it now and then, or if they deserve few rounds.
Its turn comes later with each try, so the rarest ones fail in several ways before a common one fails.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from math import log10
from typing import Final, NamedTuple

from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.situation import AGAIN, Situation
from stormcellar.harness.core.interfaces.step_failures import LOG
from stormcellar.harness.search.servers.coverage import RoundRecord

TRIES_EACH: Final = 3
"""In each way, because the harm of a strike also depends on what the other threads are doing."""
MISSES_MAX: Final = 3
"""A step is given up if it was armed in vain this often for each time that it has come."""
MISS_COST: Final = 2
LOG_COST: Final = 10
"""A server has about ten times as many kinds of log lines as of file calls, and most of them mark nothing.
But a line that has come in the same rounds as a file call belongs to the same work, so it costs no more."""


class Setup(NamedTuple):
    """The size and the settings of a cluster, on which its steps depend."""

    nodes: int
    settings: tuple[str, ...]


class Sighting(NamedTuple):
    """A round in which a step has come. Its seed gives another round the same load."""

    setup: Setup
    situation: str
    seed: int
    workload: str
    level: str


class Way(NamedTuple):
    """How a step fails: `fault` is `step` or `power-step`, and `meanwhile` is as in a `Situation`."""

    fault: str
    failure: str
    meanwhile: str = ""

    @property
    def forms(self) -> list[str]:
        """What a system has to survive."""
        return [f"{self.fault}:{self.failure}", *([] if self.meanwhile in ("", AGAIN) else [self.meanwhile])]

    def at(self, step: str, situation: Situation) -> Situation:
        return situation._replace(step=f"{self.fault}:{self.failure}={step}", meanwhile=self.meanwhile)


class Target(NamedTuple):
    """If the step `was_missed` before, it may depend on the load, so its round gets the sighting's seed."""

    step: str
    way: Way
    sighting: Sighting
    was_missed: bool


@dataclass
class Step:
    """`times` counts it in all its `sightings`, and `armed` the rounds of each way."""

    sightings: list[Sighting] = field(default_factory=list)
    situations: set[str] = field(default_factory=set)
    times: int = 0
    armed: Counter[Way] = field(default_factory=Counter)
    struck: Counter[Way] = field(default_factory=Counter)
    failed: int = 0

    @property
    def misses(self) -> int:
        return self.armed.total() - self.struck.total()


class StepCoverage:
    def __init__(self) -> None:
        self.by_name: dict[str, Step] = defaultdict(Step)
        self._watched = Counter[tuple[Setup, str]]()
        """The number of rounds of each situation on each kind of cluster."""

    def add(self, record: RoundRecord, setup: Setup) -> None:
        sighting = Sighting(setup, record.situation, record.seed, record.workload, record.level)
        self._watched[setup, record.situation] += bool(record.steps)
        for name, times in record.steps.items():
            step = self.by_name[name]
            step.sightings.append(sighting)
            step.situations.add(record.situation)
            step.times += times
        if record.at_step:
            fault, *meanwhile = record.at_step.split()
            spec = FaultSpec.parse(fault)
            step, way = self.by_name[spec.amount or ""], Way(spec.name, spec.kind or "", *meanwhile[1:])
            step.armed[way] += 1
            step.struck[way] += record.has_struck
            step.failed += record.has_struck and record.status == "invalid"

    @property
    def rounds(self) -> int:
        """The number of rounds in which a step was armed."""
        return sum(step.armed.total() for step in self.by_name.values())

    def best(
        self,
        ways_for: Callable[[Sighting], Sequence[Way]],
        weights: Mapping[str, float],
        planned: Sequence[Target],
        seed: int,
    ) -> Target | None:
        """The next strike, beside those that are `planned`. It is None if there is none to try. A step only
        gets several at once when it has shown that it comes. `weights` are those of the situations."""
        turns = Counter(target.step for target in planned)
        with_calls = {
            tuple(step.sightings) for name, step in self.by_name.items() if not name.startswith(LOG)
        }

        def due(name: str) -> tuple[float, int]:
            step = self.by_name[name]
            rarity = len(step.situations) * (1 + log10(step.times / len(step.sightings)))
            chances = sum(self._watched[place] for place in {each[:2] for each in step.sightings})
            cost = (1 if tuple(step.sightings) in with_calls else LOG_COST) * chances / len(step.sightings)
            cost /= max(weights.get(situation, 1.0) for situation in step.situations)
            tries = step.struck.total() + MISS_COST * step.misses + turns[name]
            return rarity * cost * (1 + tries) ** 2, fork(seed, name)

        left = [
            name
            for name, step in self.by_name.items()
            if step.sightings
            and step.misses < MISSES_MAX * (1 + step.struck.total())
            and turns[name] <= step.struck.total()
        ]
        for name in sorted(left, key=due):
            step = self.by_name[name]
            tried = step.struck + Counter(target.way for target in planned if target.step == name)
            if sightings := [each for each in step.sightings if ways_for(each)]:
                most = max(weights.get(each.situation, 1.0) for each in sightings)
                sightings = [each for each in sightings if 2 * weights.get(each.situation, 1.0) >= most]
                sighting = choice(fork(seed, f"sighting {len(planned)}"), sightings)
                way = min(_in_order(ways_for(sighting), name), key=lambda way: tried[way])
                if tried[way] < TRIES_EACH:
                    return Target(name, way, sighting, step.misses > 0)
        return None


def ways_of(faults: Sequence[str], tasks: Sequence[str], has_strikes: bool) -> list[Way]:
    """With these `faults` of steps, and the description's own faults as `tasks` during a hold."""
    ways = [Way(fault, failure) for failure in ("crash-after", "crash-before") for fault in faults]
    for fault in faults[:1]:
        ways += [Way(fault, "hold"), *[Way(fault, "hold-after", task) for task in tasks]]
        ways += [Way(fault, failure, AGAIN) for failure in ("hold", "hold-after") if has_strikes]
    return ways


def _in_order(ways: Sequence[Way], step: str) -> list[Way]:
    """Crashes and holds take turns. A file call changes what a crash leaves behind, so it begins with one."""
    crashes = [way for way in ways if way.failure.startswith("crash")]
    holds = [way for way in ways if way not in crashes]
    pairs = zip_longest(holds, crashes) if step.startswith(LOG) else zip_longest(crashes, holds)
    return [way for pair in pairs for way in pair if way is not None]
