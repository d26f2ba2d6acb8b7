"""Counts what a run's faults have brought about, measures each failover, and judges `--failover-limit`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from heapq import merge
from typing import Final

import msgspec

from stormcellar.checkers.history import NEMESIS, HistoryError, Op, OpPair
from stormcellar.checkers.operations import counted, joined
from stormcellar.checkers.set_full import SetFull
from stormcellar.checkers.sets import SetAtEnd, lost_adds
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.moves import ROLES
from stormcellar.harness.core.interfaces.readers import DIRECT, READER
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan, changed_settings
from stormcellar.harness.core.records.servers import ServerSample
from stormcellar.harness.core.runner.absences import Absences, Milestone, Takeover
from stormcellar.harness.core.runner.pacing import GENEROUS_NS, is_in_vain
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.one_run.analysis.stuck import other_load

NAME: Final = "failover"
UNTESTED: Final = "no failover was tested"
AIM: Final = "add a fault such as partition:isolate@primary"


class Failover(msgspec.Struct, frozen=True):
    """The `fault` has taken the `leader` away at `at_s`, and the `successor` acknowledged its first change
    `took_s` later. That is None if the successor was elected, but acknowledged nothing without the leader.

    For `refused_s`, no node acknowledged a change, and for `two_leaders_s`, both did. That and the number of
    `lost` writes are None if the history cannot tell."""

    fault: str
    at_s: float
    leader: str
    successor: str
    took_s: float | None
    refused_s: float
    lost: int | None
    two_leaders_s: float | None


class Milestones(msgspec.Struct, frozen=True):
    """The number of failovers, of deposed leaders that have returned, of lagging nodes that have caught up,
    and of nodes that have recovered from a crash."""

    failovers: int = 0
    returns: int = 0
    catch_ups: int = 0
    recoveries: int = 0

    def __add__(self, other: Milestones) -> Milestones:
        pairs = zip(msgspec.structs.astuple(self), msgspec.structs.astuple(other), strict=True)
        return Milestones(*map(sum, pairs))

    def in_words(self, has_failover: bool) -> list[str]:
        of_leaders = [
            counted(self.failovers, "failover"),
            counted(self.returns, "return of a deposed leader", "returns of a deposed leader"),
        ]
        of_all = [
            counted(self.catch_ups, "catch-up"),
            counted(self.recoveries, "recovery after a crash", "recoveries after a crash"),
        ]
        return of_leaders + of_all if has_failover else of_all


class Reactions(msgspec.Struct, frozen=True, omit_defaults=True):
    """How the system has reacted to the faults of a run.

    `untested` says why the run had no failover, and what to change. It `waited_in_vain` if nobody took over
    although there was ample time. `unreached` is the event that a fault should have brought about, but has
    not. The `missing` nodes were healed, but never passed their check of health again. In a chain,
    `unanswered_s` has the times at which a fault took the leader away, and no node took over."""

    milestones: Milestones = Milestones()
    failovers: tuple[Failover, ...] = ()
    untested: str = ""
    waited_in_vain: bool = False
    unreached: str = ""
    missing: tuple[str, ...] = ()
    unanswered_s: tuple[float, ...] = ()

    def lacks_successor(self, from_s: float, until_s: float) -> bool:
        """Whether a leader was taken away in this time of a chain, without any failover in it."""
        has_failover = any(from_s <= failover.at_s < until_s for failover in self.failovers)
        return not has_failover and any(from_s <= at_s < until_s for at_s in self.unanswered_s)

    @property
    def warnings(self) -> list[str]:
        """What a reader must not overlook, whatever the verdict is."""
        missing = f"{joined(self.missing)} never came back after the faults" if self.missing else ""
        return [line for line in (self.untested, missing) if line]


def replayed(
    plan: Plan,
    workload: Workload,
    requested: Sequence[RequestedFault],
    history: Sequence[Op],
    samples: Sequence[ServerSample],
) -> Absences:
    """The absences as the run itself has seen them."""
    absences = Absences(plan, requested, workload.is_read_only, not workload.rests)
    in_order = sorted(samples, key=_time_ns)
    events: Iterable[Op | ServerSample] = merge(history, in_order, key=_time_ns)
    for event in events:
        if isinstance(event, Op):
            absences.on_event(event)
        else:
            absences.on_sample(event)
    absences.end(history[-1].time if history else 0)
    return absences


def _time_ns(event: Op | ServerSample) -> float:
    return event.time if isinstance(event, Op) else event.time_s * 1e9


def reactions_of(plan: Plan, workload: Workload, absences: Absences, history: Sequence[Op]) -> Reactions:
    counts, takeovers = absences.milestones, absences.failovers
    losses = _losses(takeovers, workload, history)
    failovers = [_measured(takeover, losses.get(takeover.began_ns)) for takeover in takeovers]
    missing = [node for node in plan.nodes if node in absences.expected()]
    missing = [node for node in missing if absences.returning[node].is_overdue]
    unreached = f"{joined(missing)} did not come back" if missing else ""
    if not takeovers and any(takeover.is_leader_known for takeover in absences.takeovers):
        unreached = "no node took over from the leader"
    unanswered = [each for each in absences.takeovers if each.is_leader_known and not each.is_failover]
    return Reactions(
        Milestones(*[counts[milestone] for milestone in Milestone]),
        tuple(failovers),
        "" if takeovers else _why_untested(plan, absences),
        not takeovers and any(is_in_vain(each) and each.is_plain for each in absences.takeovers),
        unreached,
        tuple(missing),
        tuple([each.began_ns / 1e9 for each in unanswered]) if plan.program.is_chain else (),
    )


def _measured(takeover: Takeover, lost: int | None) -> Failover:
    return Failover(
        takeover.fault,
        _seconds(takeover.began_ns),
        "+".join(sorted(takeover.leaders)),
        takeover.successor,
        None if takeover.taken_ns is None else _seconds(takeover.taken_ns - takeover.began_ns),
        _seconds(takeover.refused_ns),
        lost,
        None if takeover.overlap_ns is None else _seconds(takeover.overlap_ns),
    )


def _seconds(span_ns: int) -> float:
    return round(span_ns / 1e9, 3)


def _losses(failovers: Sequence[Takeover], workload: Workload, history: Sequence[Op]) -> Mapping[int, int]:
    """The number of lost writes of each failover, by its beginning. Only a set keeps every write, so with
    another workload it is empty."""
    if not (failovers and any(isinstance(checker, SetAtEnd | SetFull) for checker in workload.checkers())):
        return {}
    try:
        adds = lost_adds(history)
    except HistoryError:  # the workload's checker reports that
        return {}
    if adds is None:
        return {}
    faults_ns = [op.time for op in history if op.process == NEMESIS]
    losses = dict.fromkeys([failover.began_ns for failover in failovers], 0)
    for add in adds:
        if (failover := _cause_of_loss(add, failovers, faults_ns)) is not None:
            losses[failover.began_ns] += 1
    return losses


def _cause_of_loss(add: OpPair, failovers: Sequence[Takeover], faults_ns: Sequence[int]) -> Takeover | None:
    """The failover that was under way when the write was acknowledged, or else the one that the very next
    fault has caused, because the replicas may lag."""
    assert add.completion is not None
    at_ns = add.completion.time
    for failover in failovers:
        rival_ns = failover.rival_ns[1] if failover.rival_ns else failover.doubtful_ns
        end_ns = max(failover.ended_ns or 0, rival_ns)
        before = [time_ns for time_ns in faults_ns if at_ns < time_ns < failover.began_ns]
        if at_ns <= end_ns and len(before) <= 1:  # that one is the invocation of its own fault
            return failover
    return None


def _why_untested(plan: Plan, absences: Absences) -> str:
    """Empty if the run has no faults, or if nothing shows that the system has a leader."""
    if not (plan.has_failover and plan.faults and len(plan.nodes) > 1):
        return ""
    tried = [each for each in absences.takeovers if each.is_leader_known or not each.successor]
    if not tried:
        if absences.quick_restarts or not absences.has_had_leader:
            return ""
        return f"{UNTESTED}, because no fault took the leader away and left a majority; {AIM}"
    longest = max(tried, key=_waited_ns)
    if not longest.is_leader_known and not is_in_vain(longest):
        return ""
    what = "no node took over" if longest.is_leader_known else "no node acknowledged a change"
    waited = f"in the {_waited_ns(longest) / 1e9:.1f} s without {joined(sorted(longest.leaders))}"
    if plan.fixed_timing:
        remedy = "to wait for that, leave out --fault-interval and --fixed-timing"
    elif plan.schedule:
        remedy = "a schedule has its own times"
    elif is_in_vain(longest) or plan.failover_limit_s:
        remedy = (
            f"if that takes more than {GENEROUS_NS / 1e9:.0f} s, say how long with --failover-limit, and if "
            "it never happens, set has_failover = False in the description"
        )
    else:
        remedy = "to wait for longer, pass --failover-limit"
    return f"{UNTESTED}, because {what} {waited}; {remedy}"


def _waited_ns(takeover: Takeover) -> int:
    return (takeover.ended_ns or takeover.began_ns) - takeover.began_ns


def judge(plan: Plan, absences: Absences | None, recorded: RecordedRun) -> Verdict:
    """The verdict on `--failover-limit`. It only holds while the leader is completely gone and no other fault
    is in force, and only if the clients have kept sending changes."""
    limit_s, limit_ns = plan.failover_limit_s, round(plan.failover_limit_s * 1e9)
    plain = [takeover for takeover in absences.takeovers if takeover.is_plain] if absences else []
    late = [
        each for each in plain if _waited_ns(each) > limit_ns and each.asked_ns > each.began_ns + limit_ns
    ]
    if late:
        worst = max(late, key=_waited_ns)
        after = f"after the {worst.fault} of {joined(sorted(worst.leaders))} at {worst.began_ns / 1e9:.1f} s"
        what = f"no other node acknowledged a change for {_waited_ns(worst) / 1e9:.1f} s"
        summary = f"{after}, {what}, but the limit for a failover is {limit_s:g} s"
        if load := other_load(recorded.shortages, recorded.stalls, worst.began_ns / 1e9, limit_s):
            summary += f"; but {load}, so close other programs"
            return Verdict(NAME, Status.UNKNOWN, summary, explains_others=True)
        return Verdict(NAME, Status.INVALID, summary, kinds=("late",))
    timely = [each for each in plain if each.is_failover and each.taken_ns is not None]
    if timely:
        longest_s = max(map(_waited_ns, timely)) / 1e9
        took = f"{counted(len(timely), 'failover')} took at most {longest_s:.1f} s"
        return Verdict(NAME, Status.VALID, f"{took}, and the limit is {limit_s:g} s")
    why = f"no failover was complete while no other fault was in force; {AIM}"
    if absences is not None and not absences.failovers:
        why = _why_untested(plan, absences) or why
    if "failover_limit_s" not in changed_settings(plan):  # the description promises it, but nobody has asked
        return Verdict(NAME, Status.VALID, f"not judged: {why}")
    if plan.situation and not any(move.role == ROLES[0] for move in plan.program.held):
        return Verdict(NAME, Status.VALID, "not judged, because the situation does not aim at the primary")
    return Verdict(NAME, Status.VACUOUS, f"--failover-limit was not checked: {why}")


def without_outages(history: Sequence[Op], absences: Absences | None) -> list[Op]:
    """Leaves out the operations that failed while a takeover or a restarted leader was awaited, and the final
    reads that failed. Neither a long wait nor the refusals of followers say how much the run has checked."""
    waits: list[range] = []
    if absences is not None:
        waits += [range(takeover.began_ns, takeover.ended_ns or 0) for takeover in absences.takeovers]
        waits += absences.quick_restarts
    invocations: dict[int | str, int] = {}
    dropped = set[int]()
    for position, op in enumerate(history):
        if op.type == "invoke":
            invocations[op.process] = position
        elif op.process == NEMESIS or op.type == "ok":
            continue
        elif op.final in (READER, DIRECT) or any(op.time in wait for wait in waits):
            dropped |= {position, invocations.get(op.process, position)}
    return [op for position, op in enumerate(history) if position not in dropped]
