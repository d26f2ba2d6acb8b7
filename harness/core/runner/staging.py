"""The generator that plays the moves of a `Program`. It waits for events and not for the clock.

A fault is only injected once the system serves, and it is held until the clients have met it: the other
nodes have acknowledged some changes without the struck ones, one of them has taken over if the leader was
struck, and after that each node has been asked again. A system may never do this, so each wait has a limit,
which `pacing.py` derives from the system's failovers.

The fault of a step is armed first, and stays so until the nodes have caught up after the other faults.

The next situation of a chain needs what a new round would find: all faults are healed, all nodes are back and
serve, and the leader is known. Otherwise the chain ends, because a further fault could repair the damage, or
could be one more than the system has promised to survive. Before each further situation, the clients read
everything back (`interim_reads.py`).

A situation that damages files only begins at the time limit. So there are old files by then, and it is not
repeated at another node, which could destroy a majority of the replicas.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol, runtime_checkable

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.notes import Awaiting
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator, Pending, Wrapper
from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.interfaces.cluster import StruckStep
from stormcellar.harness.core.interfaces.fault import (
    HARMLESS,
    SPARED,
    Effect,
    RequestedFault,
    Trait,
    restarting,
    stranded,
)
from stormcellar.harness.core.interfaces.moves import (
    AT_STEP,
    OTHER,
    ROLES,
    SAME,
    THERE,
    Arm,
    Event,
    Heal,
    Inject,
    Link,
    Program,
    Return,
    Span,
    Wait,
    spans_of,
)
from stormcellar.harness.core.runner.absences import shards_of
from stormcellar.harness.core.runner.interim_reads import READ_NOW
from stormcellar.harness.core.runner.pacing import PATIENCE_NS as PATIENCE_NS
from stormcellar.harness.core.runner.pacing import Pace
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

CHANGES: Final = 10
"""The number of acknowledged changes that count as progress."""
CHANGES_BEFORE_DAMAGE: Final = 1000
"""With large values, these fill some of the system's blocks, so that there are old ones to damage."""
FILLING_NS: Final = 20_000_000_000
"""For the changes before damage."""
BRIEFLY_NS: Final = 500_000_000
"""For progress without a majority."""
GIVE_WAY_NS: Final = 3_000_000_000
"""A node that starts during another fault may wait for that to end, so the next step is then due anyway."""
HOLD_S: Final = 2.0
"""For a thread at a step. That is longer than most timeouts of elections and heartbeats."""
HOLD_MAX_S: Final = 10.0
"""The same if the situation is played again meanwhile, whose end lets the thread go on."""
LINGER_NS: Final = 700_000_000
"""For a step that comes when the nodes already serve again."""
STEP_NS: Final = 3_000_000_000
"""For a step that no fault brings about."""
POLL_NS: Final = 20_000_000


@runtime_checkable
class StagesFaults(Protocol):
    @property
    def requested(self) -> tuple[RequestedFault, ...]: ...

    def strike(self, fault: str, nodes: Sequence[str], seed: int, briefly: bool = False) -> Sequence[Op]:
        """The injection of this item of `--faults`, after its preparations. It strikes these `nodes`, or its
        own target if there are none. With `briefly`, it says that its healing follows at once."""

    def trait(self, fault: str) -> Trait: ...

    def arm(self, fault: str, hold_s: float) -> Op:
        """Arms the fault of a step until its healing."""

    def undo(self, fault: str, is_last: bool, away: Collection[str] = ()) -> Op:
        """Its healing, which starts no node that is `away`. Unless it `is_last`, another fault is in force,
        which may keep it from completing."""


class Serve(Struct, frozen=True):
    """Waits until the nodes serve, before the first move and after the last."""


class BecomeWhole(Struct, frozen=True):
    """Takes the place of a drill's last `Serve`, and asks as much of the cluster as a `Link` does."""


class ReadAll(Struct, frozen=True):
    """Lets the clients read everything back, before the next situation."""


class Undo(Struct, frozen=True):
    """Heals the injection at this position of the program, if that is still in force."""

    injected: int


class Disarm(Struct, frozen=True):
    arm: Arm


class Injection(Struct, frozen=True):
    move: Inject
    span: Span


Action = Injection | Undo | Return | Arm | Disarm | Wait | Link | Serve | BecomeWhole | ReadAll
"""A move whose references are resolved, or a part of what frames every program."""
BETWEEN: Final = (ReadAll(), Serve())
"""The changes must be under way again when the next fault strikes."""


class Setting(NamedTuple):
    """What stays the same during a run.

    The situation is repeated until `until_ns`, and each fault is held for at least `hold_ns`. The actions
    `between` two situations also come before each repetition.

    `timeout_ns` is the clients' timeout. If they `may_calm`, they send fewer requests during a long wait.
    `mark_moves` is the cluster's method from `MarksMoves`, and the nodes belong to the `shards` in turn."""

    program: Program
    faults: StagesFaults
    nodes: Sequence[str]
    every_node_serves: bool
    is_read_only: Callable[[Op], bool]
    is_served: Callable[[Op], bool]
    until_ns: int
    hold_ns: int
    timeout_ns: int
    pace: Pace | None = None
    struck_step: Callable[[], StruckStep | None] = lambda: None
    changes_to_serve: int = CHANGES
    changes_in_fault: int = CHANGES
    may_calm: bool = False
    mark_moves: Callable[[bool, int], None] = lambda are_over, position: None
    shards: int = 1
    between: tuple[Action, ...] = ()

    @property
    def patience_ns(self) -> int:
        """For progress while a majority is left, and for the nodes to serve."""
        return self.pace.patience_ns if self.pace else PATIENCE_NS

    def shards_of(self, struck: Collection[str]) -> list[str]:
        """The members of each shard to which one of these nodes belongs."""
        return shards_of(struck, self.nodes, self.shards)


class Traffic(Struct, frozen=True):
    """What the clients have done since a stage began. `waiting` has the node of each open request, whether
    it is a read, and whether it belongs to this stage. `asked` and `served` have nodes, each with whether it
    was a read."""

    waiting: Mapping[int | str, tuple[str, bool, bool]] = {}
    has_reads: bool = False
    asked: frozenset[tuple[str, bool]] = frozenset()
    served: frozenset[tuple[str, bool]] = frozenset()
    changes: int = 0
    sent: int = 0

    def renewed(self) -> Traffic:
        """A change that is still open counts as asked, but a read has to come after what has happened."""
        waiting = {process: (node, is_read, False) for process, (node, is_read, _) in self.waiting.items()}
        asked = frozenset([(node, False) for node, is_read, _ in waiting.values() if not is_read])
        return Traffic(waiting, self.has_reads, asked)

    def after(self, event: Op, setting: Setting, away: frozenset[str]) -> Traffic:
        if event.type == "invoke":
            node, is_read = event.node or "", setting.is_read_only(event)
            waiting = {**self.waiting, event.process: (node, is_read, True)}
            asked = self.asked | {(node, is_read)}
            return Traffic(
                waiting, self.has_reads or is_read, asked, self.served, self.changes, self.sent + 1
            )
        waiting = dict(self.waiting)
        node, is_read, is_new = waiting.pop(event.process, ("", True, False))
        if not (is_new and setting.is_served(event)):
            return replace(self, waiting=waiting)
        is_progress = event.type == "ok" and not is_read and (event.via or node) not in away
        changes = self.changes + 1 if is_progress else self.changes
        return replace(self, waiting=waiting, served=self.served | {(node, is_read)}, changes=changes)


class Staging(Struct, frozen=True):
    """The generator of a situation's faults, with the state that it has reached.

    It has been at `stages[at]` since `since_ns`. `pending` are the remaining operations of that stage, and it
    `is_busy` while one of them is under way.

    `struck` has the nodes of each injection, by its position, and `in_force` the nodes that each injection
    still keeps away. A fault whose healing has failed stays in force. `there` is the node at the armed step,
    once that has been awaited.

    While the nodes in `stalled` are away, the others make no progress. `served` has the requests that the
    nodes served before the faults of some situation.

    The last injection `has_stranded` a node if that would stay down until somebody starts it. Even a brief
    fault is then held, because only that shows what the crash would really cost."""

    setting: Setting
    stages: tuple[Action, ...]
    seed: int
    at: int = 0
    since_ns: int = 0
    pending: tuple[Op, ...] = ()
    is_busy: bool = False
    traffic: Traffic = Traffic()
    in_force: Mapping[int, frozenset[str]] = {}
    struck: Mapping[int, frozenset[str]] = {}
    there: str = ""
    stalled: frozenset[str] = frozenset()
    served: frozenset[tuple[str, bool]] = frozenset()
    has_stranded: bool = False

    def op(self, ctx: Context) -> Answer:
        if self.is_busy:  # the nemesis is only free now if a start wants to know whether it is in the way
            is_urgent = self._may_stop_starting_node() and self._is_holding()
            is_late = bool(self._obstacles()) and ctx.time >= self.since_ns + GIVE_WAY_NS
            is_due = NEMESIS in ctx.free and (is_urgent or is_late)
            return (Op(time=ctx.time, process=NEMESIS, type="info"), self) if is_due else PENDING
        if self.pending:
            if NEMESIS not in ctx.free:
                return PENDING
            rest = replace(self, pending=self.pending[1:], is_busy=True, since_ns=ctx.time)
            return replace(self.pending[0], time=ctx.time), rest
        if ctx.time < (until_ns := self._until_ns(ctx)):
            is_polled = self.stages[self.at] == AT_STEP
            return Pending(min(until_ns, ctx.time + POLL_NS) if is_polled else until_ns)
        if self.setting.pace is not None and (event := self._missed_event(ctx)):
            self.setting.pace.note_expiry(event, until_ns)
        if self.stages[self.at] == Link() and not self._is_whole(_with_clients(ctx)):
            self.setting.mark_moves(True, 0)
            return None
        following = self._next(ctx.time)
        if following is not None and following.stages[following.at] == ReadAll():
            return replace(READ_NOW, time=ctx.time), following
        return None if following is None else Pending(ctx.time, following)

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.process != NEMESIS:
            pace = self.setting.pace
            may_respond = self._away - pace.absences.silent if pace else self._away
            return replace(self, traffic=self.traffic.after(event, self.setting, may_respond))
        if event.type == "invoke" or not self.is_busy:
            return self
        stage, in_force, struck = self.stages[self.at], dict(self.in_force), dict(self.struck)
        if isinstance(stage, Injection) and not self.pending:
            nodes = struck_nodes(event.value, self.setting.nodes)
            struck[stage.span.injected] = nodes or _named_nodes(event.value)
            are_away = self._takes_away(event.f) and self._trait(stage.span.injected) is not Trait.DELAYS
            in_force[stage.span.injected] = nodes - restarting(event.value) if are_away else frozenset()
        elif isinstance(stage, Undo) and event.error is None:
            in_force.pop(stage.injected, None)
        elif isinstance(stage, Return) and event.error is None:
            for position in self._in_force_of(stage.name):
                in_force[position] -= self._returning(stage)
        has_stranded = bool(stranded(event.value))
        traffic = self.traffic.renewed() if has_stranded else self.traffic
        return replace(
            self, is_busy=False, in_force=in_force, struck=struck, traffic=traffic, has_stranded=has_stranded
        )

    def is_calm(self, now_ns: int) -> bool:
        """Whether more requests would only cost processor time, because the stage has had its changes or gets
        none, and now waits for the servers."""
        setting, traffic = self.setting, self.traffic
        if not (setting.may_calm and self.at) or now_ns < self.since_ns + max(setting.hold_ns, BRIEFLY_NS):
            return False
        if self.stages[self.at] in (Wait(Event.REQUESTS), Wait(Event.MOMENT), AT_STEP):
            return False
        return traffic.sent >= 3 * CHANGES and not 0 < traffic.changes < 2 * CHANGES

    @property
    def _away(self) -> frozenset[str]:
        return frozenset[str]().union(*self.in_force.values())

    def _obstacles(self) -> set[int]:
        """The faults in force that may keep a node from recovering. A delay must last through a recovery."""
        return {position for position in self.in_force if self._trait(position) is not Trait.DELAYS}

    def _takes_away(self, f: str) -> bool:
        effects = [fault.effects[f] for fault in self.setting.faults.requested if f in fault.effects]
        return not {*HARMLESS, Effect.BRIEF}.issuperset(effects)

    def _until_ns(self, ctx: Context) -> int:
        """The end of the present stage, unless an event comes first."""
        setting, traffic = self.setting, self.traffic
        with_clients = _with_clients(ctx)
        match self.stages[self.at]:
            case Serve() if self.at == 0 and self._damages_files():
                wait_ns = max(setting.until_ns, 0 if traffic.changes >= CHANGES_BEFORE_DAMAGE else FILLING_NS)
            case Serve():
                wait_ns = 0 if self._do_serve(with_clients) else setting.patience_ns
                if self.at and ctx.time < setting.until_ns and setting.pace is not None:  # a fault follows
                    return max(self.since_ns + wait_ns, setting.pace.service_until_ns())
            case Link() if not self.in_force:
                return self._link_until_ns(with_clients)
            case BecomeWhole() if not self.in_force:
                return self._wholeness_until_ns(with_clients)
            case Wait(Event.STEP) if struck := setting.struck_step():
                wait_ns = PATIENCE_NS if struck.is_held and not self._coming() else 0
            case Wait(Event.STEP) if self._do_serve(with_clients):
                wait_ns = LINGER_NS if self.struck else STEP_NS
            case Wait(Event.STEP):
                wait_ns = setting.patience_ns
            case Wait(Event.MOMENT):
                wait_ns = 2 * LINGER_NS
            case Wait(Event.PROGRESS):
                return max(self.since_ns + setting.hold_ns, self._progress_until_ns())
            case Injection(_, span) if self.has_stranded and setting.program.heals_at_once(span.injected):
                return self._progress_until_ns()
            case Wait(Event.REQUESTS):
                wait_ns = 0 if self._were_all_asked(with_clients) else setting.timeout_ns + BRIEFLY_NS
            case _:
                wait_ns = 0
        return self.since_ns + wait_ns

    def _missed_event(self, ctx: Context) -> Awaiting | None:
        """The event for which the present stage has waited in vain, once its time is over. The pace itself
        notes a missing takeover, and the fault of a step reports that it has not struck."""
        setting, pace, with_clients = self.setting, self.setting.pace, _with_clients(ctx)
        assert pace is not None
        has_too_few_changes = 0 < self.traffic.changes < setting.changes_to_serve
        match self.stages[self.at]:
            case Serve():
                is_late = self.at and ctx.time < setting.until_ns and pace.service_until_ns()
                if is_late or not self._do_serve(with_clients):
                    return Awaiting.SERVICE if is_late or not has_too_few_changes else Awaiting.PROGRESS
            case Link() if not self._is_whole(with_clients):
                return Awaiting.PROGRESS if has_too_few_changes else Awaiting.SERVICE
            case BecomeWhole() if not self._is_whole(with_clients):
                return Awaiting.WHOLENESS
            case Link() if pace.sample_until_ns():
                return Awaiting.NAME_OF_LEADER
            case Wait(Event.PROGRESS) if not pace.takeover_until_ns():
                is_possible = self._patience_ns() == setting.patience_ns
                is_missed = is_possible and self.traffic.changes < setting.changes_in_fault
                return Awaiting.PROGRESS if is_missed else None
            case Injection(_, span) if self.has_stranded and setting.program.heals_at_once(span.injected):
                is_nobody_left = self._away.issuperset(setting.shards_of(self._away))
                has_waited = is_nobody_left or self._patience_ns() == setting.patience_ns
                is_missed = has_waited and not (pace.takeover_until_ns() or self.traffic.changes)
                return Awaiting.PROGRESS if is_missed else None
            case Wait(Event.REQUESTS) if not self._were_all_asked(with_clients):
                return Awaiting.REQUESTS
        return None

    def _were_all_asked(self, with_clients: set[str]) -> bool:
        kinds = (False, True) if self.traffic.has_reads else (False,)
        if not self.setting.changes_to_serve:  # the data rest, so no change would come
            kinds = (True,)
        return self.traffic.asked >= {(node, is_read) for node in with_clients for is_read in kinds}

    def _link_until_ns(self, with_clients: set[str]) -> int:
        until_ns, pace = self._wholeness_until_ns(with_clients), self.setting.pace
        if until_ns or pace is None:
            return until_ns
        return max(pace.sample_until_ns(), pace.reign_until_ns())

    def _wholeness_until_ns(self, with_clients: set[str]) -> int:
        """The time for the requests begins when the last node is back."""
        pace = self.setting.pace
        if pace is not None and (until_ns := pace.returns_until_ns()):
            return until_ns
        if pace is None:
            return 0 if self._is_whole(with_clients) else self.since_ns + self.setting.patience_ns
        if not self._is_whole(with_clients):
            return max(self.since_ns, pace.absences.returned_ns) + pace.wholeness_ns
        return 0

    def _is_whole(self, with_clients: set[str]) -> bool:
        """A node that has taken both reads and changes must take both again, and no two may claim to lead the
        same data."""
        setting, pace = self.setting, self.setting.pace
        if self.in_force or (pace and (pace.absences.expected() or pace.absences.leadership.rivals)):
            return False
        serve_as_before = self.traffic.served >= self.served or not setting.every_node_serves
        return serve_as_before and self._do_serve(with_clients)

    def _progress_until_ns(self) -> int:
        """The time for the changes begins when another node has taken over. A leader that was restarted at
        once may need a whole election, too."""
        pace = self.setting.pace
        if pace is not None and (until_ns := pace.takeover_until_ns()):
            return until_ns
        if pace is not None and self._are_all_back() and (until_ns := pace.service_until_ns()):
            return until_ns
        if self.traffic.changes >= self.setting.changes_in_fault:
            return 0
        return max(self.since_ns, pace.taken_over_ns if pace else 0) + self._patience_ns()

    def _are_all_back(self) -> bool:
        """Whether no fault is in force, apart from kills whose nodes their own manager has restarted."""
        return all(
            self.struck[position] and not nodes and self._has_effect(self._injection(position), Effect.DOWN)
            for position, nodes in self.in_force.items()
        )

    def _patience_ns(self) -> int:
        """How long progress may take. The others do not take over from a node that is only disturbed, but a
        limit for outages has to be tested even then."""
        if 2 * len(self._away) >= len(self.setting.nodes) or (self.stalled and self._away >= self.stalled):
            return BRIEFLY_NS
        if self._away and self._away.issuperset(self.setting.shards_of(self._away)):
            return BRIEFLY_NS
        traits = {self._trait(position) for position, nodes in self.in_force.items() if nodes}
        is_timed = self.setting.pace is not None and self.setting.pace.tests_outages
        return 2 * LINGER_NS if Trait.DISTURBS in traits and not is_timed else self.setting.patience_ns

    def _trait(self, position: int) -> Trait:
        return self.setting.faults.trait(str(self._injection(position).fault))

    def _damages_files(self) -> bool:
        return any(Effect.DAMAGED in fault.effects.values() for fault in self.setting.faults.requested)

    def _do_serve(self, with_clients: set[str]) -> bool:
        serving = {node for node, _ in self.traffic.served}
        has_all = serving >= with_clients or not self.setting.every_node_serves
        return has_all and bool(serving) and self.traffic.changes >= self.setting.changes_to_serve

    def _next(self, now_ns: int) -> Staging | None:
        at, seed, there, stalled = self.at + 1, self.seed, self.there, self.stalled
        stage, arm = self.stages[self.at], self.setting.program.arm
        if stage == AT_STEP and arm is not None:
            struck = self.setting.struck_step()
            there = struck.node if struck and struck.is_held == arm.holds else ""
            if not there:
                at = self.stages.index(Disarm(arm))
        elif (
            stage == Wait(Event.PROGRESS)
            and not self.traffic.changes
            and now_ns >= self.since_ns + PATIENCE_NS
        ):
            stalled = self._away
        served = self.served
        if self.at == 0 or stage == Link():
            self.setting.mark_moves(False, self.stages[:at].count(Link()))
            served, stalled = served | self.traffic.served, frozenset()
        if at == len(self.stages) - len(self.setting.between) and now_ns >= self.setting.until_ns:
            self.setting.mark_moves(True, 0)
            return None
        if at == len(self.stages):
            at, seed, there, stalled = 1, fork(seed, "again"), "", frozenset()
        following = replace(
            self,
            at=at,
            seed=seed,
            since_ns=now_ns,
            traffic=self.traffic.renewed(),
            there=there,
            stalled=stalled,
            served=served,
        )
        return replace(following, pending=following._operations())

    def _operations(self) -> tuple[Op, ...]:
        program, faults = self.setting.program, self.setting.faults
        match self.stages[self.at]:
            case Injection(move) as stage:
                number = len(program.injections) - len(self._coming())
                seed = fork(self.seed, f"strike {program.injections.index(move) if self.there else number}")
                briefly = program.heals_at_once(stage.span.injected)
                ops = faults.strike(str(move.fault), self._victims(stage, seed), seed, briefly)
                if spared := self._spared(stage):
                    ops = [*ops[:-1], replace(ops[-1], value={**ops[-1].value, SPARED: sorted(spared)})]
                return tuple(ops)
            case Undo(injected) if injected in self.in_force:
                is_last = self._obstacles() <= {injected} and not (
                    self._is_holding() or self._may_stop_starting_node()
                )
                return (
                    faults.undo(str(self._injection(injected).fault), is_last, self._kept_away(injected)),
                )
            case Return(name) as stage:
                fault = self._injection(self._in_force_of(name)[-1]).fault
                away = set(self.setting.nodes) - self._returning(stage)
                return (faults.undo(str(fault), is_last=False, away=away),)
            case Arm() as arm:
                is_long = any(move.relative != THERE for move in program.at_step)
                return (faults.arm(str(arm.fault), HOLD_MAX_S if is_long else HOLD_S),)
            case Disarm(arm):
                return (faults.undo(str(arm.fault), is_last=True),)
        return ()

    def _injection(self, position: int) -> Inject:
        move = self.setting.program.moves[position]
        assert isinstance(move, Inject)
        return move

    def _in_force_of(self, name: str) -> list[int]:
        return [position for position in self.in_force if self._injection(position).fault.name == name]

    def _spared(self, stage: Injection) -> frozenset[str]:
        """The nodes that the same fault still keeps away. A description may name them as leaders all the
        same, but an injection at a role is meant for their successor, and so not for another shard either."""
        if not stage.move.role:
            return frozenset()
        outer = [each for each in self._in_force_of(stage.move.fault.name) if each < stage.span.injected]
        lasting = [each for each in outer if Undo(each) not in self.stages[: self.at]]
        away = frozenset[str]().union(*[self.in_force[each] for each in lasting])
        if away and stage.move.role == ROLES[0]:
            return away | frozenset(self.setting.nodes).difference(self.setting.shards_of(away))
        return away

    def _returning(self, move: Return) -> frozenset[str]:
        named = [each for each in self._in_force_of(move.name) if self._injection(each).target == move.target]
        return self.struck[named[-1]] if named else frozenset(move.target.split("+"))

    def _coming(self) -> list[Inject]:
        return [stage.move for stage in self.stages[self.at :] if isinstance(stage, Injection)]

    def _kept_away(self, healed: int) -> frozenset[str]:
        """The nodes that other injections have stopped or paused, whose healings are not due yet."""
        away = set[str]()
        for position, nodes in self.in_force.items():
            is_due = Undo(position) in self.stages[: self.at + 1]
            if not is_due and self._has_effect(self._injection(position), Effect.DOWN, Effect.PAUSED):
                away |= nodes
        return frozenset(away - self.in_force[healed])

    def _has_effect(self, move: Inject, *effects: Effect) -> bool:
        own = [fault for fault in self.setting.faults.requested if fault.name == move.fault.name]
        return any(effect in effects for fault in own for effect in fault.effects.values())

    def _may_stop_starting_node(self) -> bool:
        """Whether the fault at the step is still to come, and needs no node that serves."""
        if AT_STEP not in self.stages[self.at :]:
            return False
        return any(move.relative == THERE and self._has_effect(move, Effect.DOWN) for move in self._coming())

    def _is_holding(self) -> bool:
        struck = self.setting.struck_step()
        return struck is not None and struck.is_held

    def _victims(self, stage: Injection, seed: int) -> Sequence[str]:
        """Empty if the fault has its own target, or if there are no such nodes, as after a fault that has no
        victim. A fault that is repeated during a hold meets the same node again."""
        target, referent = stage.move.relative, stage.span.referent
        before = self.struck.get(self.setting.program.moves.index(stage.move))
        if target == THERE or (not target and before == frozenset([self.there])):
            return [self.there]
        if not target or referent is None or not self.struck[referent]:
            return ()
        struck = self.struck[referent]
        nodes = [node for node in self.setting.shards_of(struck) if (node in struck) == (target == SAME)]
        return [choice(fork(seed, "other"), nodes)] if target == OTHER and nodes else nodes


class AfterInjection(Wrapper, frozen=True):
    """Holds back its child until the nemesis has completed an operation."""

    def op(self, ctx: Context) -> Answer:
        return PENDING

    def update(self, ctx: Context, event: Op) -> Generator:
        return self.child if event.process == NEMESIS and event.type != "invoke" else self


def staged(setting: Setting, seed: int, start_ns: int = 0) -> Generator:
    """It must see the events of the clients, too."""
    last: Action = BecomeWhole() if setting.pace is not None and setting.pace.is_drill else Serve()
    stages = (Serve(), *_actions(setting.program, setting.between), last, *setting.between)
    return Staging(setting, stages, seed, since_ns=start_ns)


def is_calm(faults: Generator, now_ns: int) -> bool:
    return isinstance(faults, Staging) and faults.is_calm(now_ns)


def _with_clients(ctx: Context) -> set[str]:
    return {node for thread in ctx.threads if (node := ctx.node_of(thread)) is not None}


def _actions(program: Program, between: Sequence[Action]) -> list[Action]:
    """A fault or a step may keep the nodes of another fault from coming back. So a healing that has failed is
    tried once more when nothing else is in force."""
    spans, actions = spans_of(program.moves), list[Action]()
    for position, move in enumerate(program.moves):
        if isinstance(move, Inject):
            actions += [Injection(move, span) for span in spans if span.injected == position]
        elif isinstance(move, Heal):
            actions += [Undo(span.injected) for span in spans if span.healed == position]
            if not any(span.injected < position < span.healed for span in spans):
                actions += [Undo(span.injected) for span in spans if span.healed < position]
        elif isinstance(move, Link):
            actions += [move, *between]
        else:
            actions.append(move)
    if program.arm is not None:
        actions += [Disarm(program.arm), *[Undo(span.injected) for span in spans]]
    return actions


def _named_nodes(value: Any) -> frozenset[str]:
    """The target of a partition may still hear a majority, but later faults can refer to it."""
    is_cut = isinstance(value, dict) and value.get("grudge")
    return frozenset(value.get("nodes", ()) if is_cut else ())


def struck_nodes(value: Any, nodes: Sequence[str]) -> frozenset[str]:
    """The nodes that the value of an injection names. Of a partition, those that hear no majority."""
    if not isinstance(value, dict):
        return frozenset()
    if isinstance(grudge := value.get("grudge"), dict):
        return frozenset([node for node, unheard in grudge.items() if 2 * len(unheard) >= len(nodes)])
    amounts = [part for part in value.values() if isinstance(part, dict)]
    return frozenset(nodes).intersection(value.get("nodes") or [node for part in amounts for node in part])
