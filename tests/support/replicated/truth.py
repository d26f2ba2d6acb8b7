"""Says from the model's own record whether the verdict of a run is wrong."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

from stormcellar.checkers.verdict import Status
from stormcellar.harness.one_run.analysis.succession import UNSHOWN
from tests.support.replicated.playing import Played
from tests.support.replicated.system import Entry, Node, System

SETTLING_S = 90.0
"""After this time, every election is over, and each deposed leader that ever steps down has done so."""
OF_FAULTS = ("situation", "faults")


class Wrong(Enum):
    GREEN_LOSS = "valid, although an acknowledged write is lost"
    GREEN_DAMAGE = "valid, although acknowledged writes were missing until a restart"
    GREEN_LEADERS = "valid, although two nodes claim to lead the same data for good"
    RED = "invalid, although the system is sound"
    FAILED = "the run has failed"


class Truth(NamedTuple):
    """A write is `lost` if reading everything back could show that. A system that `is_sound` has kept all
    acknowledged writes, has never shown a stale or doomed value, and ends with one leader for each shard. A
    run can also be neither, as when a lost write was overwritten anyway, and then both verdicts are right."""

    lost: int
    damaged: int
    has_two_leaders: bool
    is_sound: bool


def truth_of(played: Played) -> Truth:
    """Lets the system settle first. The history only says when it has ended, because later writes belong to
    the quiet phase."""
    system = played.system
    end_s = max([op.time for op in played.run.history], default=0) / 1e9
    system.advance(system.now_s + SETTLING_S)
    log = [entry for members in system.shards for entry in _last_leader(members).log]
    kept = set(log)
    gone = [entry for entry in system.acknowledged if entry not in kept]
    latest = {entry.key: entry for entry in log if entry.made_s <= end_s}
    lost = [entry for entry in gone if entry.acknowledged_s <= end_s and _shows(entry, latest.get(entry.key))]
    has_two_leaders = any(len(system.claimants(shard)) > 1 for shard in range(len(system.shards)))
    is_sound = not (gone or system.damaged or has_two_leaders or _has_read_wrongly(system, kept))
    return Truth(len(lost), len(system.damaged), has_two_leaders, is_sound)


def _last_leader(members: list[Node]) -> Node:
    return max(members, key=lambda node: (node.leads, node.epoch, node.position))


def _shows(gone: Entry, latest: Entry | None) -> bool:
    """A register only shows a loss if the value that it ends with had been written before."""
    return gone.f == "add" or latest is None or latest.acknowledged_s < gone.made_s - 0.1


def _has_read_wrongly(system: System, kept: set[Entry]) -> bool:
    by_key: dict[str, list[Entry]] = {}
    for entry in system.acknowledged:
        by_key.setdefault(entry.key, []).append(entry)
    for read in system.reads:
        earlier = {entry for entry in by_key.get(read.key, ()) if entry.acknowledged_s < read.sent_s}
        if not earlier <= set(read.shown) <= kept:
            return True
    return False


def what_is_wrong(played: Played, truth: Truth) -> Wrong | None:
    """Only a description that asks each node can show a second leader that does nothing. A run that is only
    vacuous for lack of a fault or a request counts as valid, because with a little luck it would be."""
    status = played.run.status
    if status == "failed":
        return Wrong.FAILED
    if status == "invalid":
        return Wrong.RED if truth.is_sound else None
    if any(
        part.status is not Status.VALID and part.checker not in OF_FAULTS for part in played.run.verdict.parts
    ):
        return None
    is_warned = any(UNSHOWN in part.details for part in played.run.verdict.parts)
    if truth.lost and not (is_warned and played.system.design.hides_its_leader):
        return Wrong.GREEN_LOSS
    if truth.damaged:
        return Wrong.GREEN_DAMAGE
    if truth.has_two_leaders and played.system.design.primaries == "claims":
        return Wrong.GREEN_LEADERS
    return None
