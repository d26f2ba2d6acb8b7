"""The records through which a failure of a real server passed up to release 0.6.0."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal, NamedTuple

from stormcellar.checkers.dumps.records import Script
from stormcellar.checkers.verdict import Status
from stormcellar.harness.cluster.local.cluster import READY_S
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.step_failures import Failpoint
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.doubt import Doubt
from stormcellar.harness.one_run.rounds import PlayedRound
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.suspects import Suspect
from stormcellar.harness.servers.findings.stored_result import StoredResult
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.servers.model.crash_points import SessionRecord
from stormcellar.harness.servers.model.defects import Defect
from stormcellar.harness.servers.model.result import Dropped, Timing

Purpose = Literal["random", "repeat", "earlier", "doubt", "commands", "proof", "sweep", "deletion"]
"""A proof shows one finding among the dumps of another run, or of the sweep. A deletion repeats a finding
without one of its parts."""
NEW_RUNS: Final = ("random", "commands", "sweep")
FOLLOW_UPS: Final = ("repeat", "deletion", "earlier", "doubt", "proof", "sorting")


PASSES: Final = 6
MORE_CHANGES: Final = {2: 150, 4: 600}


class Ran(NamedTuple):
    """`trial` is that of the failed round, or else stands for all rounds. `failed_starts` are the errors of
    the attempts before this one. `plan` is that of the last round, and `past_s` is the time of those that its
    failure may not need. If it `was_cut_short`, the time ran out during another round."""

    trial: Trial
    timing: Timing = Timing()
    failed_starts: tuple[str, ...] = ()
    plan: Plan | None = None
    past_s: float = 0.0
    was_cut_short: bool = False
    rounds: Mapping[int, RoundRecord] = {}
    """By their numbers."""
    doubtful_rereads: tuple[RoundRecord, ...] = ()
    """The second readings that could not have shown a violation, although their rounds could."""
    trigger: str = ""
    version: str = ""
    doubt: Doubt | None = None
    """About its last round, whose files are then kept."""
    is_conclusive: bool = True
    """Whether its last round could have shown a violation."""
    open_question: str = ""
    """What a checker could not decide, because its round was cut short."""
    found: tuple[Found, ...] = ()
    """The findings of its dumps, which have not ended it."""
    defects: tuple[Defect, ...] = ()
    unsorted: int = 0
    """As in `Triage`."""
    script: Script | None = None
    severity: int = 0
    """Those of its failed namespace."""
    strikes: tuple[Failpoint, ...] = ()
    """Those of a finding of the sweep."""


class Found(NamedTuple):
    """A run with one cause. `folder` is the name of its directory, beside that of the run which has led to
    it."""

    ran: Ran
    folder: str


class Shrunk(NamedTuple):
    """The `size` of the smallest run in words. It is empty if no run has failed again."""

    size: str


class Proof(NamedTuple):
    """A round whose trial has one cause, with the folder of its files."""

    played: PlayedRound
    folder: Path


class Order(NamedTuple):
    """A job of the pass with this `number`, after the `earlier` ones. It begins checks for `seconds`, or for
    up to `longest_s` if its node starts slowly. `known` are the causes that the search has. Unless it
    `is_alone`, it leaves a bug that needs no strike to the rounds, which can shrink it."""

    plan: Plan
    number: int = 0
    earlier: Sequence[SessionRecord] = ()
    known: Sequence[str] = ()
    seconds: float = math.inf
    longest_s: float = math.inf
    is_alone: bool = True
    ready_s: float = READY_S


class Swept(NamedTuple):
    record: SessionRecord
    found: tuple[Found, ...] = ()


KINDS: Final = ("sweep", "rounds", "commands", "rounds alone")
"""The kinds of new runs, in the order of their first jobs. `rounds` are those of the largest cluster."""
Outcome = Ran | Dropped | Shrunk | Swept


class Task(NamedTuple):
    """A run of the `rounds`, or without any the shrinking of the finding with the cause `of_cause`. Its files
    go into `folder`, below the campaign's. Only a random run has a `seed` of its own."""

    purpose: Purpose
    of_cause: str
    rounds: ServerCase | None
    folder: str
    with_past: bool = False
    seed: int | None = None
    kind: str = ""
    """Its share of the time, unless that is named like its purpose."""
    deleted: str = ""
    """The part of its finding that it leaves out."""


class Done(NamedTuple):
    """`files` come from a worker of Dask."""

    task: Task
    result: Outcome
    files: bytes = b""


@dataclass(eq=False, kw_only=True)
class RealFailure(Suspect):
    """`took_s` is the time of a start and its own round, and `past_s` that of the earlier rounds on its
    cluster, if there were any. It cannot be repeated without its files, for example."""

    name: str
    past_s: float = 0.0
    can_repeat: bool = True
    can_shrink: bool = True
    deletable: Sequence[str] = ()
    """The moves and behaviours without which it has not been tried yet."""
    is_certain = needs_sorting = False


@dataclass(eq=False, kw_only=True)
class ServerFailure(RealFailure):
    """One cause of a failed `run`, which may have several."""

    run: StoredResult
    needed: frozenset[str] = frozenset()
    """The parts of its round without which it has not come back."""

    @property
    def round_s(self) -> float:
        return self.took_s - self.run.timing.start_s

    @property
    def is_main(self) -> bool:
        """Whether it is the most basic cause of its run. A run can only be shrunk towards that one."""
        return next(iter(self.run.trial.causes)) == self.name

    @property
    def summary(self) -> str:
        """A sentence, which begins with the faults before the failure if those are known."""
        summary = self.run.trial.causes[self.name]
        if not (self.run.trigger and self.is_main):
            return summary
        checker = self.name.partition(":")[0]
        return f"{self.run.trigger}: {summary.removeprefix(f'{checker}: ')}"

    @property
    def follows_step(self) -> bool:
        """Whether a step is known to have been struck before it. A round continues after a violation, so its
        step may have come later, and then the trigger lacks its name. Only the main cause has a trigger."""
        if not (self.is_main and self.run.rounds):
            return False
        last = self.run.rounds[-1]
        if not last.has_struck or last.status != self.run.trial.status:
            return False
        return last.program.arm is not None and last.program.arm.strikes[-1].step in self.run.trigger

    @property
    def is_by_product(self) -> bool:
        """Whether it has shown in the repetition of another cause."""
        return self.run.purpose in ("repeat", "deletion") and self.run.of_cause != self.name

    @property
    def is_of_dumps(self) -> bool:
        """Such a failure has been shrunk at once, if it could be."""
        reason = self.run.trial.reason
        return reason is not None and reason.checker == DUMPS and not self.run.strikes

    @property
    def is_unshrunk(self) -> bool:
        """Whether it is one of dumps whose commands alone have not shown it, or had no time for that."""
        return self.is_of_dumps and self.is_main and not self.run.is_shrunk

    @property
    def severity(self) -> int:
        """The worst is 0. Only dumps tell a loss from a wrong counter."""
        return self.run.severity if self.is_of_dumps else 0

    @property
    def is_violation(self) -> bool:
        return self.run.trial.status == Status.INVALID.value
