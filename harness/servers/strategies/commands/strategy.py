"""Commands and dumps as a strategy."""

from __future__ import annotations

from itertools import count

from stormcellar.checkers.dumps.check import ALL_EMPTY
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.analysis.evidence import NAME
from stormcellar.harness.servers.findings.journal import rounds_of
from stormcellar.harness.servers.strategies.commands.planner import CommandPlanner
from stormcellar.harness.servers.strategies.commands.report import (
    command_coverage,
    commands_sent,
    details,
    figures,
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


class CommandStrategy(Strategy):
    """The strategy that sends the client's commands. It leads if there is no other workload."""

    name = "commands"

    def __init__(self, context: SearchContext) -> None:
        super().__init__(context)
        self.planner = CommandPlanner(context.space, context.journal.steps, context.journal.coverage)
        self.role = Role.CHOSEN if self.planner.is_alone else Role.SIDE
        self.goes_first = context.space.usual.workload == DUMPS and not self.planner.is_alone
        self._numbers = count(self.finished_cases())

    def propose(self, turn: Turn) -> Proposal | None:
        if not self.planner.is_wanted:
            return None
        try:
            return Proposal(self.planner.plan(next(self._numbers)))
        except PlanError:  # the report has the reason
            if self.planner.is_alone:
                raise
            return None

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
        return StrategyReport(
            sentences, tables=refusals(coverage), figures=figures(coverage), details=details(coverage)
        )
