"""Lets the planner of real servers plan rounds whose results are only pretended."""

from itertools import count

from msgspec.structs import replace

from stormcellar.harness.core.generators.seeded import fork
from stormcellar.harness.core.interfaces.situation import text_of
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.model.coverage import ChainedSituation, Coverage, Load, RoundRecord
from stormcellar.harness.servers.model.steps import Setup, StepCoverage
from stormcellar.harness.servers.strategies.rounds.planner import RoundPlanner


class PretendedSearch:
    """Every round is reached and every armed step comes, unless `outcome` says otherwise for its plan.
    It is asked about a chain as a whole, and about each of its situations."""

    def __init__(self, given, runs, outcome=lambda plan: {}):
        self.coverage, self.steps, self.starts, self.plans = Coverage(), StepCoverage(), [], []
        self._space, self._outcome = space_of(given), outcome
        self.planner = RoundPlanner(self._space, self.coverage, steps=self.steps)
        for seed in range(given["seed"], given["seed"] + runs):
            self.play(seed)

    @property
    def armed(self):
        return [plan for plan in self.plans if plan.program.arm]

    def play(self, seed, is_alone=None):
        self.starts.append(self.planner.plan(seed, is_alone))
        guide, names = self.planner.guide(seed), self.planner.finish(seed)
        waiting, numbers = list(self.starts[-1].plans), count(100)
        while waiting:
            plan = waiting.pop(0)
            self.plans.append(plan)
            record = self._record(plan)
            named = record.named(names.get(plan.round, ""))
            self.coverage.add(named)
            self.steps.add(named, Setup(len(plan.nodes), plan.set))
            if guide is not None and waiting:
                guide.learn(plan, record)
                if added := guide.next(self._space.definition, waiting):
                    waiting.insert(0, replace(added, round=next(numbers)))

    def _record(self, plan):
        arm = plan.program.arm
        fields = {
            name: getattr(plan, name) for name in ("situation", "seed", "workload", "level", "behaviours")
        }
        fields |= {"status": "valid", "seconds": 3, "is_reached": True, "has_effect": True}
        fields |= {"at_step": str(arm.fault) if arm else "", "has_struck": bool(arm)}
        load = Load(plan.rate, plan.concurrency, plan.fault_interval_s)
        record = RoundRecord(load=load, **fields | self._outcome(plan))
        if not plan.program.is_chain:
            return record
        chained = []
        for position, part in enumerate(plan.program.parts):
            own = self._record(
                replace(
                    plan, situation=text_of(part), faults=part.faults, seed=fork(plan.seed, str(position))
                )
            )
            is_reached = own.is_reached and record.status == "valid"
            chained.append(
                ChainedSituation(own.situation, 2, is_reached, own.has_effect, own.has_stalled, own.steps)
            )
        return replace(record, chained=tuple(chained))
