"""One consistent renaming of generated values, and the pairing of rows that it allows."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Final, NamedTuple

from stormcellar.checkers.serial.shortlist import Members, Shortlist, nearest
from stormcellar.checkers.serial.values import Binding, Match, Mismatch
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

OWN_VALUE: Final = "a value of its own"
GUESSES_MAX: Final = 200
SLOTS_MAX: Final = 100
"""Looking for the easiest slot before each choice takes too long among more slots than this."""


@dataclass
class Renaming:
    """Gives each generated value of a serial order one value of the try, and different ones different
    values. So a reference to the wrong new row, or a number that is given out twice, is a mismatch."""

    _names: dict[tuple[str, ...], str] = field(default_factory=dict)
    _users: dict[str, frozenset[Binding]] = field(default_factory=dict)

    def copy(self) -> Renaming:
        return Renaming(dict(self._names), dict(self._users))

    def name_of(self, samples: tuple[str, ...]) -> str | None:
        return self._names.get(samples)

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
    """A row of a serial order, with the numbers of the try's rows that could take its place. The
    slots of a large table share a `shortlist` of these rows, which ranks them by the slot's `samples`."""

    number: int
    candidates: Sequence[int]
    shortlist: Shortlist | None = None
    samples: Sequence[Members] = ()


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
    the rows that leave no choice, because their references then tell equal rows apart. The rows of
    large tables come last, and each slot gets the first one that fits. `match` takes the numbers of a slot
    and of a row."""

    def __init__(self, match: Callable[[int, int], Match]) -> None:
        self._match = match
        self._guesses = 0

    def pair(self, slots: Sequence[Slot], renaming: Renaming) -> Pairing:
        """Raises `TooManyComparisons`."""
        pairing = Pairing(renaming.copy())
        few = [slot for slot in slots if slot.candidates and slot.shortlist is None]
        if len(forced := _without_choice(few)) > SLOTS_MAX:
            self._join_forced(pairing, forced)
        pairing = self._completed(pairing, [slot for slot in few if slot.number not in pairing.pairs])
        unfit = [slot for slot in slots if slot.shortlist and not self._fill(pairing, slot, must_fit=True)]
        for slot in unfit:
            self._fill(pairing, slot, must_fit=False)
        return pairing

    def _join_forced(self, pairing: Pairing, slots: Sequence[Slot]) -> None:
        """The rows that fit come first, so that the others are blamed for a conflict."""
        pairs = [(slot, self._match(slot.number, slot.candidates[0])) for slot in slots]
        for slot, match in sorted(pairs, key=lambda pair: pairing.renaming.cost(pair[1])):
            pairing.join(slot, slot.candidates[0], match)

    def _fill(self, pairing: Pairing, slot: Slot, must_fit: bool) -> bool:
        """Gives a slot of a large table the nearest free row, and returns whether there was one."""
        assert slot.shortlist is not None
        renaming = pairing.renaming
        ranked = slot.shortlist.ranked(slot.samples, renaming.name_of)
        if must_fit:
            ranked = takewhile(lambda row: row[0] == 0, ranked)
        best = nearest(ranked, lambda at: renaming.cost(self._match(slot.number, slot.candidates[at])))
        if best is None or (must_fit and best[0]):
            return False
        slot.shortlist.take(best[1])
        row = slot.candidates[best[1]]
        pairing.join(slot, row, self._match(slot.number, row))
        return True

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


def _without_choice(slots: Sequence[Slot]) -> list[Slot]:
    """The slots with a single row that no other slot wants, such as an old row that is known by its key."""
    claims = Counter(row for slot in slots for row in slot.candidates)
    return [slot for slot in slots if len(slot.candidates) == 1 and claims[slot.candidates[0]] == 1]
