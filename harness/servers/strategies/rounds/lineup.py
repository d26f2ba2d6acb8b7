"""Joins the situations of one start of a cluster into rounds, as the planner chooses them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stormcellar.harness.core.interfaces.moves import Program

CHAIN_MAX: Final = 4
"""A longer chain would save little more, but would try fewer workloads, and take longer to split."""
CHAINED_COST: Final = 1 / 2
"""A situation in a chain takes about this share of the time of a round."""


class Lineup:
    """The `rounds` of one start, each as a list of its situations. `situations` has them in the order in
    which they were added, and so many of those are `of_first_pass`."""

    def __init__(self, rounds_max: int) -> None:
        self.rounds: list[list[Program]] = []
        self.situations: list[Program] = []
        self.of_first_pass = 0
        self._rounds_max = rounds_max
        self._chain: list[Program] = []

    @property
    def programs(self) -> list[Program]:
        """One for each round."""
        return [Program.chain(each) if len(each) > 1 else each[0] for each in self.rounds]

    @property
    def open_chain(self) -> Sequence[Program]:
        """The situations of the chain that has room for another one, if there is such a chain."""
        return self._chain if len(self._chain) < CHAIN_MAX else ()

    @property
    def is_full(self) -> bool:
        return self._places <= 0

    @property
    def is_last(self) -> bool:
        """Whether there is only room for one more situation."""
        return self._places == 1

    @property
    def depths(self) -> list[float]:
        """For each round, the time that it spends beyond the first pass, counted in plain rounds."""
        first_pass, depths = self.situations[: self.of_first_pass], []
        for situations in self.rounds:
            deeper = [each for each in situations if not any(each is owed for owed in first_pass)]
            depths.append(len(deeper) * (CHAINED_COST if len(situations) > 1 else 1))
        return depths

    def add(self, situation: Program, is_chained: bool = False) -> None:
        self.situations.append(situation)
        if is_chained and self.open_chain:
            self._chain.append(situation)
            return
        self.rounds.append([situation])
        if is_chained:
            self._chain = self.rounds[-1]

    @property
    def _places(self) -> int:
        """With chains, a start takes about as long as with its largest number of plain rounds."""
        situations_max = round(self._rounds_max / CHAINED_COST)
        return min(self._rounds_max - len(self.rounds), situations_max - len(self.situations))
