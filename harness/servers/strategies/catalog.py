"""The list of all strategies, and their parts in a search."""

from __future__ import annotations

from typing import Final

from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.servers.strategies.commands.strategy import CommandStrategy
from stormcellar.harness.servers.strategies.rounds.strategy import RoundStrategy
from stormcellar.harness.servers.strategies.strategy import Role, SearchContext, Strategy, StrategyReport
from stormcellar.harness.servers.strategies.sweep.strategy import SweepStrategy

STRATEGIES: Final[list[type[Strategy]]] = [SweepStrategy, RoundStrategy, CommandStrategy]
"""In the order of their first cases."""


class Strategies:
    """The strategies of one search. `by_share` has the active ones, under each of their shares of the
    time."""

    def __init__(self, context: SearchContext) -> None:
        self.all = [kind(context) for kind in STRATEGIES]
        self.lead = lead = max(self.all, key=lambda strategy: strategy.role)
        for strategy in self.all:
            strategy.is_active = strategy is lead or (strategy.role is Role.SIDE and not self.has_only_one)
        self.active = [strategy for strategy in self.all if strategy.is_active]
        self.active.sort(key=lambda strategy: not strategy.goes_first)
        self.by_share = {strategy.shares[0]: strategy for strategy in self.active}
        for strategy in self.active:
            self.by_share |= dict.fromkeys(strategy.shares[1:], strategy)

    @property
    def has_only_one(self) -> bool:
        return self.lead.role is Role.ONLY

    @property
    def main_share(self) -> str:
        """The name of the share that is guaranteed, if there is one."""
        return self.lead.shares[0] if self.lead.role is Role.MAIN else ""

    @property
    def resting_plans(self) -> tuple[Plan, ...]:
        return tuple([plan for strategy in self.active for plan in strategy.resting_plans])

    def verdict(self) -> Verdict | None:
        """The first verdict that decides the search."""
        for strategy in self.all:
            verdict = strategy.verdict()
            if verdict is not None and (verdict.status is not Status.VALID or self.active == [strategy]):
                return verdict
        return None

    def report(self) -> StrategyReport:
        """All reports in one, beginning with that of the main strategy."""
        reports = [each.report() for each in sorted(self.all, key=lambda each: each.role is not Role.MAIN)]
        return StrategyReport(
            coverage=[line for report in reports for line in report.coverage],
            notes=[note for report in reports for note in report.notes],
            tables=[table for report in reports for table in report.tables],
            situations=[name for report in reports for name in report.situations],
            faults=[fault for report in reports for fault in report.faults],
            progress=", ".join(report.progress for report in reports if report.progress),
            figures=[row for report in reports for row in report.figures],
            details=[line for report in reports for line in report.details],
        )
