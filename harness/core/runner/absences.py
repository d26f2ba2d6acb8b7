"""Follows the nodes that faults take away, so that a run knows what to wait for (`pacing.py`).

A fault only shows something if the system reacts to it. A leader that is cut off for eight seconds loses no
write if its successor is elected after thirty. So a run feeds its events to `Absences`, and holds its faults
until a takeover seems complete, and the next ones until each node is back.

This only decides how long a run waits. What has happened is measured afterwards, in `checkers/incidents/`.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, Final, NamedTuple

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interfaces.fault import Effect, RequestedFault, is_healed_at_once, is_partial
from stormcellar.harness.core.interfaces.fault_ledger import was_skipped
from stormcellar.harness.core.interfaces.moves import ROLES
from stormcellar.harness.core.interfaces.step_failures import HOLDS, MAY_END_NODE
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.servers import ServerSample
from stormcellar.harness.core.runner.leadership import Leadership

RECENT: Final = 20
"""The number of changes that show which nodes acknowledge them."""
OUTAGE_NS: Final = 1_000_000_000
"""Where no leader is known, an outage of this length shows that the others had to replace a node."""
SILENT: Final = (Effect.DOWN, Effect.DAMAGED, Effect.PAUSED)
ABSENT: Final = (*SILENT, Effect.PARTITIONED)
HINDERING: Final = (*ABSENT, Effect.CLIENTS_CUT, Effect.READ_ONLY)


class Milestone(Enum):
    """What a fault is meant to bring about."""

    CATCH_UP = auto()
    """A node is back after the others have acknowledged changes without it."""
    RECOVERY = auto()
    """A node is back after a crash."""


class InForce(NamedTuple):
    """An injection that keeps these `nodes` away. It `is_complete` unless some of their programs still run,
    or some of their messages still arrive."""

    fault: RequestedFault
    f: str
    nodes: frozenset[str]
    is_complete: bool

    @property
    def effect(self) -> Effect:
        return self.fault.effects[self.f]


class Absence(NamedTuple):
    """The time from the injection of a fault until its healing began. A node that `is_silent` cannot have
    responded meanwhile, whereas one that is cut off from its peers still reaches the clients."""

    node: str
    is_silent: bool
    began_ns: int
    predecessors: frozenset[str]
    """If the node was a leader, the earlier leaders that had not been seen to step down yet."""
    ended_ns: int = 0
    back_ns: int = 0
    """When the healing was complete, which includes the start of a node."""

    @property
    def length_ns(self) -> int:
        return self.back_ns - self.began_ns


@dataclass
class Takeover:
    """The wait for another node to take over. The `heirs` are the nodes that could.

    A takeover `is_owed` if the leader is gone, as after a kill. Otherwise the fault only hinders the leader,
    as a lost link does, and a system may just as well put up with that."""

    fault: str
    f: str
    leaders: frozenset[str]
    """The leaders that are away, or else all nodes that are away."""
    heirs: frozenset[str]
    began_ns: int
    earlier_leaders: frozenset[str]
    """Empty if no leader is known."""
    is_plain: bool = False
    """Whether the leader is completely gone, and no other fault is in force."""
    is_crash: bool = False
    is_owed: bool = True
    named_ns: int | None = None
    """When the description first named a successor."""
    taken_ns: int | None = None
    """When a change was first acknowledged that may be the successor's."""
    ended_ns: int | None = None
    """When the wait was over, with or without success."""

    @property
    def is_leader_known(self) -> bool:
        return bool(self.earlier_leaders)

    @property
    def has_successor(self) -> bool:
        return self.named_ns is not None or self.taken_ns is not None

    @property
    def is_failover(self) -> bool:
        if self.is_leader_known:
            return self.has_successor
        return self.taken_ns is not None and self.taken_ns - self.began_ns >= OUTAGE_NS


@dataclass
class Returning:
    """A node that has been away. `since_ns` is the time of its healing, and None until then. It `is_overdue`
    once it has failed a check of its health."""

    milestones: set[Milestone] = field(default_factory=set)
    since_ns: int | None = None
    is_overdue: bool = False


class Absences:
    """Gets the events of a run in their order. Unless the workload `has_changes`, a successor only has to be
    named. `on_end` is called with each takeover that is no longer `awaited`. If it `awaits_reactions`, it
    also waits after a fault that is aimed at a leader, but does not take it away.

    `hurried` counts the injections that came although no change had been acknowledged since the last
    operation of the nemesis."""

    def __init__(
        self,
        plan: Plan,
        requested: Sequence[RequestedFault],
        is_read_only: Callable[[Op], bool],
        has_changes: bool = True,
        on_end: Callable[[Takeover], None] = lambda takeover: None,
        awaits_reactions: bool = False,
        is_drill: bool = False,
    ) -> None:
        self.takeovers: list[Takeover] = []
        """The takeovers that were owed, because the leader was gone."""
        self.awaited: Takeover | None = None
        self.returning: dict[str, Returning] = {}
        self.hurried = 0
        self.has_had_leader = False
        self.quick_restarts: list[range] = []
        """For each fault of a leader that was healed at once, the times until a change was acknowledged
        again. Such a fault is not meant to cause a failover."""
        self.fault_ns = 0
        """When the nemesis last completed an operation."""
        self.is_serving = False
        """Whether a change has been acknowledged since."""
        self.serving_ns = 0
        """When the first such change was."""
        self.returned_ns = 0
        """When a healed node was last found to be back."""
        self.leadership = Leadership(plan)
        self.servers: set[str] = set()
        """The nodes that have acknowledged changes."""
        self.past: list[Absence] = []
        self.restarts: list[Absence] = []
        """The absences within one operation, such as a rolling restart, whose exact times are unknown."""
        self.checks_health = False
        self._plan, self._requested = plan, requested
        self._is_read_only, self._has_changes, self._on_end = is_read_only, has_changes, on_end
        self._awaits_reactions, self._is_drill = awaits_reactions, is_drill
        self._in_force: list[InForce] = []
        self._away = frozenset[str]()
        self._present: dict[str, Absence] = {}
        self._healing: list[Absence] = []
        self._returns: list[tuple[str, set[Milestone]]] = []
        self._replaced: set[str] = set()
        """The nodes whose present absence has had its takeover."""
        self._under_way: Op | None = None
        self._leaders_before = frozenset[str]()
        self._sample: ServerSample | None = None
        self._sent_ns: dict[int | str, int] = {}
        self._asked = deque[str](maxlen=RECENT)
        self._servers = deque[str](maxlen=RECENT)

    @property
    def failovers(self) -> list[Takeover]:
        return [takeover for takeover in self.takeovers if takeover.is_failover]

    @property
    def milestones(self) -> Counter[Milestone]:
        """A node that still claims to lead beside another one has not returned, however healthy it is."""
        counts = Counter[Milestone]()
        latest = dict(self._returns)
        for node, milestones in self._returns:
            if node not in self.leadership.rivals or milestones is not latest[node]:
                counts.update(milestones)
        return counts

    @property
    def silent(self) -> frozenset[str]:
        """The nodes that cannot respond now, so that another one has served whatever their clients get."""
        complete = [each for each in self._in_force if each.is_complete and each.effect in SILENT]
        return frozenset[str]().union(*[each.nodes for each in complete])

    @property
    def leaders(self) -> frozenset[str]:
        """As far as they are known."""
        if named := self.leadership.leaders:
            return named - self._replaced
        servers = frozenset(self._servers)
        is_alone = len(servers) == 1 and not servers.issuperset(self._asked)
        return servers - self._replaced if is_alone else frozenset()

    @property
    def lacks_leader(self) -> bool:
        """Whether the description has named a leader before, but none since the last fault."""
        sample = self._sample
        is_current = sample is not None and bool(sample.leaders) and sample.time_s * 1e9 >= self.fault_ns
        return bool(self.leadership.leaders) and not is_current

    @property
    def is_restarting(self) -> bool:
        """Whether a fault is under way that stops and starts nodes by itself."""
        f = self._under_way.f if self._under_way else ""
        stopping = [fault for fault in self._requested if Effect.DOWN in fault.effects.values()]
        return any(fault.effects.get(f) is Effect.BRIEF for fault in stopping)

    @property
    def sampled_ns(self) -> int | None:
        """When the description was last asked for the leaders."""
        return None if self._sample is None else round(self._sample.time_s * 1e9)

    @property
    def has_old_sample(self) -> bool:
        """Whether all faults are healed and the system serves, but the leaders were last sampled before."""
        is_old = self._sample is not None and self._sample.time_s * 1e9 < self.serving_ns
        return is_old and self.is_serving and not self._in_force

    @property
    def _checks_bystanders(self) -> bool:
        """Whether all nodes have to be healthy after a healing. A failover can break a replica that no fault
        has touched, and the next situation would then show what a cluster without it does. A drill must not
        end without that replica either."""
        needs_all = self._is_drill or self._plan.program.is_chain
        return self._awaits_reactions and self.checks_health and needs_all

    def expected(self) -> dict[str, int]:
        """The nodes that are not back yet, each with the time of its healing."""
        return {node: each.since_ns for node, each in self.returning.items() if each.since_ns is not None}

    def ends_takeover(self, op: Op) -> bool:
        """Whether this operation of the nemesis would bring back the leader whose successor is awaited."""
        awaited = self.awaited
        healed = [each for each in self._in_force if op.f in (*each.fault.ends, *each.fault.undone_by)]
        if awaited is None or not awaited.is_owed:
            return awaited is not None and any(each.f == awaited.f for each in healed)
        return any(each.nodes & awaited.leaders for each in healed)

    def on_event(self, op: Op) -> None:
        if op.process != NEMESIS:
            self._on_request(op)
        elif self._under_way is None:
            self._under_way, self._leaders_before = op, self.leaders
            self.leadership.on_fault()
            self.has_had_leader = self.has_had_leader or bool(self._leaders_before)
            self._on_fault_begun(op)
        else:
            self._note_restarts(self._under_way, op)
            self._under_way = None
            self._on_fault_done(op)

    def on_sample(self, sample: ServerSample) -> None:
        if sample.healthy is not None:
            self._on_health(sample.healthy, round(sample.time_s * 1e9))
        elif sample.is_of_leaders:
            self._sample, earlier = sample, self.leadership.leaders
            self.leadership.on_sample(sample)
            # A leader that has handed over without any absence may also take a while to step down.
            for node in earlier - self.leadership.leaders - self._away if self.checks_health else ():
                self.returning.setdefault(node, Returning(since_ns=round(sample.time_s * 1e9)))
            if self.awaited is not None:
                self._look_for_successor(self.awaited, sample)

    def end(self, now_ns: int) -> None:
        """Called at the end of the history."""
        self._end_wait(now_ns)

    # Faults ----------------------------------------------------------------------------------------

    def _on_fault_begun(self, op: Op) -> None:
        """A node may be back long before its healing is complete."""
        if any(op.f in fault.begins for fault in self._requested):
            if self.fault_ns and not self.is_serving:
                self.hurried += 1
            if self.awaited is not None and not self.awaited.is_owed:
                self._end_wait(op.time)
            return
        named = op.value.get("nodes") if isinstance(op.value, dict) else None
        left = []
        for each in self._in_force:
            if op.f not in (*each.fault.ends, *each.fault.undone_by):
                left.append(each)
            elif named is not None and (still_away := each.nodes.difference(named)):
                left.append(each._replace(nodes=still_away))
        self._in_force = left
        self._note_away(op.time)

    def _on_fault_done(self, op: Op) -> None:
        self.fault_ns, self.is_serving = op.time, False
        self.past += [absence._replace(back_ns=op.time) for absence in self._healing]
        self._healing = []
        value = op.value if isinstance(op.value, dict) else {}
        fault = next((fault for fault in self._requested if op.f in fault.begins), None)
        leaders, is_at_role = self._leaders_before, False
        if fault is not None and op.error is None and not was_skipped(op):
            injection = self._injection(fault, op.f, value)
            if injection.effect is not Effect.BRIEF:
                self._in_force.append(injection)
            if injection.effect in ABSENT:
                self._note_absent(injection)
            is_at_role = str(value.get("target", value.get("shape"))).rpartition("@")[2] == ROLES[0]
            if is_at_role:
                leaders |= injection.nodes
        for strike in value.get("strikes", ()):
            if strike["failure"] not in (*HOLDS, *MAY_END_NODE):
                self.returning.setdefault(strike["node"], Returning()).milestones.add(Milestone.RECOVERY)
        self._note_away(op.time)
        if self._checks_bystanders and fault is None and not self._in_force:
            for node in self._plan.nodes:
                self.returning.setdefault(node, Returning())
        for node, returning in self.returning.items():
            if node not in self._away and returning.since_ns is None:
                returning.since_ns = op.time
        if is_healed_at_once(value):
            if not leaders or leaders & self._away:
                self.quick_restarts.append(range(op.time, op.time))
        elif self.awaited is None and self._plan.has_failover:
            self._begin_wait(leaders - self._replaced, op.time)
            if self.awaited is None and self._awaits_reactions and (is_at_role or self._plan.situation):
                self._await_reaction(op, leaders)

    def _note_restarts(self, invoked: Op, done: Op) -> None:
        if not (self.is_restarting and isinstance(done.value, dict)):
            return
        for node in done.value.get("nodes", ()):
            self.restarts.append(Absence(node, True, invoked.time, frozenset(), invoked.time, done.time))

    def _injection(self, fault: RequestedFault, f: str, value: Mapping[str, Any]) -> InForce:
        nodes = self._plan.nodes
        if fault.effects[f] not in (*ABSENT, Effect.READ_ONLY) or has_missed(fault, f, value):
            return InForce(fault, f, frozenset(), True)
        if not isinstance(grudge := value.get("grudge"), dict):
            struck = frozenset(nodes).intersection(value.get("nodes", ()))
            return InForce(fault, f, struck, not is_partial(value))
        away = cut_off(grudge, nodes)
        if len(away) == len(nodes) == 2:  # neither has a majority, but the standby of a pair needs none
            away = self._leaders_before or away
        sides = {node: set(nodes) - away if node in away else away for node in nodes}
        is_split = all(set(grudge.get(node, ())) == sides[node] for node in nodes)
        return InForce(fault, f, away, is_split and not is_partial(value))

    def _note_absent(self, injection: InForce) -> None:
        for node in injection.nodes:
            if injection.effect is Effect.DAMAGED:  # it may refuse to run
                self.returning.pop(node, None)
                continue
            milestones = self.returning.get(node, Returning()).milestones
            if injection.fault.crashes and injection.effect is Effect.DOWN:
                milestones.add(Milestone.RECOVERY)
            self.returning[node] = Returning(milestones)

    def _note_away(self, now_ns: int) -> None:
        self._away = frozenset[str]().union(*[each.nodes for each in self._in_force])
        self._replaced &= self._away
        for node in sorted(self._present.keys() - self._away):
            self._healing.append(self._present.pop(node)._replace(ended_ns=now_ns))
        for each in self._in_force:
            is_silent = each.is_complete and each.effect in SILENT
            for node in each.nodes - self._present.keys():
                self._present[node] = Absence(node, is_silent, now_ns, self._predecessors_of(node))
        if (awaited := self.awaited) is not None and not awaited.is_owed:
            if not self._in_force:
                self._end_wait(now_ns)
        elif awaited is not None:
            awaited.is_plain = awaited.is_plain and len(self._in_force) <= 1
            if not (awaited.leaders <= self._away and self._heirs_of(awaited.leaders)):
                self._end_wait(now_ns)

    def _predecessors_of(self, node: str) -> frozenset[str]:
        leadership = self.leadership
        if node not in leadership.leaders:
            return frozenset()
        return (leadership.rivals | leadership.deposed.intersection(self.returning)) - {node}

    # Takeovers -------------------------------------------------------------------------------------

    def _heirs_of(self, leaders: Collection[str]) -> frozenset[str]:
        """The nodes that could take over. There are none without a majority, except in a pair."""
        nodes = self._plan.nodes
        if 2 * len(self._away) >= len(nodes) and len(nodes) != 2:
            return frozenset()
        return frozenset(shards_of(leaders, nodes, self._plan.interleaved_shards)) - self._away

    def _begin_wait(self, leaders: frozenset[str], now_ns: int) -> None:
        faults = [each for each in self._in_force if each.effect in ABSENT]
        absent = frozenset[str]().union(*[each.nodes for each in faults]) - self._replaced
        deposed = absent & leaders if leaders else absent
        heirs = self._heirs_of(deposed)
        if not (deposed and heirs) or heirs <= leaders:
            return
        if not leaders and (heirs.isdisjoint(self._asked) or not self._has_changes):
            return
        cause = next(each for each in reversed(faults) if each.nodes & deposed)
        is_plain = cause.is_complete and len(self._in_force) == 1
        is_crash = cause.effect is Effect.DOWN
        self.awaited = Takeover(
            cause.fault.name, cause.f, deposed, heirs, now_ns, leaders, is_plain, is_crash
        )
        self.takeovers.append(self.awaited)

    def _await_reaction(self, done: Op, leaders: frozenset[str]) -> None:
        """A leader that has lost its clients, one peer or its coordinator may only step down after a timeout.
        Nobody can tell what a fault of the user's own does, so it counts as one of these."""
        if [each.f for each in self._in_force] != [done.f] or done.error is not None or self._sample is None:
            return
        (cause,) = self._in_force
        is_own = any(own.name == cause.fault.name for own in self._plan.own_faults)
        is_gone = cause.is_complete and cause.effect in ABSENT and not leaders.isdisjoint(cause.nodes)
        hindered = leaders.intersection(done.value.get("nodes", ()) if isinstance(done.value, dict) else ())
        if hindered and not is_gone and (is_own or cause.effect in HINDERING):
            heirs = self._heirs_of(hindered) - leaders
            self.awaited = Takeover(
                cause.fault.name, cause.f, hindered, heirs, done.time, leaders, is_owed=False
            )

    def _look_for_successor(self, takeover: Takeover, sample: ServerSample) -> None:
        at_ns = max(round(sample.time_s * 1e9), takeover.began_ns)
        if sample.leaders is None or takeover.named_ns is not None or not takeover.is_leader_known:
            return
        heirs, is_deposed = (
            takeover.heirs.intersection(sample.leaders),
            takeover.leaders.isdisjoint(sample.leaders),
        )
        if heirs - takeover.earlier_leaders or (heirs and is_deposed):
            takeover.named_ns = at_ns
            if not self._has_changes:
                self._end_wait(at_ns)
        elif is_deposed and not takeover.heirs:
            self._end_wait(at_ns)

    def _may_be_taken(self, takeover: Takeover, server: str | None) -> bool:
        """Whether a change that this node has acknowledged may end the wait. A client may have sent it on to
        the old leader, or to another shard, so the description decides if it can."""
        if self._sample is None or not takeover.is_leader_known:
            return True
        if takeover.named_ns is not None:
            return server in takeover.heirs or server not in self._plan.nodes
        is_mute = self._sample.leaders is None and self._plan.interleaved_shards == 1
        return is_mute and takeover.is_plain and (server in takeover.heirs or takeover.leaders <= self.silent)

    def _end_wait(self, now_ns: int) -> None:
        takeover, self.awaited = self.awaited, None
        if takeover is None:
            return
        takeover.ended_ns = now_ns
        if takeover.has_successor:
            self._replaced |= takeover.leaders & self._away
        self._on_end(takeover)

    # Requests --------------------------------------------------------------------------------------

    def _on_request(self, op: Op) -> None:
        if op.type == "invoke":
            self._sent_ns[op.process] = op.time
            return
        sent_ns, server = self._sent_ns.pop(op.process, 0), op.via or op.node or ""
        if op.type == "ok" and server in self.returning and not self.checks_health:
            self._note_back(server, sent_ns)
        if self._is_change(op):
            self._asked.append(op.node or "")
            if op.type == "ok":
                self._on_change(server, sent_ns, op)
        elif op.type == "ok" and not self._has_changes:
            self.is_serving = self.is_serving or sent_ns >= self.fault_ns

    def _is_change(self, op: Op) -> bool:
        return not (op.final or self._is_read_only(op))

    def _on_change(self, server: str, sent_ns: int, op: Op) -> None:
        self._servers.append(server)
        self.servers.add(server)
        if self.quick_restarts and not (outage := self.quick_restarts[-1]) and sent_ns >= outage.start:
            self.quick_restarts[-1] = range(outage.start, op.time)
        if server in self._away and server not in self.silent:
            return
        if sent_ns >= self.fault_ns:
            if not self.is_serving:
                self.is_serving, self.serving_ns = True, op.time
            for node in self._away & self.returning.keys():
                self.returning[node].milestones.add(Milestone.CATCH_UP)
        takeover = self.awaited
        if takeover is not None and sent_ns >= takeover.began_ns and self._may_be_taken(takeover, op.via):
            takeover.taken_ns = op.time
            self._end_wait(op.time)

    # Returns ---------------------------------------------------------------------------------------

    def _on_health(self, healthy: Mapping[str, bool], asked_ns: int) -> None:
        self.checks_health = True
        for node in healthy.keys() & self.expected().keys():
            if healthy[node]:
                self._note_back(node, asked_ns)
            else:
                self.returning[node].is_overdue = True

    def _note_back(self, node: str, asked_ns: int) -> None:
        since_ns = self.returning[node].since_ns
        if since_ns is not None and asked_ns >= since_ns:
            self._returns.append((node, self.returning.pop(node).milestones))
            self.returned_ns = asked_ns


def has_missed(fault: RequestedFault, f: str, value: Mapping[str, Any]) -> bool:
    """Whether a fault of one program has found nothing to stop, so that its nodes are not away."""
    return fault.effects.get(f) in SILENT and is_partial(value) and value.get("bit") is False


def cut_off(grudge: Mapping[str, Collection[str]], nodes: Sequence[str]) -> frozenset[str]:
    """The nodes that cannot exchange messages with a majority in both directions."""
    away = set()
    for node in nodes:
        lost = {other for other in nodes if other in grudge.get(node, ()) or node in grudge.get(other, ())}
        if 2 * len(lost) >= len(nodes):
            away.add(node)
    return frozenset(away)


def shards_of(struck: Collection[str], nodes: Sequence[str], shards: int) -> list[str]:
    """The members of each shard to which one of these nodes belongs. The shards get the `nodes` in turn."""
    numbers = {position % shards for position, node in enumerate(nodes) if node in struck}
    return [node for position, node in enumerate(nodes) if position % shards in numbers]
