"""`harness fuzz` on a real server and on its further deployments, one after the other."""

from __future__ import annotations

import dataclasses
import time
from collections.abc import Callable, Sequence
from typing import Final

from stormcellar.errors import Failed
from stormcellar.harness.commands.fuzz_servers import finished_search
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.requirements import check_programs
from stormcellar.harness.one_run.analysis.summary import FAILED
from stormcellar.harness.one_run.report.suites import Case, Suite
from stormcellar.harness.search.fuzz.campaign import Campaign
from stormcellar.harness.search.phase import Budget
from stormcellar.harness.servers.report.search_report import SearchReport, print_table, say
from stormcellar.harness.servers.scheduling import deployments
from stormcellar.terminal import Console

WORST_FIRST: Final = ("invalid", FAILED, "unknown", "vacuous", "valid")
"""The command is only green if the search of each deployment is."""


@dataclasses.dataclass
class DeploymentSearches:
    """`campaign_of` makes the campaign of a further deployment, or raises `PlanError`. `jobs` is the number
    of runs at once that the user has asked for."""

    campaign_of: Callable[[str], Campaign]
    jobs: int | None
    console: Console
    _reports: dict[str, SearchReport] = dataclasses.field(default_factory=dict)
    _failures: dict[str, str] = dataclasses.field(default_factory=dict)
    _left_out: dict[str, str] = dataclasses.field(default_factory=dict)

    def search(self, campaign: Campaign, further: Sequence[str], budget: Budget) -> None:
        """Searches the system of the `campaign` first. Raises `PlanError` and `Failed` for that one."""
        end_s = time.monotonic() + budget.seconds
        names = [name for name in further if self._is_possible(name, campaign, budget, len(further))]
        own, each = deployments.divided(budget, len(names)) if names else (budget, budget)
        self._reports[campaign.given.get("system", "")] = finished_search(
            campaign, own, self.jobs, self.console
        )
        for position, name in enumerate(names):
            if any(report.is_unfinished for report in self._reports.values()):
                self._left_out[name] = "the search before it did not come to its end"
                continue
            left_s = (end_s - time.monotonic()) / (len(names) - position)
            share = dataclasses.replace(each, seconds=max(left_s, deployments.LEAST_S))
            shared = [defect for report in self._reports.values() for defect in report.defects]
            try:
                self._reports[name] = finished_search(
                    self.campaign_of(name), share, self.jobs, self.console, [campaign.path], shared
                )
            except (Failed, PlanError) as error:
                self._failures[name] = str(error)

    @property
    def status(self) -> str:
        return min([suite.status for suite in self.suites()], key=WORST_FIRST.index)

    def suites(self) -> list[Suite]:
        first, *others = [report.suite() for report in self._reports.values()]
        failed = [
            Suite(f"search of {name}", f"harness.fuzz.{name}", FAILED, (Case("search", FAILED, error),))
            for name, error in self._failures.items()
        ]
        return [dataclasses.replace(first, notes=(*first.notes, *self._notes())), *others, *failed]

    def conclude(self) -> None:
        """The findings of all deployments come last, because people read the end first."""
        for note in self._notes():
            say(self.console, note)
        has_several = len(self._reports) + len(self._failures) > 1
        for name, report in self._reports.items():
            report.print_coverage(f"covered in {name}" if has_several else "covered")
        found = [report.findings_of(name if has_several else "") for name, report in self._reports.items()]
        print_table(self.console, found)
        for name, report in self._reports.items():
            report.print_outcome(f"{name}: " if has_several else "")
        for name, error in self._failures.items():
            say(self.console, f"{name}: its search has failed: {error}")

    def _notes(self) -> list[str]:
        return [
            f"the deployment {name} was not searched, because {why}; --system {name} searches it"
            for name, why in self._left_out.items()
        ]

    def _is_possible(self, name: str, campaign: Campaign, budget: Budget, count: int) -> bool:
        """Notes the reason if it is not."""
        why = deployments.why_not_searched(campaign.given, budget, count)
        if not why:
            try:
                check_programs(name, lookup.create(name))
            except PlanError as error:
                why = str(error).replace(f"--system {name}", "it", 1)
        if why:
            self._left_out[name] = why
        return not why
