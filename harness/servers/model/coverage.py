"""Which situations the rounds of a search have reached, and what they have shown about each.

A situation counts as *reached* if its faults took effect, each node got reads and changes meanwhile, another
node took over if the leader was struck, all nodes came back, and the checkers could have found a violation.
For that, the data must have been read before the next fault, which might have repaired them.
A chain has one verdict for all its situations. So if it fails or is inconclusive, none of them is reached,
and each is owed a round of its own.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from math import inf
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.dumps.check import CommandCoverage, coverage_of
from stormcellar.checkers.dumps.namespaces import namespaces_of
from stormcellar.checkers.history import INTERIM, NEMESIS, Op
from stormcellar.checkers.linear.draw.text import shortened
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.generators.rush import READS
from stormcellar.harness.core.interfaces.fault import Trait
from stormcellar.harness.core.interfaces.moves import ROLES, Event, Inject, Program, Wait
from stormcellar.harness.core.interfaces.situation import WITH, text_of
from stormcellar.harness.core.plan.plan import Plan, program_of
from stormcellar.harness.core.runner.staging import PATIENCE_NS
from stormcellar.harness.one_run.analysis.evidence import OF_CLOCK, Evidence
from stormcellar.harness.one_run.analysis.failovers import Failover, Milestones, Reactions
from stormcellar.harness.one_run.analysis.reach import stretches_of, struck_entry
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.rounds import PlayedRound
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

IN_VAIN_MAX: Final = 2
"""A situation whose fault has had no effect in this many rounds, and in no other one, gets no more."""
SUMMARY_CHARS_MAX: Final = 400


class Load(NamedTuple):
    """The settings that decide how busy a round is."""

    rate: float
    concurrency: int
    fault_interval_s: float


class ChainedSituation(msgspec.Struct, frozen=True, omit_defaults=True):
    """What one situation of a chain has covered. `moves` is the text of its program, and the other fields are
    as in a `RoundRecord`."""

    moves: str
    seconds: float = 0.0
    is_reached: bool = False
    has_effect: bool = False
    has_stalled: bool | None = None
    steps: dict[str, int] = {}


class RoundRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What one round has covered. `situation` is empty if the faults came at random times. The round
    `is_reached` if all its faults took effect while the clients were there, and if its checkers could have
    shown a violation. `summary` is empty if it is valid. `steps` counts those of its nodes, for which earlier
    releases also had `log_kinds`. `at_step` is the fault of a step if one was armed, and `has_struck` says
    whether a node got there. It `lacks_leader` if the description never named one."""

    situation: str
    seed: int
    workload: str
    level: str
    status: str
    seconds: float
    is_reached: bool = False
    has_effect: bool = False
    is_reread: bool = False
    summary: str = ""
    evidence: Evidence = Evidence()
    log_kinds: tuple[int, ...] = ()
    behaviours: tuple[str, ...] = ()
    steps: dict[str, int] = {}
    at_step: str = ""
    has_struck: bool = False
    lacks_leader: bool = False
    leak: str = ""
    """The verdict on its faults, if traffic has gone around a partition."""
    commands: CommandCoverage | None = None
    moves: str = ""
    """The text of its program, if the search has added a step or other waits to its situation."""
    load: Load | None = None
    has_stalled: bool | None = None
    """Whether it has waited in vain for progress, if its first fault has taken one replica away."""
    number: int = 0
    """The number of the round on its cluster."""
    reactions: Reactions = Reactions()
    chained: tuple[ChainedSituation, ...] = ()
    """If it is a chain, those of its situations that have begun."""

    @property
    def parts(self) -> list[RoundRecord]:
        """A record for each situation of a chain, as if that had been a round. They share its verdict, its
        evidence and its reactions. Any other round is its own only part."""
        parts = []
        for each in self.chained:
            own = msgspec.structs.asdict(each) | {"situation": each.moves, "chained": ()}
            parts.append(replace(self, **own).named(name_of(program_of(each.moves))))
        return parts or [self]

    @property
    def is_aimed(self) -> bool:
        """Whether the search has added the step to the situation."""
        return self.at_step not in self.situation

    @property
    def program(self) -> Program:
        text = self.situation.removesuffix(", held long")  # a name from release 0.5.0
        return program_of(self.moves or (f"{text} {WITH} {self.at_step}" if self.is_aimed else text))

    def named(self, situation: str) -> RoundRecord:
        """The search has no name for a round with a failpoint, because its run has added that."""
        if self.at_step and not situation:
            situation = name_of(self.program)
        return replace(self, situation=situation, moves="" if situation == self.situation else self.situation)


def name_of(program: Program) -> str:
    """That of its situation, which is the same whatever its step and its waits."""
    return text_of(program.situation)


def changes_clock(program: Program) -> bool:
    return any(move.fault.name in OF_CLOCK for move in program.injections)


def record_of(played: PlayedRound) -> RoundRecord:
    plan, trial, summary = played.plan, played.trial, played.summary
    parts = summary.verdict.parts if summary is not None else ()
    has_effect = any(part.checker == "faults" and part.status is Status.VALID for part in parts)
    is_violation = trial.status == Status.INVALID.value
    tallies = {
        f: replace(tally, errors={}) if tally.has_worked else tally
        for f, tally in trial.evidence.operations.items()
    }
    arm = None if played.is_reread else plan.program.arm
    struck = struck_entry(summary.entries) if summary else None
    samples = summary.servers.samples if summary and summary.servers else ()
    has_leaked = summary is not None and any(entry.has_leaked for entry in summary.entries)
    reactions = summary.reactions if summary and summary.reactions and not played.is_reread else Reactions()
    has_gap = played.ends_run or trial.evidence.gap or reactions.unreached
    chained = _chained(played, reactions) if plan.program.is_chain and not played.is_reread else ()
    is_reached = has_effect and (is_violation or not has_gap)
    if chained and not is_violation:
        is_reached = all(each.is_reached for each in chained)
    has_stalled = None
    if summary is not None and not (played.is_reread or chained):
        has_stalled = _has_stalled(plan, plan.program, summary.history)
    commands = None
    if summary is not None and plan.namespaces and not played.is_reread:
        commands = coverage_of(namespaces_of(summary.history, catalog.comparison_of(plan)).values())
    return RoundRecord(
        number=plan.round,
        situation=plan.situation,
        seed=plan.seed,
        workload=plan.workload,
        level=plan.level,
        behaviours=plan.behaviours,
        status=trial.status,
        seconds=round(played.seconds, 2),
        is_reached=is_reached,
        has_effect=has_effect,
        is_reread=played.is_reread,
        summary="" if trial.status == Status.VALID.value else shortened(trial.summary, SUMMARY_CHARS_MAX),
        evidence=replace(trial.evidence, operations=tallies, remarks=(), notes=()),
        steps={} if played.is_reread else dict(played.steps),
        at_step=str(arm.fault) if arm else "",
        has_struck=bool(arm and struck and len(struck.strikes) == len(arm.failpoints)),
        load=Load(plan.rate, plan.concurrency, plan.fault_interval_s),
        has_stalled=has_stalled,
        leak=next((part.summary for part in parts if has_leaked and part.checker == "faults"), ""),
        commands=commands,
        reactions=reactions,
        lacks_leader=not any(sample.leaders for sample in samples),
        chained=chained,
    )


def _chained(played: PlayedRound, reactions: Reactions) -> tuple[ChainedSituation, ...]:
    """A chain that has not even begun counts as a try of its first situation, so that none is tried for
    ever."""
    plan, summary = played.plan, played.summary
    if summary is None or not summary.entries:
        return (ChainedSituation(text_of(plan.program.parts[0])),)
    is_conclusive = not (played.ends_run or played.trial.evidence.gap)
    stretches = stretches_of(plan.program, summary.entries)[: len(plan.program.parts)]
    chained = []
    for position, stretch in enumerate(stretches):
        from_s, until_s = stretch.from_s, stretch.until_s
        lacks_event = reactions.lacks_successor(from_s, until_s) or (until_s == inf and reactions.missing)
        events = [op for op in summary.history if from_s <= op.time / 1e9 < until_s]
        was_read = until_s == inf or any(op.final == INTERIM for op in events)
        situation = ChainedSituation(
            text_of(stretch.program),
            seconds=round(min(until_s, summary.duration_s) - from_s, 2),
            is_reached=is_conclusive and stretch.has_effect and was_read and not lacks_event,
            has_effect=stretch.has_effect,
            has_stalled=_has_stalled(plan, stretch.program, events),
            steps=dict(played.chained_steps[position]) if position < len(played.chained_steps) else {},
        )
        chained.append(situation)
    return tuple(chained)


def _has_stalled(plan: Plan, program: Program, history: Sequence[Op]) -> bool | None:
    match program.moves, [op for op in history if op.process == NEMESIS]:
        case (Inject() as first, Wait(Event.PROGRESS), *_), [_, injected, following, *_] if (
            first.role == ROLES[1]
        ):
            trait = catalog.known_faults(plan.own_faults)[first.fault.name].trait(first.fault.kind)
            if trait in (Trait.STOPS, Trait.FREEZES) and plan.fault_interval_s * 1e9 < PATIENCE_NS:
                between = [
                    op for op in history if injected.time + PATIENCE_NS // 2 < op.time < following.time
                ]
                has_waited = following.time - injected.time >= PATIENCE_NS
                return has_waited and not any(op.type == "ok" and op.f not in READS for op in between)
    return None


@dataclass
class Reach:
    """The number of a situation's rounds, and of those in which it was reached, had an effect, or failed.
    They have taken `seconds` together. The failure of a chain counts for that chain, and not for its
    situations."""

    rounds: int = 0
    reached: int = 0
    effective: int = 0
    failed: int = 0
    seconds: float = 0.0


class Coverage:
    """The situations that a search has reached. `by_situation` has each situation that has had a round
    without a step of the search's choice."""

    def __init__(self, rounds: Iterable[RoundRecord] = ()) -> None:
        self.by_situation: dict[str, Reach] = {}
        self.reads_clock: bool | None = None
        """None until a round has shown that."""
        self.needed: dict[str, frozenset[str]] = {}
        """For each cause, the client's behaviours that were on in all its rounds."""
        self.programs = Counter[Program]()
        """The number of rounds of each of those situations."""
        self.reactions: list[Reactions] = []
        """Those of all rounds that had any."""
        self.to_split: list[Program] = []
        """The situations that have only been played in chains, without being reached."""
        self._stalls = Counter[bool | None]()
        for record in rounds:
            self.add(record)

    def add(self, record: RoundRecord) -> None:
        if record.reactions != Reactions():
            self.reactions.append(record.reactions)
        if record.is_reread or record.is_aimed:
            return
        if record.chained and record.status == Status.INVALID.value:
            reach = self.by_situation.setdefault(record.situation, Reach())
            reach.rounds, reach.failed = reach.rounds + 1, reach.failed + 1
        for part in record.parts:
            self._add_situation(part, is_chained=bool(record.chained))
        if any(record.evidence.faults.get(name) for name in OF_CLOCK):
            self.reads_clock = True
        elif record.evidence.ignores_clock and self.reads_clock is None:
            self.reads_clock = False

    def _add_situation(self, record: RoundRecord, is_chained: bool) -> None:
        reach = self.by_situation.setdefault(record.situation, Reach())
        reach.rounds += 1
        reach.seconds += record.seconds
        reach.reached += record.is_reached
        reach.effective += record.has_effect
        reach.failed += record.status == Status.INVALID.value and not is_chained
        self._stalls[record.has_stalled] += 1
        if not record.situation:
            return
        program = record.program.situation
        self.programs[program] += 1
        if record.is_reached or not is_chained:
            self.to_split = [each for each in self.to_split if each != program]
        elif reach.rounds == 1:
            self.to_split.append(program)

    def add_failure(self, cause: str, behaviours: Iterable[str]) -> None:
        on = frozenset(behaviours)
        self.needed[cause] = self.needed.get(cause, on) & on

    @property
    def milestones(self) -> Milestones:
        return sum([reactions.milestones for reactions in self.reactions], Milestones())

    @property
    def failovers(self) -> list[Failover]:
        return [failover for reactions in self.reactions for failover in reactions.failovers]

    @property
    def lacks_failover(self) -> bool:
        """Whether nobody has ever taken over, although a round has waited generously."""
        return any(reactions.waited_in_vain for reactions in self.reactions) and not self.failovers

    @property
    def needs_all_replicas(self) -> bool:
        """Whether the system has never made progress while a replica was away, although it had its
        chances."""
        return self._stalls[True] >= IN_VAIN_MAX and not self._stalls[False]

    def of(self, situation: str) -> Reach:
        return self.by_situation.get(situation, Reach())

    def in_vain(self, situation: str) -> int:
        """The number of its rounds without an effect."""
        return self.of(situation).rounds - self.of(situation).effective

    def is_retired(self, program: Program, situation: str) -> bool:
        """Whether the rounds have shown that the program of this situation has no effect on the system."""
        return (self.reads_clock is False and changes_clock(program)) or self.is_in_vain(situation)

    def is_in_vain(self, situation: str) -> bool:
        reach = self.of(situation)
        return reach.rounds >= IN_VAIN_MAX and not reach.effective
