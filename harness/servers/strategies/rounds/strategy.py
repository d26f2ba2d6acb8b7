"""The rounds as a strategy. Each of its cases is one start of the cluster, with the next unused seed."""

from __future__ import annotations

from itertools import chain, count
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.moves import Program
from stormcellar.harness.core.runner.server_watch import PRIMARY
from stormcellar.harness.one_run.analysis.evidence import NAME, OF_CLOCK, AllEvidence
from stormcellar.harness.servers.model.purpose import NewCase
from stormcellar.harness.servers.model.result import CaseResult
from stormcellar.harness.servers.scheduling.capabilities import lacking_faults
from stormcellar.harness.servers.strategies.rounds.planner import ROUNDS_MAX, RoundPlanner
from stormcellar.harness.servers.strategies.rounds.report import (
    event_figures,
    fault_figures,
    not_reached,
    step_figures,
    steps_struck,
    untested_failover,
)
from stormcellar.harness.servers.strategies.strategy import (
    Proposal,
    Role,
    SearchContext,
    Strategy,
    StrategyReport,
    Turn,
)

LEADERLESS_MAX: Final = 3
"""The search gives up if the description has named no leader in this many rounds."""
FIRST_ROUNDS: Final = 3
"""The length of a case behind which another strategy waits for its first one."""
OF_CLUSTER: Final = "rounds"
OF_ONE_NODE: Final = "rounds alone"


class RoundStrategy(Strategy):
    """The main strategy. A system that also runs as a single node gets a second share for that."""

    name = "random"
    role = Role.MAIN
    shares = (OF_CLUSTER, OF_ONE_NODE)

    def __init__(self, context: SearchContext) -> None:
        super().__init__(context)
        journal = self._journal = context.journal
        self.planner = RoundPlanner(context.space, journal.coverage, context.earlier_rounds, journal.steps)
        done = {run.trial.seed for run in journal.runs if run.purpose == NewCase(self.name)}
        self._seeds = (seed for seed in count(context.space.given["seed"]) if seed not in done)
        self._next_seed = next(self._seeds)

    def propose(self, turn: Turn) -> Proposal | None:
        is_alone = True if turn.share == OF_ONE_NODE else None
        if is_alone and len(self.planner.grammars) < 2:
            return None
        most = FIRST_ROUNDS if turn.others_wait and self.context.budget.runs is None else ROUNDS_MAX
        if (case := self.planner.plan(self._next_seed, is_alone, most)) is None:
            return None
        seed, self._next_seed = self._next_seed, next(self._seeds)
        return Proposal(case, self.planner.guide(seed), seed)

    def learn(self, proposal: Proposal, result: CaseResult) -> CaseResult:
        """Names each round after its situation, which is the same whatever its waits and its failpoint."""
        names = self._finish(proposal)
        rounds = [
            each if each.is_reread else each.named(names.get(each.number, ""))
            for each in result.coverage.rounds
        ]
        if self.context.space.usual.situation:  # the user's own chain counts as a whole
            rounds = [replace(each, chained=()) for each in rounds]
        return result.with_coverage(rounds=tuple(rounds))

    def owes(self, share: str) -> bool:
        return self.planner.is_in_first_pass(is_alone=share == OF_ONE_NODE)

    def drop(self, proposal: Proposal) -> None:
        self._finish(proposal)

    @property
    def ends_search(self) -> bool:
        return self._leaderless_rounds() >= LEADERLESS_MAX

    def verdict(self) -> Verdict | None:
        if rounds := self._leaderless_rounds():
            summary = (
                f"in {counted(rounds, 'round')}, the description's method `primaries` has never named a "
                "leader, so no fault could be aimed at one; correct it, or remove it if there are no leaders"
            )
            return Verdict(NAME, Status.VACUOUS, summary)
        if self.context.space.given.get("failover_limit_s") and not self._journal.coverage.failovers:
            why = untested_failover(self.context.space.usual, self._journal.coverage)
            return Verdict(NAME, Status.VACUOUS, f"--failover-limit was not checked: {why}")
        return None

    def report(self) -> StrategyReport:
        coverage, steps = self._journal.coverage, steps_struck(self._journal.steps)
        figures = [*event_figures(self.context.space.usual, coverage), *step_figures(self._journal.steps)]
        if not (programs := self._singles()):
            return StrategyReport(figures=figures, details=steps)
        notes = []
        if coverage.reads_clock is False:
            why = "in the round that tried one of them, no node read the clock through the C library"
            notes = lacking_faults(dict.fromkeys(OF_CLOCK, why))
        situations = [self.planner.name(program) for program in programs]
        return StrategyReport(
            notes=notes,
            situations=situations,
            figures=[*fault_figures(self.planner, coverage), *figures],
            details=[*not_reached(self.planner, coverage), *steps],
        )

    def _finish(self, proposal: Proposal) -> dict[int, str]:
        assert proposal.seed is not None
        return self.planner.finish(proposal.seed)

    def _singles(self) -> list[Program]:
        """The programs with one fault that the search means to play."""
        return list(chain.from_iterable(self.planner.singles.values())) if self.is_active else []

    def _leaderless_rounds(self) -> int:
        """The number of this command's rounds in which the system has served, if none of them had a leader
        although some situations need one. Other strategies may not ask for the leader, and a single node
        has no followers by which the description could tell that it leads."""
        moves = [move for program in self._singles() for move in program.injections]
        if not any(move.role == PRIMARY for move in moves):
            return 0
        runs = [run for run in self._journal.own_runs if run.purpose == NewCase(self.name)]
        if max(self.context.space.node_counts) > 1:
            runs = [run for run in runs if run.outline.nodes > 1]
        rounds = [each for run in runs for each in run.coverage.rounds]
        if not all(each.lacks_leader for each in rounds):
            return 0
        return sum(AllEvidence([each.evidence]).has_worked for each in rounds)
