"""Extends kept rounds with a failpoint, while their cluster still runs.

This part of the planner travels with each run into its process, so it learns after every round. The search
learns the same from the run's records afterwards.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import product
from typing import Any

from msgspec.structs import replace

from stormcellar.harness.core.generators.seeded import fork, shuffled
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.moves import THERE, Arm, ArmedStep, Inject
from stormcellar.harness.core.interfaces.situation import text_of
from stormcellar.harness.core.interfaces.step_failures import HOLDS, MAY_END_NODE, REAL_FAILURES, WATCH
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.survival import is_survived
from stormcellar.harness.search.fuzz.draw import drawn
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.servers.model.steps import KeptRound, Setup, StepCoverage, Way
from stormcellar.harness.servers.strategies.fault_conflicts import FaultConflicts, faults_of
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


@dataclass
class FailpointGuide:
    """A `ClusterGuide` that plays earlier rounds again with a failpoint. `given` has the options that all
    rounds of its cluster share. Each planned round `earns` a part of a failpoint, by its number, except for
    the final restart. `credit` is what has not been spent yet."""

    steps: StepCoverage
    setup: Setup
    given: Mapping[str, Any]
    step_faults: Sequence[str]
    tasks: Sequence[str]
    earns: Mapping[int, float]
    credit: float
    _played: list[Plan] = field(default_factory=list)

    @property
    def faults(self) -> tuple[str, ...]:
        """Those for which the cluster must be prepared."""
        kept = {each.record.program for step in self.steps.by_name.values() for each in step.kept}
        around = sorted(faults_of(program.unarmed for program in kept))
        return (*around, *self.tasks, *[f"{name}:{WATCH}" for name in self.step_faults])

    def learn(self, plan: Plan, record: RoundRecord) -> None:
        self._played.append(plan)
        self.steps.add(record, self.setup)
        self.credit += self.earns.get(plan.round, 0.0)

    def next(self, definition: Definition, waiting: Sequence[Plan]) -> Plan | None:
        """A round to play before the `waiting` ones. It still needs its number."""
        return self._extension(self._played[-1], waiting, definition)

    def in_place_of(self, plan: Plan, definition: Definition) -> Plan | None:
        """The same for a cluster that only serves one round."""
        self.credit += 1 / 2
        return self._extension(plan, (), definition)

    def _extension(self, last: Plan, waiting: Sequence[Plan], definition: Definition) -> Plan | None:
        if self.credit < 1:
            return None
        system, conflicts = definition.create_system(last.system, last.set), FaultConflicts(last)
        before = [plan.program for plan in self._played]
        later = [plan.program for plan in waiting if plan.round in self.earns]
        workloads = {plan.workload for plan in (*self._played, *waiting)}

        def are_promised(faults: Sequence[str], workload: str) -> bool:
            """The keys of each round have to survive the faults of all others."""
            everything = {*faults, *faults_of(plan.program for plan in waiting)}
            return all(is_survived(system, *pair) for pair in product(everything, {*workloads, workload}))

        def ways_for(kept: KeptRound) -> list[Way]:
            program = kept.record.program
            if conflicts.damages(program) or not conflicts.allows([*before, program, *later]):
                return []
            faults = [program.arm.name] if program.arm and kept.failpoints else self.step_faults
            return [
                way
                for way in self._ways(faults, self.tasks if conflicts.ends_in_recovery(program) else ())
                if are_promised([*way.forms, *program.faults], _modelled(kept.record, last).workload)
            ]

        rounds = {id(each): each for step in self.steps.by_name.values() for each in step.kept}
        ways = {identity: ways_for(each) for identity, each in rounds.items()}
        seed = fork(last.seed, f"strike {len(self._played)}")
        if (found := self.steps.next(lambda kept: bool(ways[id(kept)]), seed)) is None:
            return None
        step, kept = found
        way = self._least_tried(step, ways[id(kept)], seed)
        with suppress(PlanError):  # the description of a resumed search may no longer allow that round
            plan, pieces = drawn(
                self._options(kept, step, way, last), kept.record.seed, definition=definition
            )
            if pieces.workload.renews_keys or not self._played:
                self.credit -= 1
                return replace(plan, set=last.set, fixed_timing=last.fixed_timing)
        self.steps.by_name[step].kept.remove(kept)
        return None

    def _ways(self, faults: Sequence[str], tasks: Sequence[str]) -> list[Way]:
        """Errors are left to the sweep, which tries them much faster."""
        crashes = [failure for failure in REAL_FAILURES if failure not in (*HOLDS, *MAY_END_NODE)]
        holds = product(faults[:1], HOLDS, ["", *tasks])
        return [*[Way(*each) for each in product(faults, crashes)], *[Way(*each) for each in holds]]

    def _least_tried(self, step: str, ways: Sequence[Way], seed: int) -> Way:
        """The failures take turns, however many ways each has, and a plain hold precedes those with a
        task."""
        struck = self.steps.by_name[step].struck

        def turn(way: Way) -> tuple[int, int, int, bool]:
            alike = sum(times for other, times in struck.items() if other.failure == way.failure)
            return alike, fork(seed, way.failure), struck[way], bool(way.meanwhile)

        return min(shuffled(seed, ways), key=turn)

    def _options(self, kept: KeptRound, step: str, way: Way, last: Plan) -> dict[str, Any]:
        """They have the seed, the load and the behaviours of the kept round, so that the step comes again."""
        record = _modelled(kept.record, last)
        then = [Inject(FaultSpec(way.meanwhile), THERE)] if way.meanwhile else []
        program = record.program.armed(Arm(way.fault, (*kept.failpoints, ArmedStep(way.failure, step))), then)
        given = {**self.given, "situation": text_of(program), "faults": program.faults, "seed": record.seed}
        given |= {"workload": record.workload, "level": record.level, "behaviours": record.behaviours}
        if record.load is not None:
            given |= record.load._asdict()
        return given


def _modelled(record: RoundRecord, last: Plan) -> RoundRecord:
    """A step that commands have shown is failed under the workload of the cluster's `last` round."""
    if record.workload != DUMPS:
        return record
    return replace(record, workload=last.workload, level=last.level, behaviours=last.behaviours, load=None)
