"""The amount of a fault, which a user sets right after the measured word: `loss=0.3` or `one=+5000/100`.

Without it the amount is drawn. Ranges to draw from and a choice of units are left out.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from stormcellar.harness.core.generators.seeded import fork, uniform_int

_WHOLE: Final = re.compile(r"[+-]?[0-9]{1,15}", re.ASCII)
_FRACTION: Final = re.compile(r"[0-9]*\.?[0-9]{1,15}", re.ASCII)
STEPS: Final = 100


class Measure(NamedTuple):
    """One number of an amount: its name with the unit last, and its range, without 0 if `least` is
    negative."""

    name: str
    least: float
    most: float
    whole: bool = True

    def read(self, text: str) -> float | None:
        """None if the text is no number in the range."""
        if not (_WHOLE if self.whole else _FRACTION).fullmatch(text):
            return None
        value = int(text) if self.whole else float(text)
        fits = self.least <= value <= self.most and (value != 0 or self.least == 0)
        return value if fits else None

    def __str__(self) -> str:
        kind = "nonzero " * (self.least < 0) + "whole " * self.whole
        return f"a {kind}{self.name} from {self.least} to {self.most}"


class Amount(NamedTuple):
    """`measures` with "/" between; all but the first `needed` are optional."""

    measures: tuple[Measure, ...]
    needed: int = 1

    @property
    def form(self) -> str:
        names = [measure.name for measure in self.measures]
        optional = "".join(f"[/{name}]" for name in names[self.needed :])
        return "=" + "/".join(names[: self.needed]) + optional

    def draw(self, seed: int) -> str:
        """The needed numbers, as a user gives them. Every order of magnitude is equally likely."""
        texts = []
        for measure in self.measures[: self.needed]:
            drawn = fork(seed, measure.name)
            least = measure.least if measure.least > 0 else 1
            steps = uniform_int(fork(drawn, "size"), STEPS + 1)
            value = least * (measure.most / least) ** (steps / STEPS)
            sign = "-" if measure.least < 0 and uniform_int(fork(drawn, "sign"), 2) else ""
            texts.append(f"{sign}{round(value) if measure.whole else round(value, 3)}")
        return "/".join(texts)

    def __str__(self) -> str:
        return f"{self.form}, with {' and '.join(map(str, self.measures))}"


FRACTION: Final = Amount((Measure("FRACTION", 0.001, 1, whole=False),))


def parse_amount(asked: str, text: str | None, amount: Amount | None) -> tuple[float, ...]:
    """The given numbers of `ASKED=TEXT`, in the order of the measures (no text: none). `amount` is None if
    nothing can be measured. Raises ValueError."""
    if text is None:
        return ()
    if amount is None:
        raise ValueError(f"{asked}={text}: {asked} has no amount")
    parts = text.split("/")
    values = [measure.read(part) for measure, part in zip(amount.measures, parts, strict=False)]
    if None in values or not amount.needed <= len(parts) <= len(amount.measures):
        raise ValueError(f"{asked}={text}: must be {asked}{amount}")
    return tuple([value for value in values if value is not None])


def asked_or(drawn: float, asked: Sequence[float], index: int = 0) -> float:
    """The number that the user gives at `index`, or else `drawn`."""
    return asked[index] if index < len(asked) else drawn
