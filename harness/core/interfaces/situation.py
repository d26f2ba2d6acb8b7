"""A situation: one fault, or a fault during or right after another, as in `--situation`.

    kill:primary                                     the leader is killed
    wipe:other during partition:isolate@replica      a node is wiped while another one falls behind
    kill:same after pause:replica                    a node that is behind is killed while it catches up
    power-stall alone                                the cluster has a single node
    contention                                       no fault, and as many requests as the clients can send

Each fault is written as in `--faults`. The one that is injected last stands first, and its target may refer
to the nodes of the other one.
"""

from __future__ import annotations

from typing import Final, NamedTuple, Self

from stormcellar.harness.core.interfaces.fault import FaultSpec

CONTENTION: Final = "contention"
ALONE: Final = "alone"
DURING: Final = "during"
AFTER: Final = "after"
SAME: Final = "same"
OTHER: Final = "other"
OTHERS: Final = "others"
RELATIVE: Final = (SAME, OTHER, OTHERS)
"""The targets that refer to the earlier fault: its nodes, one of the other nodes, and all of those."""
ALLOWED: Final = (
    f"FAULT, 'FAULT {DURING} FAULT', 'FAULT {AFTER} FAULT' or {CONTENTION}, and then maybe {ALONE}"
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
    during the second."""

    strikes: tuple[Strike, ...] = ()
    overlaps: bool = False
    is_alone: bool = False

    @classmethod
    def parse(cls, text: str) -> Self:
        """Raises ValueError."""
        words = text.split()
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
        situation._check()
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

    @property
    def faults(self) -> tuple[str, ...]:
        """The value of `--faults`."""
        return tuple(dict.fromkeys(strike.fault for strike in self.strikes))

    def __str__(self) -> str:
        link = f" {DURING if self.overlaps else AFTER} "
        text = link.join(map(str, reversed(self.strikes))) or CONTENTION
        return f"{text} {ALONE}" if self.is_alone else text
