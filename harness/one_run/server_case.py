"""A case for real servers: the value that a search proposes, stores, replays and shrinks."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import force_setattr, replace

from stormcellar.harness.core.interfaces.step_failures import Failpoint
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.plan.plan_file import FORMAT, check_format
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.plan_defaults import described_today

FILE: Final = "rounds.json"


class ExecutorName(StrEnum):
    """The ways to play a case."""

    CLUSTER = "cluster"
    FAILPOINTS = "failpoints"
    """The single node checks failpoints."""
    SCRIPTS = "scripts"
    """The single node plays resting scripts. It leaves the files of a plain run, which a cluster repeats."""
    TOUR = "tour"
    """The same, but the events of its situation need not all be played, nor in one run."""


class ServerCase(msgspec.Struct, frozen=True):
    """A set-up, requests and moves for real servers.

    Each of the `plans` is a round on the same nodes. It has their settings, the seed or the schedule of its
    requests, and the moves of its faults. If the case `rereads`, the keys of all rounds but the last are read
    again after that one. In a failed case, `own` is the position of the round that has failed. If it
    `watches_steps`, each round counts the steps of the nodes, even if none of its faults needs that.

    A case for the single node has one plan. Its moves may be `failpoints`, which are stored as `strikes`."""

    plans: tuple[Plan, ...]
    rereads: bool = False
    own: int = -1
    watches_steps: bool = False
    format: int = FORMAT
    strikes: tuple[Failpoint, ...] = ()
    executor: ExecutorName = ExecutorName.CLUSTER

    def __post_init__(self) -> None:
        if self.strikes:  # no other executor can play them, and earlier releases named none
            force_setattr(self, "executor", ExecutorName.FAILPOINTS)

    @property
    def failpoints(self) -> tuple[Failpoint, ...]:
        return self.strikes

    @property
    def own_plan(self) -> Plan:
        return self.plans[self.own]

    @property
    def is_for_single_node(self) -> bool:
        return self.executor is ExecutorName.FAILPOINTS

    @property
    def is_tour(self) -> bool:
        return self.executor is ExecutorName.TOUR

    def only(self, positions: Sequence[int]) -> ServerCase:
        """Keeps these of the `needless` rounds, and leaves out the others."""
        dropped = set(self.needless).difference(positions)
        kept = [position for position in range(len(self.plans)) if position not in dropped]
        own = kept.index(self.own) if self.rereads else -1
        return ServerCase(
            tuple([self.plans[position] for position in kept]), self.rereads, own, strikes=self.strikes
        )

    @property
    def needless(self) -> list[int]:
        """The positions of the rounds that a failure may not need. Damage that only showed in the second
        reading needs the last round, because that restarts the nodes."""
        return [position for position in range(len(self.plans) - 1) if position != self.own]

    @property
    def is_plain(self) -> bool:
        """Whether it is a run like any other, which `harness run` repeats."""
        return len(self.plans) == 1 and not self.strikes


def as_described_today(rounds: ServerCase, definition: Definition) -> ServerCase:
    """Raises `PlanError` if the description no longer allows these rounds."""
    return replace(rounds, plans=tuple([described_today(plan, definition) for plan in rounds.plans]))


def write_rounds(folder: Path, rounds: ServerCase) -> None:
    """A plain run needs no file beside its plan. Raises `ArtifactsError`."""
    if rounds.is_plain:
        (folder / FILE).unlink(missing_ok=True)
    else:
        write_atomically(folder / FILE, msgspec.json.encode(rounds))


def read_rounds(folder: Path) -> ServerCase:
    """The rounds that repeat the run in this directory. Raises `PlanError`."""
    path = folder / FILE
    if not path.exists():
        return ServerCase((RunDir(folder).read_plan(),))
    try:
        recorded = msgspec.json.decode(path.read_bytes(), type=dict[str, object])
        check_format(path, recorded)
        return msgspec.convert(recorded, ServerCase)
    except (OSError, ValueError) as error:
        raise PlanError(f"{path} cannot be read: {error}; remove it to repeat only the last round") from None
