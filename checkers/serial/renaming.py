"""One consistent renaming of generated values, and the pairing of rows that it allows."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from stormcellar.checkers.serial.values import Binding, Match, Mismatch

OWN_VALUE: Final = "a value of its own"
GUESSES_MAX: Final = 200
MANY: Final = 16
"""More new rows of one table than this are paired last, each with the first one that fits."""


@dataclass
class Renaming:
    """Gives each generated value of a serial order one value of the try, and different ones different
    values. So a reference to the wrong new row, or a number that is given out twice, is a mismatch."""

    _names: dict[tuple[str, ...], str] = field(default_factory=dict)
    _users: dict[str, frozenset[Binding]] = field(default_factory=dict)

    def copy(self) -> Renaming:
        return Renaming(dict(self._names), dict(self._users))

    def conflict(self, binding: Binding) -> Mismatch | None:
        if (name := self._names.get(binding.samples, binding.got)) != binding.got:
            return Mismatch(binding.path, binding.got, name)
        if any(_must_differ(binding, other) for other in self._users.get(binding.got, ())):
            return Mismatch(binding.path, binding.got, OWN_VALUE)
        return None

    def cost(self, match: Match) -> int:
        """The number of columns that would differ."""
        conflicts = filter(None, map(self.conflict, match.bindings))
        return len({mismatch.path[:2] for mismatch in (*match.mismatches, *conflicts)})

    def extend(self, bindings: Iterable[Binding]) -> list[Mismatch]:
        """Adds the bindings that fit, and returns a mismatch for each of the others."""
        conflicts = []
        for binding in bindings:
            if (conflict := self.conflict(binding)) is not None:
                conflicts.append(conflict)
            else:
                self._names[binding.samples] = binding.got
                self._users[binding.got] = self._users.get(binding.got, frozenset()) | {binding}
        return conflicts


def _must_differ(one: Binding, other: Binding) -> bool:
    """A number such as `max(id) + 1` is only generated from the second row on, so within one column, an id
    must also differ from the steady values."""
    if any(own == its for own, its in zip(one.samples, other.samples, strict=True)):
        return False
    if one.is_generated and other.is_generated:
        return one.source is not None and one.source == other.source
    return one.path == other.path and bool(one.source or other.source)


class Slot(NamedTuple):
    """A row of a serial order, with the numbers of the try's rows that could take its place."""

    number: int
    candidates: Sequence[int]


@dataclass
class Pairing:
    """`pairs` has the try's row for each slot that has got one, with their mismatches."""

    renaming: Renaming
    pairs: dict[int, tuple[int, list[Mismatch]]] = field(default_factory=dict)
    taken: set[int] = field(default_factory=set)

    def copy(self) -> Pairing:
        return Pairing(self.renaming.copy(), dict(self.pairs), set(self.taken))

    def join(self, slot: Slot, row: int, match: Match) -> None:
        self.pairs[slot.number] = row, [*match.mismatches, *self.renaming.extend(match.bindings)]
        self.taken.add(row)

    @property
    def cost(self) -> int:
        return sum(len(mismatches) for _, mismatches in self.pairs.values())


class Pairer:
    """New rows have no identity, so this searches for the pairing with the fewest mismatches. It begins with
    the rows that leave no choice, because their references then tell equal rows apart. `match` takes the
    numbers of a slot and of a row."""

    def __init__(self, match: Callable[[int, int], Match]) -> None:
        self._match = match
        self._guesses = 0

    def pair(self, slots: Sequence[Slot], renaming: Renaming) -> Pairing:
        pairing = Pairing(renaming.copy())
        pairing = self._completed(pairing, [slot for slot in slots if len(slot.candidates) <= MANY])
        unfit = [slot for slot in slots if len(slot.candidates) > MANY and not self._fill(pairing, slot)]
        for slot in unfit:
            if rows := self._best_rows(pairing, slot)[1]:
                pairing.join(slot, rows[0], self._match(slot.number, rows[0]))
        return pairing

    def _fill(self, pairing: Pairing, slot: Slot) -> bool:
        for row in slot.candidates:
            if row not in pairing.taken and not pairing.renaming.cost(self._match(slot.number, row)):
                pairing.join(slot, row, self._match(slot.number, row))
                return True
        return False

    def _completed(self, pairing: Pairing, slots: Sequence[Slot]) -> Pairing:
        while choice := self._easiest(pairing, slots):
            slot, rows = choice
            slots = [other for other in slots if other is not slot]
            if len(rows) > 1 and self._guesses < GUESSES_MAX:
                return self._best_guess(pairing, slot, rows, slots)
            pairing.join(slot, rows[0], self._match(slot.number, rows[0]))
        return pairing

    def _best_guess(self, pairing: Pairing, slot: Slot, rows: Sequence[int], rest: Sequence[Slot]) -> Pairing:
        results = []
        for row in rows:
            self._guesses += 1
            guess = pairing.copy()
            guess.join(slot, row, self._match(slot.number, row))
            results.append(self._completed(guess, rest))
            if results[-1].cost == pairing.cost or self._guesses >= GUESSES_MAX:
                break
        return min(results, key=lambda result: result.cost)

    def _easiest(self, pairing: Pairing, slots: Sequence[Slot]) -> tuple[Slot, list[int]] | None:
        choices = []
        for slot in slots:
            cost, rows = self._best_rows(pairing, slot)
            if (cost, len(rows)) == (0, 1):
                return slot, rows
            if rows:
                choices.append(((cost, len(rows)), slot, rows))
        return min(choices, key=lambda choice: choice[0])[1:] if choices else None

    def _best_rows(self, pairing: Pairing, slot: Slot) -> tuple[int, list[int]]:
        free = [row for row in slot.candidates if row not in pairing.taken]
        costs = {row: pairing.renaming.cost(self._match(slot.number, row)) for row in free}
        least = min(costs.values(), default=0)
        return least, [row for row in free if costs[row] == least]
