"""Compares the figures of a run's incidents with the model's own record.

A figure may be unknown, except for the outage. Otherwise it must be this close to the truth:

    outage        `TIME_S` above, and `IDLE_S` below, because the clients may not have wanted to write
    took          `TIME_S`
    two leaders   `OVERLAP_S`
    back          no earlier than the node ran again, by `TIME_S`
    lost          no row has a write that was doomed outside of it, and the sum is that of the verdict
    leaders       each successor was elected or is the only leader left, and with a description that is not
                  late, the last one is named
    slowdown      none, because the model has no slow writes, unless followers hold them or two shards differ
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from math import inf
from typing import NamedTuple

from stormcellar.checkers.history import NEMESIS, pair
from stormcellar.checkers.incidents.measure import UNREAD
from stormcellar.checkers.incidents.rows import UNKNOWN, IncidentRow, LeaderChange
from stormcellar.checkers.sets import elements_of
from tests.support.replicated.cluster import POLL_S
from tests.support.replicated.playing import Played
from tests.support.replicated.system import Entry

TIME_S = 0.5
IDLE_S = 0.5
OVERLAP_S = 1.0
SLOWDOWN = 0.1
FIGURES = ("outage_s", "slowdown", "lost", "leaders", "took_s", "two_leaders_s", "back_s")


class Mismatch(NamedTuple):
    figure: str
    at_s: float
    reported: object
    truth: object


def mismatches(played: Played) -> list[Mismatch]:
    """The system must have settled, so that each doomed write is gone."""
    run = played.run
    if run.status == "failed":
        return []
    checks = (_of_faults, _of_outages, _of_leaders, _of_losses, _of_returns, _of_slowdowns)
    return [mismatch for check in checks for mismatch in check(played, run.incidents)]


def known_figures(played: Played) -> Counter[tuple[str, bool]]:
    """Leaves out those that do not apply, and the losses of a workload that overwrites its data."""
    counts = Counter[tuple[str, bool]]()
    for row in played.run.incidents:
        for name in FIGURES:
            is_known = getattr(row, name) is not None
            if (is_known or name in row.unknown) and (name != "lost" or played.run.plan.workload == "set"):
                counts[name, is_known] += 1
    return counts


def _of_faults(played: Played, rows: Sequence[IncidentRow]) -> Iterator[Mismatch]:
    covered_s = sorted(injection.at_s for row in rows for injection in row.injections)
    injected_s = [entry.intended_s for entry in played.run.entries if not entry.skipped]
    if covered_s != injected_s:
        yield Mismatch("faults", 0, covered_s, injected_s)


def _of_outages(played: Played, rows: Sequence[IncidentRow]) -> Iterator[Mismatch]:
    """The time between two of the servers' acknowledgements is an outage if writes kept failing in it, at
    clients that were served just before or after. The history only says when the clients have asked."""
    writes = [each for each in pair(played.run.history) if each.process != NEMESIS and each.f != "read"]
    writes = [write for write in writes if not write.invoke.final]
    spans_s = [(each.invoke.time / 1e9, (each.completion or each.invoke).time / 1e9) for each in writes]
    end_s = max([until_s for _, until_s in spans_s], default=0.0)
    times_s = [
        each.acknowledged_s for each in played.system.acknowledged if each.acknowledged_s <= end_s + 0.01
    ]
    served = [(each.completion.time / 1e9, each.node) for each in writes if each.outcome == "ok"]
    gaps = list(pairwise([0.0, *times_s, end_s]))
    for row in rows:
        near = [until_s - from_s for from_s, until_s in gaps if until_s > row.at_s - TIME_S]
        if row.outage_s is None and any(from_s > row.at_s for from_s, _ in spans_s):
            yield Mismatch("outage_s", row.at_s, None, max(near, default=0))
        elif (row.outage_s or 0) > max(near, default=0) + TIME_S:
            yield Mismatch("outage_s", row.at_s, row.outage_s, max(near, default=0))
        for outage in row.outages:
            if any(outage.from_s + TIME_S < at_s < outage.until_s - TIME_S for at_s in times_s):
                yield Mismatch("outage_s", row.at_s, outage, "a write was acknowledged")
    for from_s, until_s in [gap for gap in gaps[1:] if gap[1] - gap[0] >= 1]:
        nodes = {node for at_s, node in served if from_s - 0.01 <= at_s <= until_s + 0.01}
        asked = [span for span, write in zip(spans_s, writes, strict=True) if write.node in nodes]
        asked = [span for span in asked if span[1] > from_s + 0.01 and span[0] < until_s]
        unserved_s = [
            min(done_s, until_s) for sent_s, done_s in asked if done_s - sent_s > 1 or done_s < until_s - 0.01
        ]
        true_s = max(unserved_s, default=0) - max(from_s, min([sent_s for sent_s, _ in asked], default=inf))
        touching = [row.outage_s or 0 for row in rows if row.at_s <= until_s and from_s <= row.end_s]
        if true_s >= 1 + IDLE_S and max(touching, default=0) < true_s - IDLE_S:
            yield Mismatch("outage_s", from_s, touching, true_s)


def _of_leaders(played: Played, rows: Sequence[IncidentRow]) -> Iterator[Mismatch]:
    system, design = played.system, played.system.design
    unused, failbacks = list(system.elections), list(system.failbacks)
    for row in rows:
        for change in row.changes:
            own = [each for each in sorted([*unused, *failbacks]) if each[1] == change.successor]
            own = [each for each in own if each[0] <= change.at_s + TIME_S]
            if not own:
                yield Mismatch("leaders", row.at_s, change, system.elections)
                continue
            (unused if own[-1] in unused else failbacks).remove(own[-1])
            yield from _of_change(played, row, change, own[-1][0])
    end_s = played.run.history[-1].time / 1e9 if played.run.history else 0
    is_exact = design.primaries != "none" and not design.stale_s
    for at_s, node in unused if is_exact else ():
        is_undisturbed = not any(at_s <= event_s < at_s + 2 for event_s in _faults_s(played))
        was_named = any(change.successor == node for row in rows for change in row.changes)
        if (
            at_s < end_s - 2
            and is_undisturbed
            and not was_named
            and node not in design.node_names[: design.shards]
        ):
            yield Mismatch("leaders", at_s, UNKNOWN, node)


def _faults_s(played: Played) -> list[float]:
    return [entry.intended_s for entry in played.run.entries]


def _of_change(
    played: Played, row: IncidentRow, change: LeaderChange, elected_s: float
) -> Iterator[Mismatch]:
    system = played.system
    own_s = [each.acknowledged_s for each in system.acknowledged if each.server == change.successor]
    own_s = [at_s for at_s in own_s if at_s >= elected_s]
    if change.took_s is not None:
        first_s = min(own_s, default=inf)
        true_s = [first_s - injection.at_s for injection in row.injections]
        if not any(abs(change.took_s - each_s) <= TIME_S for each_s in true_s):
            yield Mismatch("took_s", row.at_s, change, true_s)
    if change.two_leaders_s is not None:
        end_s = played.run.history[-1].time / 1e9
        again_s = [at_s for at_s, node in system.elections if node == change.leader and at_s > elected_s]
        old_s = [each.acknowledged_s for each in system.acknowledged if each.server == change.leader]
        old_s = [at_s for at_s in old_s if at_s <= min([end_s, *again_s])]
        both_s = _overlap_s(old_s, [at_s for at_s in own_s if at_s <= end_s])
        if abs(change.two_leaders_s - both_s) > OVERLAP_S:
            yield Mismatch("two_leaders_s", row.at_s, change, both_s)


def _overlap_s(some_s: Sequence[float], others_s: Sequence[float]) -> float:
    """A node serves between two of its acknowledgements that are less than three seconds apart."""
    some, others = ([span for span in pairwise(each) if span[1] - span[0] < 3] for each in (some_s, others_s))
    return sum(max(0, min(one[1], other[1]) - max(one[0], other[0])) for one in some for other in others)


def _of_losses(played: Played, rows: Sequence[IncidentRow]) -> Iterator[Mismatch]:
    """A row may have lost the writes whose doom came while it lasted."""
    verdicts = [
        part.details["lost"]
        for part in played.run.verdict.parts
        if part.checker == "set" and "lost" in part.details
    ]
    if not any(row.lost is not None or row.lost_here_or_later for row in rows):
        return
    total = sum(row.surely_lost + row.lost_here_or_later for row in rows)
    is_unread = any(row.unknown.get("lost") == UNREAD for row in rows)
    if verdicts and (total > verdicts[0] if is_unread else total != verdicts[0]):
        yield Mismatch("lost", 0, total, verdicts[0])
    system, end_s = played.system, played.run.history[-1].time / 1e9
    kept = {
        entry
        for members in system.shards
        for entry in max(members, key=lambda node: (node.leads, node.epoch)).log
    }
    gone = [entry for entry in system.acknowledged if entry not in kept and entry.acknowledged_s <= end_s]
    dooms_s = [_doom_s(played, entry) for entry in gone]
    hidings_s = _hidings_s(played, kept.difference(system.damaged))
    for row, following in pairwise([*rows, None]):
        from_s, until_s = row.at_s - TIME_S, max(row.end_s, following.at_s if following else inf) + TIME_S
        true = sum(from_s <= at_s <= until_s for at_s in dooms_s)
        next_s = min([each.at_s for each in rows if each.at_s >= row.end_s and each is not row], default=inf)
        if any(from_s <= at_s <= until_s for at_s, _ in system.elections):
            next_s = inf  # its deposed leader hides the later writes, too
        true += sum(first_s <= next_s + TIME_S and from_s <= last_s for first_s, last_s in hidings_s)
        if row.surely_lost > true + len(system.damaged):
            yield Mismatch("lost", row.at_s, row.surely_lost, true)


def _hidings_s(played: Played, entries: Collection[Entry]) -> list[tuple[float, float]]:
    """The newest leader has these writes, but reads that meet an older one miss them. For each such write,
    these are the times between which the clients must have gone back to that leader."""
    reads = [each for each in pair(played.run.history) if each.invoke.final and each.outcome == "ok"]
    found = [(read.key, read.invoke.time / 1e9, elements_of(read)) for read in reads if read.f == "read"]
    hidings_s = []
    for entry in entries:
        later = [(at_s, has) for key, at_s, has in found if key == entry.key and at_s > entry.acknowledged_s]
        if missed_s := [at_s for at_s, has in later if entry.value not in has]:
            hidings_s.append((entry.acknowledged_s, min(missed_s)))
    return hidings_s


def _doom_s(played: Played, entry: Entry) -> float:
    """A write of a deposed leader was doomed when its successor was elected."""
    system = played.system
    members = {node.name for node in system.shards[system.shard_of(entry.key)]}
    elections = [
        (at_s, node) for at_s, node in system.elections if node in members and at_s <= entry.acknowledged_s
    ]
    since = max([place for place, (_, node) in enumerate(elections) if node == entry.server], default=-1)
    return elections[since + 1][0] if elections[since + 1 :] else system.dooms_s.get(entry, inf)


def _of_returns(played: Played, rows: Sequence[IncidentRow]) -> Iterator[Mismatch]:
    design = played.system.design
    for row in rows:
        healed = [injection for injection in row.injections if injection.away]
        if row.back_s is None or not healed:
            continue
        last = max(healed, key=lambda injection: injection.until_s)
        least_s = design.start_s if last.f in ("kill", "stop") else 0
        if row.back_s < least_s - TIME_S or (last.f == "kill" and set(last.away) & set(design.broken)):
            yield Mismatch("back_s", row.at_s, row.back_s, least_s)


def _of_slowdowns(played: Played, rows: Sequence[IncidentRow]) -> Iterator[Mismatch]:
    may_wait = played.system.design.holds_s >= POLL_S or any(
        entry.f == "pause" for entry in played.run.entries
    )
    for row in () if may_wait else rows:
        if row.slowdown is not None and abs(row.slowdown - 1) > SLOWDOWN:
            yield Mismatch("slowdown", row.at_s, row.slowdown, 1)
