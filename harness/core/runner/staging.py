"""The generator of the faults of a `Situation`, which waits for events and not for the clock.

A fault is only injected once the system serves, and it is held until the clients have met it: the other
nodes have acknowledged some changes without the struck ones, which shows that they have a leader, and after
that each node has been asked again. A system may need longer for this than we can wait, or never do it, so
each wait has a limit.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import Enum, auto
from typing import Any, Final, NamedTuple, Protocol, runtime_checkable

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator, Pending
from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.interfaces.fault import HARMLESS, Effect, RequestedFault
from stormcellar.harness.core.interfaces.situation import OTHER, SAME, Situation

CHANGES: Final = 10
"""The number of acknowledged changes that count as progress."""
PATIENCE_NS: Final = 8_000_000_000
"""For progress while a majority is left, and for the nodes to serve."""
BRIEFLY_NS: Final = 500_000_000
"""For progress without a majority."""
GIVE_WAY_NS: Final = 3_000_000_000
"""A node that starts during another fault may wait for that to end, so the next step is then due anyway."""

Leaders = Callable[[int], Sequence[str] | None]
"""Returns the leaders as they were found after this time. That is None until it is known, and empty if the
description cannot tell."""


@runtime_checkable
class StagesFaults(Protocol):
    @property
    def requested(self) -> tuple[RequestedFault, ...]: ...

    def strike(self, fault: str, nodes: Sequence[str], seed: int) -> Sequence[Op]:
        """The injection of this item of `--faults`, after its preparations. It strikes these `nodes`, or its
        own target if there are none."""

    def undo(self, fault: str, is_last: bool) -> Op:
        """Its healing. Unless it `is_last`, another fault is in force, which may keep it from completing."""


class Kind(Enum):
    SERVE = auto()
    INJECT = auto()
    PROGRESS = auto()
    ASK = auto()
    HEAL = auto()


class Stage(NamedTuple):
    """`strike` is the position of the fault that it injects or heals."""

    kind: Kind
    strike: int = 0


class Setting(NamedTuple):
    """What stays the same during a run. The situation is repeated until `until_ns`, and each fault is held
    for at least `hold_ns`. `timeout_ns` is that of the clients."""

    situation: Situation
    faults: StagesFaults
    nodes: Sequence[str]
    every_node_serves: bool
    is_read_only: Callable[[Op], bool]
    is_served: Callable[[Op], bool]
    until_ns: int
    hold_ns: int
    timeout_ns: int
    leaders: Leaders = lambda since_ns: ()


class Traffic(Struct, frozen=True):
    """What the clients have done since a stage began. `waiting` has the node of each open request, whether
    it is a read, and whether it belongs to this stage."""

    waiting: Mapping[int | str, tuple[str, bool, bool]] = {}
    has_reads: bool = False
    asked: frozenset[tuple[str, bool]] = frozenset()
    served: frozenset[str] = frozenset()
    changes: int = 0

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
            return Traffic(waiting, self.has_reads or is_read, asked, self.served, self.changes)
        waiting = dict(self.waiting)
        node, is_read, is_new = waiting.pop(event.process, ("", True, False))
        if not (is_new and setting.is_served(event)):
            return replace(self, waiting=waiting)
        is_progress = event.type == "ok" and not is_read and (event.via or node) not in away
        changes = self.changes + 1 if is_progress else self.changes
        return replace(self, waiting=waiting, served=self.served | {node}, changes=changes)


class Staging(Struct, frozen=True):
    """It is at `stages[at]` since `since_ns`. `pending` are the remaining operations of that stage, of which
    one is under way if it `is_busy`. `in_force` has the nodes of each fault, by its position, and `first`
    those of the first one. A fault whose healing has failed stays in force."""

    setting: Setting
    stages: tuple[Stage, ...]
    seed: int
    at: int = 0
    since_ns: int = 0
    pending: tuple[Op, ...] = ()
    is_busy: bool = False
    traffic: Traffic = Traffic()
    in_force: Mapping[int, frozenset[str]] = {}
    first: frozenset[str] = frozenset()

    def op(self, ctx: Context) -> Answer:
        if self.is_busy:  # the nemesis is only free now if a start wants to know whether it is in the way
            is_due = NEMESIS in ctx.free and ctx.time >= self.since_ns + GIVE_WAY_NS
            return (Op(time=ctx.time, process=NEMESIS, type="info"), self) if is_due else PENDING
        if self.pending:
            if NEMESIS not in ctx.free:
                return PENDING
            rest = replace(self, pending=self.pending[1:], is_busy=True, since_ns=ctx.time)
            return replace(self.pending[0], time=ctx.time), rest
        if ctx.time < (until_ns := self._until_ns(ctx)):
            return Pending(until_ns)
        following = self._next(ctx.time)
        return None if following is None else Pending(ctx.time, following)

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.process != NEMESIS:
            return replace(self, traffic=self.traffic.after(event, self.setting, self._away))
        if event.type == "invoke" or not self.is_busy:
            return self
        kind, strike = self.stages[self.at]
        in_force, first = dict(self.in_force), self.first
        if kind is Kind.INJECT and not self.pending:
            struck = struck_nodes(event.value, self.setting.nodes)
            in_force[strike] = struck if self._takes_away(event.f) else frozenset()
            first = first if strike else struck
        elif kind is Kind.HEAL and event.error is None:
            in_force.pop(strike, None)
        return replace(self, is_busy=False, in_force=in_force, first=first)

    @property
    def _away(self) -> frozenset[str]:
        return frozenset[str]().union(*self.in_force.values())

    def _takes_away(self, f: str) -> bool:
        effects = [fault.effects[f] for fault in self.setting.faults.requested if f in fault.effects]
        return not {*HARMLESS, Effect.BRIEF}.issuperset(effects)

    def _until_ns(self, ctx: Context) -> int:
        """The end of the present stage, unless an event comes first."""
        setting, traffic = self.setting, self.traffic
        with_clients = {node for thread in ctx.threads if (node := ctx.node_of(thread)) is not None}
        match self.stages[self.at].kind:
            case Kind.SERVE:
                do_serve = traffic.served >= with_clients or not setting.every_node_serves
                wait_ns = 0 if do_serve and traffic.changes >= CHANGES else PATIENCE_NS
            case Kind.PROGRESS if traffic.changes >= CHANGES and self._has_other_leader():
                wait_ns = setting.hold_ns
            case Kind.PROGRESS:
                has_majority = 2 * len(self._away) < len(setting.nodes)
                wait_ns = max(setting.hold_ns, PATIENCE_NS if has_majority else BRIEFLY_NS)
            case Kind.ASK:
                kinds = (False, True) if traffic.has_reads else (False,)
                is_met = traffic.asked >= {(node, is_read) for node in with_clients for is_read in kinds}
                wait_ns = 0 if is_met else setting.timeout_ns + BRIEFLY_NS
            case _:
                wait_ns = 0
        return self.since_ns + wait_ns

    def _has_other_leader(self) -> bool:
        """A leader that is cut off may still acknowledge changes, which its successor then discards."""
        aims = [self.setting.situation.strikes[strike].spec for strike in self.in_force]
        if not (self._away and any("primary" in (spec.kind, spec.target) for spec in aims)):
            return True
        leaders = self.setting.leaders(self.since_ns)
        return leaders is not None and not (leaders and self._away.issuperset(leaders))

    def _next(self, now_ns: int) -> Staging | None:
        at, seed = self.at + 1, self.seed
        if at == len(self.stages):
            if now_ns >= self.setting.until_ns:
                return None
            at, seed = 1, fork(seed, "again")
        following = replace(self, at=at, seed=seed, since_ns=now_ns, traffic=self.traffic.renewed())
        return replace(following, pending=following._operations())

    def _operations(self) -> tuple[Op, ...]:
        kind, position = self.stages[self.at]
        strike, faults = self.setting.situation.strikes[position], self.setting.faults
        if kind is Kind.INJECT:
            seed = fork(self.seed, f"strike {position}")
            return tuple(faults.strike(strike.fault, self._relative(strike.relative, seed), seed))
        if kind is Kind.HEAL and position in self.in_force:
            return (faults.undo(strike.fault, is_last=len(self.in_force) == 1),)
        return ()

    def _relative(self, target: str, seed: int) -> Sequence[str]:
        """Empty if there are no such nodes, as after a fault that has no victim."""
        if not (target and self.first):
            return ()
        nodes = [node for node in self.setting.nodes if (node in self.first) == (target == SAME)]
        return [choice(fork(seed, "other"), nodes)] if target == OTHER and nodes else nodes


def staged(setting: Setting, seed: int) -> Generator:
    """It must see the events of the clients, too. Before the last step, the second of two overlapping faults
    is healed once more, because the first may have kept its nodes from coming back."""
    held = Stage(Kind.PROGRESS), Stage(Kind.ASK)
    inject, heal = ([Stage(kind, strike) for strike in (0, 1)] for kind in (Kind.INJECT, Kind.HEAL))
    stages: tuple[Stage, ...] = (inject[0], *held, heal[0])
    if setting.situation.overlaps:
        stages = (inject[0], held[0], inject[1], *held, heal[1], held[0], heal[0], heal[1])
    elif len(setting.situation.strikes) > 1:
        stages = (inject[0], held[0], heal[0], inject[1], *held, heal[1])
    return Staging(setting, (Stage(Kind.SERVE), *stages, Stage(Kind.SERVE)), seed)


def struck_nodes(value: Any, nodes: Sequence[str]) -> frozenset[str]:
    """The nodes that the value of an injection names. Of a partition, those that hear no majority."""
    if not isinstance(value, dict):
        return frozenset()
    if isinstance(grudge := value.get("grudge"), dict):
        return frozenset([node for node, unheard in grudge.items() if 2 * len(unheard) >= len(nodes)])
    amounts = [part for part in value.values() if isinstance(part, dict)]
    return frozenset(nodes).intersection(value.get("nodes") or [node for part in amounts for node in part])
