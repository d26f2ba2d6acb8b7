"""The functions with which release 0.6.0 played its three kinds of job, on today's executors."""

from __future__ import annotations

import math
from pathlib import Path

from msgspec.structs import replace

from stormcellar.compat.server_records import Found, Order, Ran, ServerFailure, Swept
from stormcellar.harness.core.interfaces.moves import Program
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.search.phase import Budget
from stormcellar.harness.servers.executors.assignment import NOTHING_KNOWN, Assignment, Deadline, Knowledge
from stormcellar.harness.servers.findings.format_9 import with_failures
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.findings.stored_result import restored
from stormcellar.harness.servers.jobs.dispatch import play_case
from stormcellar.harness.servers.model.crash_points import SessionRecord
from stormcellar.harness.servers.model.result import CaseResult, Dropped
from stormcellar.harness.servers.report.headline import headline
from stormcellar.harness.servers.search import ServerSearch
from stormcellar.harness.servers.strategies.commands.planner import CommandPlanner
from stormcellar.harness.servers.strategies.commands.strategy import CommandStrategy
from stormcellar.harness.servers.strategies.rounds.guide import FailpointGuide
from stormcellar.harness.servers.strategies.rounds.planner import RoundPlanner
from stormcellar.harness.servers.strategies.rounds.strategy import RoundStrategy
from stormcellar.harness.servers.strategies.strategy import Mode, SearchContext
from stormcellar.harness.servers.strategies.sweep.guide import WORK, SweepGuide
from stormcellar.harness.servers.strategies.sweep.strategy import SweepStrategy


def play_isolated(
    rounds: ServerCase,
    deadline: Deadline,
    definition: Definition,
    folder: Path,
    known: Knowledge = NOTHING_KNOWN,
    striker: FailpointGuide | None = None,
) -> Ran | Dropped:
    result = play_case(Assignment(rounds, deadline, known, striker), definition, folder)
    return result if isinstance(result, Dropped) else _as_ran(result)


def repeat_isolated(
    rounds: ServerCase, deadline: Deadline, definition: Definition, folder: Path
) -> Ran | Dropped:
    return play_isolated(rounds, deadline, definition, folder)


def sweep_isolated(order: Order, deadline: Deadline, definition: Definition, folder: Path) -> Swept:
    guide = SweepGuide(*[getattr(order, name) for name in SweepGuide._fields])
    case, known = ServerCase((order.plan,), strikes=(WORK,)), Knowledge(causes=tuple(order.known))
    result = play_case(Assignment(case, deadline, known, guide), definition, folder)
    assert isinstance(result, CaseResult)
    assert result.coverage.session is not None
    return Swept(replace(result.coverage.session, number=order.number), _as_ran(result).found)


def gist(failure: ServerFailure) -> str:
    result = failure.run if isinstance(failure.run, CaseResult) else restored(with_failures(failure.run))
    return headline(result.failure(failure.name))


class SweepPlanner(SweepStrategy):
    def __init__(self, space: ServerSpace, journal: Journal, mode: Mode, seconds: float = math.inf) -> None:
        super().__init__(SearchContext(space, journal, Budget(seconds=seconds), modes={self.name: mode}))

    def order(self, has_rounds: bool) -> Order | None:
        if (proposal := self._next_session(has_rounds)) is None:
            return None
        assert isinstance(proposal.guide, SweepGuide)
        return Order(proposal.case.own_plan, known=tuple(self._journal.findings), **proposal.guide._asdict())

    def finish(self, record: SessionRecord) -> None:
        self._under_way.discard(record.number)
        self._journal.add(record)

    def jobs(self) -> int:
        return self.finished_cases() + len(self._under_way)


class ServerRuns(ServerSearch):
    """The search, with an attribute for each of its three planners."""

    @property
    def planner(self) -> RoundPlanner:
        return next(each.planner for each in self.strategies.all if isinstance(each, RoundStrategy))

    @property
    def commands(self) -> CommandPlanner:
        return next(each.planner for each in self.strategies.all if isinstance(each, CommandStrategy))

    @property
    def sweep(self) -> SweepStrategy:
        return next(each for each in self.strategies.all if isinstance(each, SweepStrategy))

    @property
    def has_rounds(self) -> bool:
        return isinstance(self.strategies.lead, RoundStrategy)

    @property
    def singles(self) -> dict[str, list[Program]]:
        return self.planner.singles if self.has_rounds else {}


def _as_ran(result: CaseResult) -> Ran:
    fields = {name: getattr(result, name) for name in Ran._fields if hasattr(result, name)}
    return Ran(**fields)._replace(
        rounds={each.number: each for each in result.coverage.rounds if not each.is_reread},
        doubtful_rereads=tuple([each for each in result.coverage.rounds if each.is_reread]),
        found=tuple([Found(_as_ran(proof), proof.evidence.folder) for proof in result.proofs]),
    )
