"""Says from the model's own record whether the verdict of a run is wrong."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

from stormcellar.checkers.notes import Awaiting, WaitExpired
from stormcellar.checkers.verdict import Status
from stormcellar.harness.one_run.analysis.succession import UNSHOWN
from tests.support.replicated.design import NEVER
from tests.support.replicated.playing import Played
from tests.support.replicated.system import Entry, Node, System

SETTLING_S = 90.0
"""After this time, every election is over, and each deposed leader that ever steps down has done so."""
OF_FAULTS = ("situation", "faults")


class Wrong(Enum):
    GREEN_LOSS = "valid, although an acknowledged write is lost"
    GREEN_DAMAGE = "valid, although acknowledged writes were missing until a restart"
    GREEN_LEADERS = "valid, although two nodes claim to lead the same data for good"
    GREEN_UNREAD = "valid, although a key was not read after the faults"
    GREEN_UNTRIED = "valid, although no killed leader was restarted at once"
    RED = "invalid, although the system is sound"
    FAILED = "the run has failed"
    UNSEEN = "not invalid, although new clients would have found a write missing at the successor"
    SPLIT = "not invalid, although two leaders of the same data acknowledge changes for good"
    GAVE_UP = "keys remain unread, although the reads were making progress"
    SILENT = "nothing says that the wait for a single leader has expired"
    FIGURE = "a figure of an incident is not what has happened"


class Truth(NamedTuple):
    """A write is `lost` if reading everything back could show that. A system that `is_sound` has kept all
    acknowledged writes, has never shown a stale or doomed value, and ends with one leader for each shard. A
    run can also be neither, as when a lost write was overwritten anyway, and then both verdicts are right.

    A system that `is_split` has two leaders that both take changes, and one that `was_reading` has answered
    a read just before the end."""

    lost: int
    damaged: int
    unread: int
    has_two_leaders: bool
    is_split: bool
    was_reading: bool
    is_sound: bool


def truth_of(played: Played) -> Truth:
    """Lets the system settle first. The history only says when it has ended, because later writes belong to
    the quiet phase."""
    system = played.system
    end_s = max([op.time for op in played.run.history], default=0) / 1e9
    was_split = _is_split(system)
    system.advance(system.now_s + SETTLING_S)
    log = [entry for members in system.shards for entry in _last_leader(members).log]
    kept = set(log)
    gone = [entry for entry in system.acknowledged if entry not in kept]
    latest = {entry.key: entry for entry in log if entry.made_s <= end_s}
    lost = [entry for entry in gone if entry.acknowledged_s <= end_s and _shows(entry, latest.get(entry.key))]
    changed = {entry.key for entry in system.acknowledged if entry.acknowledged_s <= end_s}
    reads = [read for read in system.reads if system.faulted_s <= read.sent_s < end_s - 0.001]
    has_two_leaders = any(len(system.claimants(shard)) > 1 for shard in range(len(system.shards)))
    return Truth(
        lost=len(lost),
        damaged=len(system.damaged),
        unread=len(changed - {read.key for read in reads}),
        has_two_leaders=has_two_leaders,
        is_split=was_split and _is_split(system),
        was_reading=any(read.sent_s > end_s - system.design.cold_read_s - 1 for read in reads),
        is_sound=not (gone or system.damaged or has_two_leaders or _has_read_wrongly(system, kept)),
    )


def _is_split(system: System) -> bool:
    for shard in range(len(system.shards)):
        serving = [node for node in system.claimants(shard) if system.takes_requests(node)]
        if len(serving) > 1 and system.design.waits_s != NEVER:
            return True
    return False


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
    """A run that is only vacuous for lack of a fault or a request counts as valid, because with a little luck
    it would be. Only a description that asks each node can show a second leader that does nothing."""
    run, design = played.run, played.system.design
    if run.status == "failed":
        return Wrong.FAILED
    if run.status == "invalid":
        return Wrong.RED if truth.is_sound else None
    if all(part.status is Status.VALID or part.checker in OF_FAULTS for part in run.verdict.parts):
        return _wrongly_green(played, truth)
    if truth.unread and truth.was_reading:
        return Wrong.GAVE_UP
    finds_successor = design.clients in ("own node", "ask on connecting", "ask each time")
    is_attributable = design.names_server or design.shards == 1
    if truth.lost and finds_successor and is_attributable and run.interrupted_s is None:
        return Wrong.UNSEEN
    if design.primaries != "claims" or not truth.has_two_leaders or run.interrupted_s is not None:
        return None
    if truth.is_split and design.clients in ("own node", "first leader"):
        return Wrong.SPLIT
    expired = [note.event for note in run.typed_notes if isinstance(note, WaitExpired)]
    return None if Awaiting.ONE_LEADER in expired else Wrong.SILENT


def _wrongly_green(played: Played, truth: Truth) -> Wrong | None:
    run, system = played
    is_warned = any(UNSHOWN in part.details for part in run.verdict.parts)
    if truth.lost and not (is_warned and system.design.hides_its_leader):
        return Wrong.GREEN_LOSS
    if truth.damaged:
        return Wrong.GREEN_DAMAGE
    if truth.unread:
        return Wrong.GREEN_UNREAD
    if system.design.primaries != "claims":
        return None
    if truth.has_two_leaders:
        return Wrong.GREEN_LEADERS
    has_random_kills = "kill" in run.plan.faults and not (run.plan.situation or run.plan.fixed_timing)
    if has_random_kills and run.interrupted_s is None and not system.quick_restarts:
        return Wrong.GREEN_UNTRIED
    return None
