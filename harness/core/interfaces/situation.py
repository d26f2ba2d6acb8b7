"""The text of `--situation`, which stands for a `Program`. The most common ones have a shorthand:

    kill:primary                                     the leader is killed, until another node has taken over
    kill:primary briefly                             it is restarted at once, as systemd would do
    wipe:other during partition:isolate@replica      a node is wiped while another one falls behind
    kill:same after pause:replica                    a node that is behind is killed while it catches up
    power-stall alone                                the cluster has a single node
    contention                                       no fault, and as many requests as the clients can send
    kill:replica with step:hold=rename.snap          meanwhile, the first thread that gets to a step is held
    kill:replica with step:hold=sync.db then again   and during that hold, the situation is played once more
    contention with step:hold=sync.db then compact   or another fault strikes the node of that thread

Each fault is written as in `--faults`. The one that is injected last stands first, and its target may refer
to the nodes of the other one. Any other program lists its moves in their order:

    disk:full@replica; kill:same; heal kill; heal disk; pause:other

`heal` undoes the latest injection of its fault. With a target, it only brings back those nodes:

    kill:replica; kill:others; heal kill:replica     the stale node returns first

A fault may come again while it is in force, if it goes to other nodes. A role then leaves out those that the
fault still keeps away:

    kill:primary; kill:primary                       the successor dies while the first leader is still down

A chain lists its situations, each of which begins once the nodes serve again:

    kill:primary, then wipe:other during pause:replica, then clock
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import Final, NamedTuple, Self

from stormcellar.harness.core.interfaces.fault import BRIEFLY, FaultSpec
from stormcellar.harness.core.interfaces.moves import (
    AT_STEP,
    OTHER,
    OTHERS,
    RELATIVE,
    THERE,
    Arm,
    ArmedStep,
    Event,
    Heal,
    Inject,
    Move,
    Program,
    Return,
    Wait,
    retargeted,
    spans_of,
)
from stormcellar.harness.core.interfaces.moves import SAME as SAME
from stormcellar.harness.core.interfaces.step_failures import HOLDS, STEP_FAULTS

CONTENTION: Final = "contention"
ALONE: Final = "alone"
DURING: Final = "during"
AFTER: Final = "after"
WITH: Final = "with"
THEN: Final = "then"
AGAIN: Final = "again"
HEAL: Final = "heal"
ARM: Final = "arm"
WAIT: Final = "wait"
LINK: Final = f", {THEN} "
ALLOWED: Final = (
    f"FAULT, 'FAULT {BRIEFLY}', 'FAULT {DURING} FAULT', 'FAULT {AFTER} FAULT' or {CONTENTION}, "
    f"which may be followed by {ALONE}, by '{WITH} step:FAILURE=STEP', "
    f"and by '{THEN} {AGAIN}' or '{THEN} FAULT'; "
    f"or moves with semicolons between them: FAULT, '{HEAL} NAME[:TARGET]', "
    f"'{ARM} step:FAILURE=STEP', '{WAIT} EVENT'; "
    f"or several situations with '{LINK.rstrip()}' between them"
)
ONE_HEALING: Final = f"one healing would undo both of them, so write {AFTER} in place of {DURING}"


class Strike(NamedTuple):
    """One fault of a situation. `fault` is its item of `--faults`, whose target is only a placeholder if it
    has a `relative` one."""

    fault: str
    relative: str = ""

    @classmethod
    def parse(cls, text: str) -> Self:
        spec = FaultSpec.parse(text)
        if spec.target in RELATIVE:
            return cls(str(spec._replace(target="one")), spec.target)
        if spec.kind in RELATIVE:
            return cls(str(spec._replace(kind="one")), spec.kind)
        return cls(text)

    @property
    def spec(self) -> FaultSpec:
        return FaultSpec.parse(self.fault)

    def __str__(self) -> str:
        if not self.relative:
            return self.fault
        return str(retargeted(self.spec, self.relative))


class Situation(NamedTuple):
    """The shorthand. The `strikes` are in the order of their injection. If it `overlaps`, the first one is
    still in force during the second. `step` is the fault of a step, which is armed before them and until they
    are over. `meanwhile` is what happens while that holds a thread: a fault, or `AGAIN`. If it `is_brief`,
    its only fault is healed at once."""

    strikes: tuple[Strike, ...] = ()
    overlaps: bool = False
    is_alone: bool = False
    step: str = ""
    meanwhile: str = ""
    is_brief: bool = False

    @classmethod
    def parse(cls, text: str) -> Self:
        """Raises ValueError."""
        words, step, meanwhile = text.split(), "", ""
        if words[-4:-3] == [WITH] and words[-2] == THEN:
            *words, _, meanwhile = words
        if words[-2:-1] == [WITH]:
            *words, _, step = words
        is_alone = len(words) > 1 and words[-1] == ALONE
        match words[:-1] if is_alone else words:
            case [word] if word == CONTENTION:
                situation = cls((), False, is_alone)
            case [fault]:
                situation = cls((Strike.parse(fault),), False, is_alone)
            case [fault, word] if word == BRIEFLY and fault != CONTENTION:
                situation = cls((Strike.parse(fault),), False, is_alone, is_brief=True)
            case [second, link, first] if link in (DURING, AFTER):
                situation = cls((Strike.parse(first), Strike.parse(second)), link == DURING, is_alone)
            case _:
                raise ValueError(f"allowed: {ALLOWED}")
        situation = situation._replace(step=step, meanwhile=meanwhile)
        if meanwhile and not _arm(step).holds:
            raise ValueError(f"{THEN} says what happens during a hold, so it needs {' or '.join(HOLDS)}")
        if meanwhile == AGAIN and not situation.strikes:
            raise ValueError(f"{CONTENTION} goes on during the hold anyway, so leave out '{THEN} {AGAIN}'")
        _check(situation.program)
        return situation

    @property
    def program(self) -> Program:
        """Raises ValueError."""
        injections = [Inject(strike.spec, strike.relative) for strike in self.strikes]
        moves = list[Move](Program.briefly(injections[0]).moves if self.is_brief else injections)
        if len(injections) > 1 and not self.overlaps:
            moves.insert(1, Heal(self.strikes[0].spec.name))
        program = Program.of(moves, self.is_alone)
        if not self.step:
            return program
        if self.meanwhile == AGAIN:
            return program.armed(_arm(self.step), moves)
        then = [Inject(FaultSpec.parse(self.meanwhile), THERE)] if self.meanwhile else []
        return program.armed(_arm(self.step), then)

    @property
    def faults(self) -> tuple[str, ...]:
        """The value of `--faults`."""
        return self.program.faults

    @property
    def at_step(self) -> str:
        """The end of its text, from the fault of the step on."""
        return f"{self.step} {THEN} {self.meanwhile}" if self.meanwhile else self.step

    def __str__(self) -> str:
        link = f" {DURING if self.overlaps else AFTER} "
        text = link.join(map(str, reversed(self.strikes))) or CONTENTION
        text = f"{text} {BRIEFLY}" if self.is_brief else text
        text = f"{text} {ALONE}" if self.is_alone else text
        return f"{text} {WITH} {self.at_step}" if self.step else text


@lru_cache(maxsize=4096)
def parse_program(text: str) -> Program:
    """Raises ValueError."""
    if LINK in text:
        return _chain([parse_program(part) for part in text.split(LINK)])
    if ";" not in text and not text.startswith(tuple([f"{ARM} {name}" for name in STEP_FAULTS])):
        return Situation.parse(text).program
    listed = text.removesuffix(f" {ALONE}")
    program = Program.of([_move(part) for part in listed.split(";") if part.strip()], listed != text)
    if not program.faults:
        raise ValueError(f"it has no fault; name one, or write {CONTENTION}")
    _check(program)
    return program


@lru_cache(maxsize=4096)
def text_of(program: Program) -> str:
    """The shortest text from which `parse_program` gets this program again."""
    if program.is_chain:
        return LINK.join(map(text_of, program.parts))
    if shorthand := _shorthand(program):
        return str(shorthand)
    moves = list(program.outline)
    while Program.of(moves[:-1], program.is_alone) == program:
        moves.pop()
    text = "; ".join(map(_text, moves))
    return f"{text} {ALONE}" if program.is_alone else text


def _chain(situations: Sequence[Program]) -> Program:
    for situation in situations:
        if situation.arm or not situation.injections:
            raise ValueError(f"{text_of(situation)!r} needs a round of its own, so take it out of the chain")
        if situation.is_alone != situations[0].is_alone:
            raise ValueError(f"a chain has one cluster, so write {ALONE} after each situation, or after none")
    return Program.chain(situations)


def _shorthand(program: Program) -> Situation | None:
    strikes = tuple([Strike(str(move.fault), move.relative) for move in program.unarmed.injections])
    step, meanwhile = str(program.arm.fault) if program.arm else "", ""
    if program.arm and program.arm.holds and (later := program.at_step):
        meanwhile = str(later[0].fault) if later[0].relative == THERE else AGAIN
    guesses = [
        Situation(strikes[:2], overlaps, program.is_alone, step, meanwhile, program.unarmed.is_brief)
        for overlaps in (False, True)
    ]
    return next((guess for guess in guesses if guess.program == program), None)


def _text(move: Move) -> str:
    match move:
        case Inject(fault, relative):
            return f"{fault} {THERE}" if relative == THERE else str(Strike(str(fault), relative))
        case Heal(name):
            return f"{HEAL} {name}"
        case Return(name, target):
            return f"{HEAL} {name}:{target}"
        case Wait(event):
            return f"{WAIT} {event}"
    assert isinstance(move, Arm)
    return f"{ARM} {move.fault}"


def _move(text: str) -> Move:
    match text.split():
        case [fault]:
            strike = Strike.parse(fault)
            return Inject(strike.spec, strike.relative)
        case [fault, place] if place == THERE:
            return Inject(FaultSpec.parse(fault), THERE)
        case [verb, fault] if verb == HEAL:
            name, colon, target = fault.partition(":")
            return Return(name, target) if colon else Heal(name)
        case [verb, fault] if verb == ARM:
            return _arm(fault, ARM)
        case [verb, event] if verb == WAIT:
            if event not in list(Event):
                raise ValueError(f"after {WAIT} comes one of {', '.join(Event)}")
            return Wait(Event(event))
    raise ValueError(f"{text.strip()!r} is no move; allowed: {ALLOWED}")


def _arm(text: str, verb: str = WITH) -> Arm:
    spec = FaultSpec.parse(text)
    strikes = [ArmedStep(*part.partition("=")[::2]) for part in (spec.choice or "").split("@")]
    if spec.name not in STEP_FAULTS or not all(strike.step for strike in strikes):
        raise ValueError(f"after {verb} comes step:FAILURE=STEP or power-step:FAILURE=STEP")
    return Arm(spec.name, tuple(reversed(strikes)))


def _check(program: Program) -> None:
    _check_step(program)
    spans = spans_of(program.moves)
    by_position = {span.injected: move for span, move in zip(spans, program.injections, strict=True)}
    for span, move in zip(spans, program.injections, strict=True):
        is_apart = move.relative in (OTHER, OTHERS)
        if "," in str(move.fault):
            raise ValueError(f"a comma gives the faults no order, so write {DURING}, {AFTER} or a semicolon")
        if move.relative in RELATIVE and span.referent is None:
            raise ValueError(
                f"{_text(move)} refers to an earlier fault, so write {AFTER} or {DURING} and that fault"
            )
        if is_apart and program.is_alone:
            raise ValueError(f"a node that is {ALONE} has no {move.relative}")
        if is_apart and span.referent is not None:
            earlier = by_position[span.referent].fault
            if (earlier.target or earlier.kind) == "all":
                raise ValueError(
                    f"{earlier} leaves no node for {_text(move)}, so give one of them another target"
                )
        for outer in spans:
            is_twice = (
                outer.injected < span.injected < outer.healed
                and by_position[outer.injected].fault.name == move.fault.name
            )
            has_other_nodes = (is_apart and span.referent == outer.injected) or (
                move.role and by_position[outer.injected].target != "all" and not program.is_alone
            )
            if is_twice and not has_other_nodes:
                raise ValueError(ONE_HEALING)


def _check_step(program: Program) -> None:
    of_steps = [move for move in program.moves if isinstance(move, Arm) or move == AT_STEP]
    if (
        program.arm
        and sum(isinstance(move, Arm | Inject) and move.fault.name in STEP_FAULTS for move in program.moves)
        > 1
    ):
        raise ValueError("only one step can be armed at a time, so leave out the other one")
    if of_steps not in ([], [program.arm, AT_STEP]):
        raise ValueError(f"'{_text(AT_STEP)}' comes once, after '{ARM} step:FAILURE=STEP'")
    if any(move.relative == THERE for move in program.unarmed.injections):
        raise ValueError(f"{THERE} is the node at the armed step, so it comes after '{_text(AT_STEP)}'")
