"""The interface of a strategy, which proposes cases and learns from their results."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Hashable, Iterable, Mapping, Sequence
from enum import IntEnum
from typing import ClassVar, Final, Literal, NamedTuple

from stormcellar.checkers.verdict import Verdict
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.search.phase import Budget
from stormcellar.harness.servers.executors.assignment import ClusterGuide, NodeGuide
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.crash_points import SessionRecord
from stormcellar.harness.servers.model.purpose import NewCase
from stormcellar.harness.servers.model.result import CaseResult

Mode = Literal["auto", "only", "off"]
MORE_TIME: Final = "search longer to test the rest"


class SearchContext(NamedTuple):
    """What every strategy of a search may look at."""

    space: ServerSpace
    """The system, and the options of the user."""
    journal: Journal
    """The results of all strategies, including those from before the search was resumed."""
    budget: Budget = Budget()
    earlier_rounds: Mapping[str, int] = {}
    """The number of rounds that each situation has had in earlier searches."""
    modes: Mapping[str, Mode] = {}
    """What the user has asked of a strategy, by its name."""


class Role(IntEnum):
    """The part of a strategy in a search. The one with the highest role leads, and `--runs` counts its
    cases."""

    SIDE = 0
    """It shares the time with the leading strategy."""
    MAIN = 1
    """It leads by default, and then has a guaranteed share of the time."""
    CHOSEN = 2
    """The user's options make it take the place of the main one."""
    ONLY = 3
    """It takes the place of all others."""


class Turn(NamedTuple):
    """A strategy's chance to propose a case, on the account of one of its shares of the time."""

    share: str
    others_wait: bool = False
    """Whether another strategy still waits for its first case, so that this one should be short."""


class Proposal(NamedTuple):
    """A new case. With a `seed`, its run directory and its result are named after that."""

    case: ServerCase
    guide: ClusterGuide | NodeGuide | None = None
    seed: int | None = None


class Table(NamedTuple):
    """A table for the page of the search. Each row begins with its name."""

    title: str
    heads: Sequence[str]
    rows: Sequence[Sequence[str | int]]
    names_are_code: bool = False


class StrategyReport(NamedTuple):
    """What a strategy tells the user."""

    coverage: Sequence[str] = ()
    """Sentences about what it has covered, or why it has not run."""
    notes: Sequence[str] = ()
    tables: Sequence[Table] = ()
    situations: Sequence[str] = ()
    """Those that it means to reach."""
    faults: Sequence[str] = ()
    """Those that it has injected outside of any round."""
    progress: str = ""
    """The amount of its work, if that is not a number of runs."""
    figures: Sequence[tuple[str, str]] = ()
    """The rows at the end of the output. Each has a label, and says how much of that is covered, and what to
    do about the rest."""
    details: Sequence[str] = ()
    """The same in whole sentences and with further figures, which only the page and the files for CI have."""


class Strategy(ABC):
    """A source of cases. A subclass only needs a `name` and `propose`, because the search plays the cases,
    judges them, and repeats, shrinks and reports their failures."""

    name: ClassVar[str]
    """The name by which the journal knows its results."""
    role = Role.SIDE
    is_active = True
    """False if another strategy has taken its place. It is then only asked for its verdict and its report."""
    goes_first = False
    """Whether its first case comes before all others, so that even `--runs 1` has it."""

    def __init__(self, context: SearchContext) -> None:
        self.context = context

    @abstractmethod
    def propose(self, turn: Turn) -> Proposal | None:
        """Returns None if it has no case now. Several may be under way at once. Raises `PlanError`."""

    def learn(self, proposal: Proposal, result: CaseResult) -> CaseResult | SessionRecord:
        """Gets the result of a case, and returns what the journal is to keep of it, besides its proofs."""
        return result

    def drop(self, proposal: Proposal) -> None:  # noqa: B027
        """Called in place of `learn` if the time ran out before the case had a result."""

    @property
    def resting_plans(self) -> Sequence[Plan]:
        """Those with which any job may sort its failed namespaces on the single node."""
        return ()

    # Its share of the time -------------------------------------------------------------------------

    @property
    def shares(self) -> Sequence[str]:
        return (self.name,)

    @property
    def has_news(self) -> bool:
        """Whether its next case is likely to cover something for the first time."""
        return True

    def owes(self, share: str) -> bool:
        """Whether this share has yet to propose a part of the first pass, which tries everything once."""
        return False

    def features(self, result: CaseResult) -> Iterable[Hashable]:
        """What a stored result has shown. A share shrinks while its results show nothing new."""
        return result.features()

    def finished_cases(self) -> int:
        return sum(result.purpose == NewCase(self.name) for result in self.context.journal.runs)

    # The outcome of the search ---------------------------------------------------------------------

    @property
    def ends_search(self) -> bool:
        """Whether further cases are pointless, for the reason in its verdict."""
        return False

    def verdict(self) -> Verdict | None:
        """The reason why a search without findings must not pass, if it knows one. A valid verdict only
        counts if the search has no other strategy."""
        return None

    def report(self) -> StrategyReport:
        return StrategyReport()
