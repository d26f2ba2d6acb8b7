"""Holds a fault until the system has reacted to it, and the next one until the system serves again.

Failovers take between half a second and a minute, so no fixed time suits all systems. Every wait here ends
with its event, which `absences.py` sees, and its limit only matters if that event never comes. The first
limit is 90 seconds, and the later ones follow from what this cluster has shown.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Final

from stormcellar.checkers.notes import Awaiting, WaitExpired
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Answer, Pending, Steady
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import KUBERNETES, Plan
from stormcellar.harness.core.runner.absences import Absences, Takeover
from stormcellar.old_names import keep_members

PATIENCE_NS: Final = 8_000_000_000
"""The shortest limit of a wait for progress."""
GENEROUS_NS: Final = 90_000_000_000
"""The full wait, for a failover of unknown length. Vendors' defaults may take a minute to notice a fault."""
REACTION_NS: Final = 45_000_000_000
"""For a reaction that may never come, such as that to a lost link. A lease often lasts half a minute."""
MARGIN: Final = 2
"""A wait may take this many times as long as the longest failover, or as the limit for one."""
SITUATION_S: Final = 180.0
"""The time that each further situation of a chain may take, which is as much as a whole run gets."""
ELECTION_MIN_NS: Final = 500_000_000
"""A system whose description lags behind is not quick enough to replace a leader in less time."""
REIGN_MAX_NS: Final = 30_000_000_000
"""The longest wait for the manager of a new leader to become ready for another failover."""
POLL_NS: Final = 100_000_000


@keep_members
@dataclass
class FailoverTimes:
    """What a cluster has shown so far about its failovers.

    A crash is often noticed at once, and a partition only after a timeout, so `took_ns` has the longest
    failover of each kind of injection. The cluster `knows_timeout` once a failover has followed something
    other than a crash.

    `in_vain` has the value of `Takeover.is_plain` for each full wait that brought no new leader. So it
    contains True once nobody has taken over although no other fault was in the way."""

    took_ns: dict[str, int] = field(default_factory=dict)
    in_vain: set[bool] = field(default_factory=set)
    knows_timeout: bool = False

    @property
    def longest_ns(self) -> int:
        return max(self.took_ns.values(), default=0)

    def learn(self, takeover: Takeover) -> None:
        assert takeover.ended_ns is not None
        if takeover.is_failover:
            took_ns = (takeover.taken_ns or takeover.named_ns or 0) - takeover.began_ns
            self.took_ns[takeover.f] = max(took_ns, self.took_ns.get(takeover.f, 0))
            self.knows_timeout = self.knows_timeout or not takeover.is_crash
        elif takeover.is_owed and is_in_vain(takeover):
            self.in_vain.add(takeover.is_plain)

    def needs_long_wait(self, takeover: Takeover) -> bool:
        """Whether to wait the full 90 seconds for a new leader.

        We do that until we have timed a failover after this kind of fault. For example, a kill may be noticed
        in one second, and a partition only in thirty. Once a full wait has brought no new leader, we stop,
        because the system probably has no failover.

        If a second fault is in force, the system may be unable to elect anybody. Then we only wait that long
        while no failover has been timed, and no full wait has been in vain."""
        if takeover.is_plain:
            return takeover.f not in self.took_ns and True not in self.in_vain
        return not (self.took_ns or self.in_vain)


def is_in_vain(takeover: Takeover) -> bool:
    """Whether nobody has taken over although we have waited the full 90 seconds."""
    waited_ns = (takeover.ended_ns or 0) - takeover.began_ns
    return not takeover.has_successor and waited_ns >= GENEROUS_NS


def allowance_s(plan: Plan) -> float:
    """The time that all waits together may add to a run. Each fault may wait for a takeover, and before and
    after that for a recovery."""
    chained_s = (len(plan.program.parts) - 1) * (SITUATION_S + plan.recovery_limit_s)
    if not plan.awaits_failovers:
        return chained_s + (len(plan.program.injections) + 2) * MARGIN * plan.outage_limit_s
    faults = len(plan.program.injections) or len(plan.faults) + 1  # the last is the quick restart
    takeover_s = max(GENEROUS_NS / 1e9, MARGIN * plan.failover_limit_s, MARGIN * plan.outage_limit_s)
    takeover_s += REACTION_NS / 1e9
    return chained_s + (faults + 1) * (takeover_s + 2 * max(MARGIN * takeover_s, plan.recovery_limit_s))


class Pace:
    """Says until when the nemesis has to wait. Each of these times is 0 once its event has come. Whoever
    stops waiting before that calls `note_expiry`, so that the run reports it.

    The rounds of a search share their `times`. They are many, so they do not wait long for a reaction that
    may never come. A run that `is_drill` also waits for the cluster to be whole after its last situation."""

    def __init__(
        self,
        plan: Plan,
        requested: Sequence[RequestedFault],
        workload: Workload,
        times: FailoverTimes | None = None,
        is_drill: bool = False,
    ) -> None:
        self.is_drill = is_drill
        self.expired: dict[WaitExpired, None] = {}
        self._plan = plan
        self._times = times or FailoverTimes()
        self._is_alone = times is None
        self._is_thorough = self._is_alone and plan.awaits_failovers
        self.absences = Absences(
            plan,
            requested,
            workload.is_read_only,
            not workload.rests,
            self._on_takeover_end,
            self._is_thorough,
            is_drill,
        )

    @property
    def patience_ns(self) -> int:
        """How long progress may take."""
        return max(PATIENCE_NS, self._slowness_ns)

    @property
    def tests_outages(self) -> bool:
        return bool(self._plan.outage_limit_s)

    @property
    def has_waited_in_vain(self) -> bool:
        """Whether nobody has ever taken over, although no other fault was in the way."""
        return True in self._times.in_vain and not self._times.took_ns

    @property
    def taken_over_ns(self) -> int:
        """When the last failover was complete."""
        return max([takeover.taken_ns or 0 for takeover in self.absences.takeovers[-1:]], default=0)

    def takeover_until_ns(self) -> int:
        takeover = self.absences.awaited
        return 0 if takeover is None else self._limit_ns(takeover)

    def _on_takeover_end(self, takeover: Takeover) -> None:
        """Learns from a wait that is over. A wait that has reached its limit only ends with the healing, so
        that is when we note its expiry."""
        plan, limit_ns = self._plan, self._limit_ns(takeover)
        has_waited = takeover.is_owed and (plan.awaits_failovers or plan.situation) and not plan.schedule
        if has_waited and takeover.taken_ns is None and (takeover.ended_ns or 0) >= limit_ns:
            self.note_expiry(
                Awaiting.FIRST_CHANGE if takeover.has_successor else Awaiting.SUCCESSOR, limit_ns
            )
        self._times.learn(takeover)

    def _limit_ns(self, takeover: Takeover) -> int:
        """A successor that has been named may need the absent node for its changes, so it gets less time than
        an election. A limit of the user's is only tested if the fault lasts for longer."""
        plan = self._plan
        if plan.fixed_timing:
            return takeover.began_ns + PATIENCE_NS
        until_ns = takeover.began_ns + self.patience_ns
        if plan.failover_limit_s:
            return until_ns
        if takeover.named_ns is not None:
            named_until_ns = takeover.named_ns + (REACTION_NS if self._is_thorough else PATIENCE_NS)
            return max(named_until_ns, until_ns if plan.outage_limit_s else 0)
        if takeover.is_owed and self._times.needs_long_wait(takeover):
            return max(until_ns, takeover.began_ns + GENEROUS_NS)
        # A system that has put up with one fault may still react to the next one of a chain.
        may_react = plan.program.is_chain if self._times.in_vain else not takeover.is_plain
        if self._is_thorough and may_react and not self._times.knows_timeout:
            return max(until_ns, takeover.began_ns + REACTION_NS)
        return until_ns

    def service_until_ns(self) -> int:
        """For a change to be acknowledged, and for the healed nodes to be back. After a quick restart of the
        leader, that may take as long as a failover."""
        if not self._plan.awaits_failovers:
            return 0
        since = list(self.absences.expected().values())
        if not self.absences.is_serving:
            since.append(self.absences.fault_ns)
        limits = [since_ns + self.recovery_ns for since_ns in since]
        if not self.absences.is_serving:
            limits += [outage.start + GENEROUS_NS for outage in self.absences.quick_restarts if not outage]
        return max([self.takeover_until_ns(), *limits])

    def returns_until_ns(self) -> int:
        """For the healed nodes to be back."""
        return max([since_ns + self.recovery_ns for since_ns in self.absences.expected().values()], default=0)

    def sample_until_ns(self) -> int:
        """For the description to name the leader under which the system has begun to serve again. With an
        older sample, the absence of a former leader would pass for a failover."""
        absences = self.absences
        is_known = not (absences.has_old_sample or absences.lacks_leader)
        return 0 if is_known else absences.serving_ns + PATIENCE_NS

    def reign_until_ns(self) -> int:
        """For a new leader to have led for as long as a failover takes. A cluster that somebody else runs
        may look whole before its manager could replace that leader: Patroni records its new synchronous
        standby two cycles later, for example. The descriptions of our own clusters ask the manager."""
        plan, leadership = self._plan, self.absences.leadership
        if not (plan.units or plan.cluster == KUBERNETES or plan.project == "running"):
            return 0
        began_ns = [leadership.since_ns[node] for node in leadership.successors & leadership.since_ns.keys()]
        return max(began_ns) + min(self._times.longest_ns, REIGN_MAX_NS) if began_ns else 0

    def name_until_ns(self) -> int:
        """For the description to name any leader after the last healing."""
        return self.absences.fault_ns + self.recovery_ns if self.absences.lacks_leader else 0

    def leader_until_ns(self) -> int:
        """For each shard to have exactly one leader after the last healing, and for the deposed ones to be
        back. Until then, they could still show the writes that are about to be lost."""
        absences, leadership = self.absences, self.absences.leadership
        is_away = absences.checks_health and not leadership.deposed.isdisjoint(absences.expected())
        if leadership.rivals or is_away:
            return absences.fault_ns + self.recovery_ns
        if absences.lacks_leader or leadership.lacks_successor:
            return absences.fault_ns + self.patience_ns
        return 0

    def news_until_ns(self) -> int:
        """For a change of the leader that may be under way, which no event could rule out.

        A leader may have been replaced just before it came back, and a description that asks a monitor only
        learns of that later. And if a successor was taken away, a deposed leader that never stepped down is
        the only one until the next election."""
        leadership, election_ns = self.absences.leadership, MARGIN * self._times.longest_ns
        ends_ns = [0]
        for absence in self.absences.past:
            was_named_throughout = leadership.since_ns.get(absence.node, inf) <= absence.began_ns
            if was_named_throughout and absence.length_ns >= ELECTION_MIN_NS:
                ends_ns.append(absence.back_ns + PATIENCE_NS)
            if absence.predecessors & leadership.leaders and not leadership.rivals:
                ends_ns.append(self.absences.fault_ns + max(PATIENCE_NS, election_ns))
        return max(ends_ns)

    def note_expiry(self, event: Awaiting, limit_ns: int) -> None:
        """Generators may be asked twice, so calling it again changes nothing."""
        self.expired[WaitExpired(event, round(limit_ns / 1e9, 3))] = None

    def wait(self, event: Awaiting, until_ns: Callable[[], int], polls: bool = False) -> Await:
        return Await(until_ns, polls, partial(self.note_expiry, event))

    @property
    def recovery_ns(self) -> int:
        """How long a healed node may take until it is back."""
        return max(self.patience_ns, round(self._plan.recovery_limit_s * 1e9))

    @property
    def wholeness_ns(self) -> int:
        """How long it may take until each client has been served again. A workload may read so rarely that
        this takes many seconds. A search would rather go on with its next round."""
        return self.recovery_ns if self._is_alone else self.patience_ns

    @property
    def _slowness_ns(self) -> int:
        plan = self._plan
        if not plan.awaits_failovers:
            return 0 if plan.fixed_timing else MARGIN * round(plan.outage_limit_s * 1e9)
        return MARGIN * max(
            self._times.longest_ns, round(max(plan.failover_limit_s, plan.outage_limit_s) * 1e9)
        )


class Await(Steady, frozen=True):
    """Has no operations, and lasts until the time that `until_ns` returns. Unless it `polls`, only the events
    of the clients make it ask again. `on_expiry` gets that time if it comes before the event."""

    until_ns: Callable[[], int]
    polls: bool = False
    on_expiry: Callable[[int], None] | None = None

    def op(self, ctx: Context) -> Answer:
        if not ctx.free:
            return Pending()
        if (until_ns := self.until_ns()) <= ctx.time:
            if until_ns and self.on_expiry is not None:
                self.on_expiry(until_ns)
            return None
        return Pending(min(until_ns, ctx.time + POLL_NS) if self.polls else until_ns)
