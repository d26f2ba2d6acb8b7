"""The steps that the nodes have taken, the rounds that are kept because they show one, and which to fail
next.

All strategies add to this one table, and choose from it.

The step with the fewest tries is next, so none ever retires. Log lines that have always come together, as
those of a start do, are one piece of work, and share their tries.

Steps stand in for code coverage. They depend on the cluster's size and settings, on the workload and on the
client's behaviours, so a failpoint repeats a round that has shown its step, with all of these.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Set
from dataclasses import dataclass, field, replace
from math import ceil
from typing import Final, NamedTuple

from stormcellar.harness.core.generators.seeded import fork
from stormcellar.harness.core.interfaces.moves import ArmedStep, Program
from stormcellar.harness.core.interfaces.step_failures import LOG
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.old_names import keep_attributes, keep_members

keep_attributes(__name__)

KEPT_MAX: Final = 3
"""The latest rounds that have shown a step on one kind of cluster."""
LIKELY: Final = 0.7
"""Steps that come again with at least this chance get equally many failpoints, and the others fewer."""
QUICK_S: Final = 8.0
"""A round that takes longer than this counts as several tries."""


class Setup(NamedTuple):
    """The size and the settings of a cluster, on which its steps depend."""

    nodes: int
    settings: tuple[str, ...]


@keep_members
class KeptRound(NamedTuple):
    """A round that can be played again to get to one of its steps."""

    setup: Setup
    record: RoundRecord

    @property
    def failpoints(self) -> tuple[ArmedStep, ...]:
        """Those that have led to its steps."""
        arm = self.record.program.arm
        return arm.failpoints if arm and self.record.has_struck else ()

    @property
    def faults(self) -> set[str]:
        return {move.fault.name for move in self.record.program.injections}

    @property
    def circumstances(self) -> set[Hashable]:
        """What may have brought its steps about."""
        record, is_alone = self.record, self.setup.nodes == 1
        parts = [
            self.setup,
            record.workload,
            *record.behaviours,
            *record.program.injections,
            *self.faults,
            *self.failpoints,
        ]
        return {(is_alone, part) for part in parts}


class Way(NamedTuple):
    """How a step fails: `fault` is `step` or `power-step`, and `meanwhile` the fault during a hold."""

    fault: str
    failure: str
    meanwhile: str = ""

    @classmethod
    def of(cls, program: Program) -> Way:
        assert program.arm is not None
        return cls(
            program.arm.name,
            program.arm.failpoints[-1].failure,
            *[str(move.fault) for move in program.at_step[:1]],
        )

    @property
    def forms(self) -> list[str]:
        """What a system has to survive."""
        return list(filter(None, [f"{self.fault}:{self.failure}", self.meanwhile]))


@dataclass
class Step:
    """The record of one kind of file call or log line. It has come so many `times` in so many `rounds`, of
    which `company` is a checksum. `seen_with` counts those rounds by their circumstances, and `armed` the
    rounds of each way."""

    kept: list[KeptRound] = field(default_factory=list)
    rounds: int = 0
    times: int = 0
    company: int = 0
    seen_with: Counter[Hashable] = field(default_factory=Counter)
    armed: Counter[Way] = field(default_factory=Counter)
    struck: Counter[Way] = field(default_factory=Counter)
    failed: int = 0

    @property
    def misses(self) -> int:
        return self.armed.total() - self.struck.total()

    def keep(self, new: KeptRound) -> None:
        """An armed round is only kept for a step that no round with fewer failpoints has shown."""
        if self.kept:  # which all have the same number of failpoints
            fewest, count = len(self.kept[0].failpoints), len(new.failpoints)
            if count > fewest:
                return
            if count < fewest:
                self.kept = []
        if len(alike := [each for each in self.kept if each.setup == new.setup]) == KEPT_MAX:
            self.kept.remove(alike[0])
        self.kept.append(new)


class StepCoverage:
    """The steps that the rounds have seen and struck."""

    def __init__(self) -> None:
        self.by_name: dict[str, Step] = defaultdict(Step)
        self._watched = Counter[Hashable]()
        """The number of rounds in each circumstance."""

    def add(self, record: RoundRecord, setup: Setup) -> None:
        if record.is_reread or not record.situation:
            return
        for position, part in enumerate(record.parts):
            self._add_situation(part, setup, position)

    def _add_situation(self, record: RoundRecord, setup: Setup, position: int) -> None:
        kept, arm = KeptRound(setup, record), record.program.arm
        circumstances = kept.circumstances
        self._watched.update(circumstances)
        for name, times in record.steps.items():
            step = self.by_name[name]
            step.rounds, step.times = step.rounds + 1, step.times + times
            step.company = hash((step.company, record.seed + position))
            step.seen_with.update(circumstances)
            if record.status != "invalid":
                step.keep(kept)
        if arm is not None:
            step, way = self.by_name[arm.failpoints[-1].step], Way.of(record.program)
            step.armed[way] += 1
            step.struck[way] += record.has_struck
            step.failed += record.has_struck and record.status == "invalid"
            if not record.has_struck:  # another round has to show it again
                step.kept = [each for each in step.kept if each.record.seed != record.seed]

    @property
    def rounds(self) -> int:
        """The number of rounds in which a step was armed."""
        return sum(step.armed.total() for step in self.by_name.values())

    def on(self, setup: Setup, faults: Set[str]) -> StepCoverage:
        """A copy that only keeps the rounds of such clusters, and with the faults of these names."""
        copy = StepCoverage()
        copy._watched = self._watched.copy()
        for name, step in self.by_name.items():
            kept = [each for each in step.kept if each.setup == setup and each.faults <= faults]
            copy.by_name[name] = replace(
                step,
                kept=kept,
                seen_with=step.seen_with.copy(),
                armed=step.armed.copy(),
                struck=step.struck.copy(),
            )
        return copy

    def next(self, fits: Callable[[KeptRound], bool], seed: int) -> tuple[str, KeptRound] | None:
        """A step that has recurred, and the round that is most likely to show it again. File calls and log
        lines take turns, although a server has many more kinds of lines."""
        tries, turns, candidates = Counter[Hashable](), Counter[bool](), []
        for name, step in self.by_name.items():
            tries[self._work(name)] += step.armed.total() + step.misses
            turns[name.startswith(LOG)] += step.armed.total()
        for name, step in self.by_name.items():
            for kept in filter(fits, step.kept) if step.times > 1 else ():
                chance = self._chance(name, kept)
                cost = (
                    (1 + tries[self._work(name)])
                    * ceil(kept.record.seconds / QUICK_S)
                    / min(chance, LIKELY) ** 3
                )
                order = fork(seed, str(self._work(name))), step.armed.total(), fork(seed, name)
                candidates.append(
                    ((turns[name.startswith(LOG)], cost, order, -chance, kept.record.seconds), name, kept)
                )
        return min(candidates, key=lambda each: each[0])[1:] if candidates else None

    def settings_beyond(self, known: Set[str]) -> tuple[str, ...] | None:
        """The settings with which a single node has made the most kinds of file call besides the `known`
        ones, if any has made one."""
        calls = Counter[tuple[str, ...]]()
        for name, step in self.by_name.items():
            if name not in known and not name.startswith(LOG):
                calls.update({kept.setup.settings for kept in step.kept if kept.setup.nodes == 1})
        return max(sorted(calls), key=lambda settings: calls[settings], default=None)

    def _work(self, name: str) -> Hashable:
        return self.by_name[name].company if name.startswith(LOG) else name

    def _chance(self, name: str, kept: KeptRound) -> float:
        """A step is likely to come again if each node has taken it often, or if some circumstance of its
        round has nearly always brought it."""
        seen_with, times = self.by_name[name].seen_with, kept.record.steps[name]
        shares = [seen_with[each] / (self._watched[each] + 1) for each in kept.circumstances]
        return max(times / (times + 2 * kept.setup.nodes), *shares)
