"""The sweep as a strategy: when it gets a session, and what it adds to the verdict."""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.cluster.local.cluster import READY_S
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.analysis.evidence import NAME
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.servers.model.crash_points import SessionRecord, in_words, kind_of
from stormcellar.harness.servers.model.result import CaseResult
from stormcellar.harness.servers.strategies.strategy import (
    Proposal,
    Role,
    SearchContext,
    Strategy,
    StrategyReport,
    Table,
    Turn,
)
from stormcellar.harness.servers.strategies.sweep import report
from stormcellar.harness.servers.strategies.sweep.guide import WORK, SweepGuide
from stormcellar.harness.servers.strategies.sweep.planner import (
    ALL_PASSES,
    asked_failures,
    is_left_open,
    passes_of,
    why_not,
)
from stormcellar.harness.servers.strategies.sweep.shared_steps import informed_plan, with_rounds

JOB_S: Final = 8.0
LONG_JOB_S: Final = 60.0
"""For a sweep that is alone."""
SEARCH_MIN_S: Final = 10.0
GUESS_READY_S: Final = 10.0


class SweepStrategy(Strategy):
    """The strategy that tries every failpoint of one node. `why_not` is the reason if there is no sweep, and
    it `is_alone` if the search has nothing else."""

    name = "sweep"

    def __init__(self, context: SearchContext) -> None:
        super().__init__(context)
        space, journal, mode = context.space, context.journal, context.modes.get(self.name, "auto")
        self.is_alone = mode == "only"
        self.role = Role.ONLY if self.is_alone else Role.SIDE
        self._space = space
        self._journal = journal
        self._seconds = context.budget.seconds
        self._records_before = len(journal.sessions)
        self._is_asked = self.is_alone or (mode == "auto" and is_left_open(space))
        self._is_guess = 1 not in space.node_counts
        """Whether the description does not say if it can run as one node."""
        self._under_way: set[int] = set()
        self.why_not = why_not(space) if self._is_asked else ""

    @property
    def has_news(self) -> bool:
        """Whether its next session is likely to check a kind of state for the first time."""
        number = self._next_pass()
        return number is not None and (number == 0 or self._journal.crash_points.has_news(number))

    def propose(self, turn: Turn) -> Proposal | None:
        return self._next_session(has_rounds=bool(self._journal.runs))

    def learn(self, proposal: Proposal, result: CaseResult) -> SessionRecord:
        """Only its checks are kept, because a session is no run, and all its failures are proofs."""
        assert isinstance(proposal.guide, SweepGuide)
        assert result.coverage.session is not None
        self._under_way.discard(proposal.guide.number)
        record = replace(result.coverage.session, number=proposal.guide.number)
        if not self.is_alone:
            record = with_rounds(record, proposal.case.own_plan)
        if record.obstacle and ALL_PASSES[record.number].sends_commands:  # the other passes can do without
            note = f"the sweep could not inject failpoints during commands, because {record.obstacle}"
            return replace(record, obstacle="", notes=(*record.notes, note))
        return record

    def features(self, result: CaseResult) -> Iterable[Hashable]:
        """A session counts as news as long as unchecked states are left."""
        return [len(self._journal.sessions)] if self.has_news else []

    def finished_cases(self) -> int:
        return len(self._recent)

    @property
    def has_fired(self) -> bool:
        return any(
            each.failpoints[-1].step for each in report.checks_of(self._journal.sessions, "passed", "failed")
        )

    def verdict(self) -> Verdict | None:
        """That of a search without findings, unless the sweep leaves it to the rounds."""
        for record in self._recent:
            if record.is_suspect and not self._is_guess:
                remedy = "" if self.is_alone else "; --sweep only examines that"
                problem = record.obstacle or "the node failed with its commands"
                return Verdict(NAME, Status.UNKNOWN, f"in the sweep, {problem}{remedy}")
        for each in report.checks_of(self._recent, "undecided"):
            if not self._journal.crash_points.tries.get(kind_of(each.failpoints)):
                return Verdict(NAME, Status.UNKNOWN, f"{in_words(each.failpoints)}, {each.reason}")
        if not self.is_alone:
            return None
        if not self.has_fired:
            return Verdict(NAME, Status.VACUOUS, "the sweep has checked no state")
        return Verdict(NAME, Status.VALID, "the node has kept its promises in each state that was checked")

    def report(self) -> StrategyReport:
        queue = self._journal.crash_points
        return StrategyReport(
            coverage=self.notes(),
            details=report.details(self._journal.sessions, queue),
            figures=report.figures(self._journal.sessions, queue),
            tables=[Table("The sweep", report.HEADS, report.table(self._journal.sessions, queue))],
            faults=["step"] if self.has_fired else [],
            progress=counted(sum(queue.tries.values()), "check") if self.is_alone else "",
        )

    def notes(self) -> list[str]:
        lines = report.coverage(self._journal.sessions)
        if self.why_not:
            lines.append(f"without the sweep: {self.why_not}")
        elif self._is_asked and not (lines or self._journal.crash_points.tries):
            lines.append("the sweep has not got to any file call of the node")
        if self._journal.crash_points.tries:
            space = self._space
            if lacking := [each for each in asked_failures(space) if not space.survives(f"step:{each}")]:
                lines.append(
                    f"the sweep is without {', '.join(lacking)}, which are not promised (see survives)"
                )
        return lines

    @property
    def _recent(self) -> list[SessionRecord]:
        return self._journal.sessions[self._records_before :]

    def _next_session(self, has_rounds: bool) -> Proposal | None:
        """If a single node may not work at all, it waits until the search `has_rounds`."""
        number = self._next_pass()
        if number is None or (self._under_way and not self.is_alone) or (self._is_guess and not has_rounds):
            return None
        if self._seconds < SEARCH_MIN_S and not self.is_alone:
            self.why_not = "--time leaves no room for it beside the rounds"
            return None
        try:
            plan = informed_plan(self._space, number, self._journal)
        except PlanError as error:
            self.why_not = str(error)
            return None
        self._under_way.add(number)
        return Proposal(ServerCase((plan,), strikes=(WORK,)), self._guide(number))

    def _guide(self, number: int) -> SweepGuide:
        earlier = tuple(self._journal.sessions)
        if self.is_alone:
            return SweepGuide(number, earlier, LONG_JOB_S)
        return SweepGuide(
            number,
            earlier,
            seconds=min(JOB_S, self._seconds / 8),
            longest_s=self._seconds / 2,
            is_alone=False,
            ready_s=GUESS_READY_S if self._is_guess else READY_S,
        )

    def _next_pass(self) -> int | None:
        if not self._is_asked or self.why_not or any(record.obstacle for record in self._recent):
            return None
        queue = self._journal.crash_points
        idle = {record.number for record in self._recent if not record.checked}
        for number in passes_of(self._space):
            is_open = not queue.has_begun(number) or queue.next(number) is not None
            if is_open and number not in idle | self._under_way:
                return number
        return None
