"""Commands and dumps as a strategy."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from typing import Final

from stormcellar.checkers.dumps.check import ALL_EMPTY
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.situation import text_of
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.one_run.analysis.evidence import NAME
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.servers.executors.single_node.tour import events_of
from stormcellar.harness.servers.findings.journal import rounds_of
from stormcellar.harness.servers.model.result import CaseResult
from stormcellar.harness.servers.strategies.commands.pairs import has_effect
from stormcellar.harness.servers.strategies.commands.planner import CommandPlanner, tour_of
from stormcellar.harness.servers.strategies.commands.report import (
    command_coverage,
    commands_sent,
    details,
    figures,
    pair_coverage,
    refusals,
)
from stormcellar.harness.servers.strategies.strategy import (
    Proposal,
    Role,
    SearchContext,
    Strategy,
    StrategyReport,
    Turn,
)

RESTING: Final = "resting scripts"
FIRST_TOURS: Final = 2
"""The first has the default settings, and the second the rare ones."""


class CommandStrategy(Strategy):
    """The strategy that sends the client's commands. It leads if there is no other workload."""

    name = "commands"

    def __init__(self, context: SearchContext) -> None:
        super().__init__(context)
        self.planner = CommandPlanner(
            context.space, context.journal.steps, context.journal.coverage, context.journal.runs
        )
        self.role = Role.CHOSEN if self.planner.is_alone else Role.SIDE
        is_usual = context.space.usual.workload == DUMPS and not self.planner.is_alone
        would_end_search = self.planner.is_alone and context.budget.runs == 1  # before the sweep has begun
        self.goes_first = is_usual or (bool(self.planner.resting) and not would_end_search)
        self._resting_numbers = count(self.finished_cases())
        self._owed = FIRST_TOURS - sum(run.outline.is_quick for run in context.journal.runs)
        self._again: list[ServerCase] = []
        """The tours that the single node could not finish, without the event that was in the way."""
        self._numbers = count(max(self.finished_cases(), 1 if self.planner.resting else 0))

    @property
    def shares(self) -> Sequence[str]:
        return (RESTING, self.name) if self.planner.resting else (self.name,)

    @property
    def resting_plans(self) -> Sequence[Plan]:
        return list(self.planner.resting.values())

    def propose(self, turn: Turn) -> Proposal | None:
        if not self.planner.is_wanted:
            return None
        if turn.share == RESTING and self._again:
            return Proposal(self._again.pop(0))
        try:
            if turn.share == RESTING:
                self._owed -= 1
                case = self.planner.plan_at_rest(next(self._resting_numbers))
            else:
                case = self.planner.plan(next(self._numbers))
        except PlanError:  # the report has the reason
            if self.planner.is_alone:
                raise
            return None
        return Proposal(self.planner.with_executor(case))

    def learn(self, proposal: Proposal, result: CaseResult) -> CaseResult:
        """An event spoils a tour if it needs a cluster, or has no effect."""
        if proposal.case.is_tour and not result.trial.is_failure:
            plan, played, faults = proposal.case.own_plan, result.outline.plan, result.trial.evidence.faults
            spoilers = events_of(played.program) if played else []
            if result.outline.is_quick:
                spoilers = [event for event in spoilers if not has_effect(event, faults)]
            elif spoilers and (rest := [event for event in events_of(plan.program) if event not in spoilers]):
                self._again.append(tour_of(plan, rest))
            self.planner.off_tour.update(map(text_of, spoilers))
        return result

    def owes(self, share: str) -> bool:
        return share == RESTING and (self._owed > 0 or bool(self._again))

    @property
    def has_news(self) -> bool:
        return bool(self.planner.is_wanted)

    def verdict(self) -> Verdict | None:
        journal = self.context.journal
        sent = [each.commands for each in rounds_of(journal.own_runs) if each.commands is not None]
        if sent and not any(each.with_data for each in sent):
            return Verdict(NAME, Status.VACUOUS, ALL_EMPTY)
        return None

    def report(self) -> StrategyReport:
        journal = self.context.journal
        sentences = commands_sent(self.planner, journal, self.is_active)
        coverage = command_coverage(journal)
        pairs = pair_coverage(self.planner, journal) if coverage.namespaces else StrategyReport()
        return StrategyReport(
            sentences,
            tables=[*pairs.tables, *refusals(coverage)],
            figures=[*figures(coverage), *pairs.figures],
            details=[*details(coverage), *pairs.details],
        )
