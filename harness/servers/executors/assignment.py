"""What an executor gets: a case, its deadline, and what the search knows so far.

A start costs far more than a round or a check, and the best next move often depends on the last one. So a
strategy may send a *guide* along, which extends the case while its nodes are set up. A failure is stored with
the moves that were really played, so repeating it needs no guide.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, runtime_checkable

from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.signature import Signature
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.rounds import Extender, PlayedRound
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.servers.model.defects import Defect
from stormcellar.harness.servers.model.result import CaseResult, Dropped
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

if TYPE_CHECKING:
    from stormcellar.harness.servers.executors.single_node.resting import RestingNodes
    from stormcellar.harness.servers.executors.single_node.session import NodeSession

OVERTIME_S: Final = 120.0
"""A search without findings may take this much longer to settle something suspicious, because that decides
its verdict. It covers a start, a round and a whole wait for the replicas."""
SORTING_S: Final = 600.0
"""For the failures of one job."""
FIRST_ROUND: Final = "finish its first round"
TELL_ACCEPTED: Final = "tell a failure from the accepted bugs"


class Deadline(NamedTuple):
    """The time for a case, which ends within `seconds`. But if it `owes_round`, it finishes one round in any
    case."""

    seconds: float = math.inf
    owes_round: bool = False


class Knowledge(NamedTuple):
    """What a search has found, so that an executor need not prove it again."""

    defects: tuple[Defect, ...] = ()
    wanted: str = ""
    """The cause that the case is to repeat. It ends the case, even if a defect explains it."""
    is_red: bool = False
    """Whether the search has a finding already."""
    causes: tuple[str, ...] = ()
    resting: tuple[Plan, ...] = ()
    """A plan for each event with which the single node may play resting scripts, the plainest first."""
    sorts_later: bool = False
    """Whether later jobs take over the failures that this one leaves unsorted."""
    shrunk_crashes: tuple[Signature, ...] = ()
    """The signatures of the findings whose commands have been shrunk."""
    last_words: frozenset[tuple[str, str]] = frozenset()
    """Each cause with each of the last words that it has had."""

    def has_shrunk(self, crash: Signature, verb: str) -> bool:
        """Whether shrinking has already traced such a crash to this command, or to any command at all."""
        return any(
            known.covers(crash.with_trigger(replace(known.trigger, command=verb)))
            for known in self.shrunk_crashes
        )


NOTHING_KNOWN: Final = Knowledge()


class ClusterGuide(Extender, Protocol):
    """A guide that adds rounds while a cluster runs."""

    def learn(self, plan: Plan, record: RoundRecord) -> None:
        """Gets each round that has been played."""


@runtime_checkable
class NodeGuide(Protocol):
    """A guide that chooses the checks of a single node."""

    async def drive(self, session: NodeSession) -> None:
        """Sets the node up, and makes any number of checks."""


class Assignment(NamedTuple):
    """A case with the terms on which it is played."""

    case: ServerCase
    deadline: Deadline = Deadline()
    known: Knowledge = NOTHING_KNOWN
    guide: ClusterGuide | NodeGuide | None = None
    unreached: Mapping[str, Sequence[int]] = {}
    """The functions to watch, as in a `CodeWatch`."""


Work = Callable[[Assignment, Definition, Path], CaseResult | Dropped]


class Reviewer(Protocol):
    """The part of the sorting that an executor sees. It collects the failed namespaces while a case is
    played, and only sorts them once the executor has returned."""

    @property
    def nodes(self) -> RestingNodes:
        """The single nodes that the case shares with the experiments."""

    @property
    def has_failures(self) -> bool: ...

    @property
    def has_suspects(self) -> bool: ...

    def review(self, played: PlayedRound) -> Trial:
        """Takes over the failed namespaces of a round, and returns its trial without them."""

    def take(self, case: ServerCase, script: Script, symptom: str) -> None:
        """Takes over a failed namespace that has its result already."""

    def overtime(self, task: str) -> AbstractContextManager[None]:
        """Surrounds a task that may last beyond the deadline, so that the search can say why it is late."""
