"""A situation: one fault, or a fault during or right after another, as in `--situation`.

    kill:primary                                     the leader is killed
    wipe:other during partition:isolate@replica      a node is wiped while another one falls behind
    kill:same after pause:replica                    a node that is behind is killed while it catches up
    power-stall alone                                the cluster has a single node
    contention                                       no fault, and as many requests as the clients can send
    kill:replica with step:hold=rename.snap          meanwhile, the first thread that gets to a step is held
    kill:replica with step:hold=sync.db then again   and during that hold, the situation is played once more
    contention with step:hold=sync.db then compact   or another fault strikes the node of that thread

Each fault is written as in `--faults`. The one that is injected last stands first, and its target may refer
to the nodes of the other one.
"""

from __future__ import annotations

from typing import Final, NamedTuple, Self

from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.step_failures import HOLDS, STEP_FAULTS

CONTENTION: Final = "contention"
ALONE: Final = "alone"
DURING: Final = "during"
AFTER: Final = "after"
WITH: Final = "with"
THEN: Final = "then"
AGAIN: Final = "again"
SAME: Final = "same"
OTHER: Final = "other"
OTHERS: Final = "others"
RELATIVE: Final = (SAME, OTHER, OTHERS)
"""The targets that refer to the earlier fault: its nodes, one of the other nodes, and all of those."""
ALLOWED: Final = (
    f"FAULT, 'FAULT {DURING} FAULT', 'FAULT {AFTER} FAULT' or {CONTENTION}, which may be followed by "
    f"{ALONE}, by '{WITH} step:FAILURE=STEP', and by '{THEN} {AGAIN}' or '{THEN} FAULT'"
)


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
        if self.spec.target is None:
            return str(self.spec._replace(kind=self.relative))
        return str(self.spec._replace(target=self.relative))


class Situation(NamedTuple):
    """The `strikes` are in the order of their injection. If it `overlaps`, the first one is still in force
    during the second. `step` is the fault of a step, which is armed before them and until they are over.
    `meanwhile` is what happens while that holds a thread: a fault, or `AGAIN`."""

    strikes: tuple[Strike, ...] = ()
    overlaps: bool = False
    is_alone: bool = False
    step: str = ""
    meanwhile: str = ""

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
            case [second, link, first] if link in (DURING, AFTER):
                situation = cls((Strike.parse(first), Strike.parse(second)), link == DURING, is_alone)
            case _:
                raise ValueError(f"allowed: {ALLOWED}")
        situation = situation._replace(step=step, meanwhile=meanwhile)
        situation._check()
        situation._check_step()
        return situation

    def _check(self) -> None:
        if not self.strikes:
            return
        first, last = self.strikes[0], self.strikes[-1]
        if first.relative:
            raise ValueError(
                f"{first} refers to an earlier fault, so write {AFTER} or {DURING} and that fault"
            )
        if self.overlaps and first.spec.name == last.spec.name:
            raise ValueError(f"one healing would undo both of them, so write {AFTER} in place of {DURING}")
        if self.is_alone and last.relative in (OTHER, OTHERS):
            raise ValueError(f"a node that is {ALONE} has no {last.relative}")

    def _check_step(self) -> None:
        if not self.step:
            return
        spec = FaultSpec.parse(self.step)
        if spec.name not in STEP_FAULTS or not spec.amount or spec.target is not None:
            raise ValueError(f"after {WITH} comes step:FAILURE=STEP or power-step:FAILURE=STEP")
        if self.meanwhile and spec.kind not in HOLDS:
            raise ValueError(f"{THEN} says what happens during a hold, so it needs {' or '.join(HOLDS)}")
        if self.meanwhile == AGAIN and not self.strikes:
            raise ValueError(f"{CONTENTION} goes on during the hold anyway, so leave out '{THEN} {AGAIN}'")
        if any(FaultSpec.parse(fault).name in STEP_FAULTS for fault in self.faults[:-1]):
            raise ValueError("only one step can be armed at a time, so leave out the other one")

    @property
    def faults(self) -> tuple[str, ...]:
        """The value of `--faults`."""
        others = [fault for fault in (self.meanwhile, self.step) if fault not in ("", AGAIN)]
        return tuple(dict.fromkeys([*[strike.fault for strike in self.strikes], *others]))

    @property
    def at_step(self) -> str:
        """The end of its text, from the fault of the step on."""
        return f"{self.step} {THEN} {self.meanwhile}" if self.meanwhile else self.step

    def __str__(self) -> str:
        link = f" {DURING if self.overlaps else AFTER} "
        text = link.join(map(str, reversed(self.strikes))) or CONTENTION
        text = f"{text} {ALONE}" if self.is_alone else text
        return f"{text} {WITH} {self.at_step}" if self.step else text
