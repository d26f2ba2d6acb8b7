"""Commands and dumps as a strategy."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from typing import Final

from stormcellar.checkers.dumps.check import ALL_EMPTY
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.one_run.analysis.evidence import NAME
from stormcellar.harness.servers.findings.journal import rounds_of
from stormcellar.harness.servers.strategies.commands.planner import CommandPlanner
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
        try:
            if turn.share == RESTING:
                case = self.planner.plan_at_rest(next(self._resting_numbers))
            else:
                case = self.planner.plan(next(self._numbers))
        except PlanError:  # the report has the reason
            if self.planner.is_alone:
                raise
            return None
        return Proposal(self.planner.with_executor(case))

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
