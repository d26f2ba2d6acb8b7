"""Proposes smaller versions of a script of commands, and learns from those that still fail.

Each candidate gets a namespace of its own, so one run tests dozens of them. The commands that all failing
candidates have in common are probably needed, so the next ones keep those, and only a few of the others.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import chain, islice
from random import Random
from typing import Final, NamedTuple, get_args

from stormcellar.checkers.dumps.records import Moment, Script, parts_of, verb_of

MOMENTS: Final[tuple[Moment, ...]] = get_args(Moment)
ORIGINALS: Final = 3
"""How often the smallest script so far is among the candidates, which shows whether it needs luck."""
SIMPLIFIED_MAX: Final = 6
"""In a script that is this short, commands are also replaced by shorter ones with the same verb."""
SIMPLER_MAX: Final = 12


class Line(NamedTuple):
    """`position` is that in the original script."""

    position: int
    moment: Moment
    command: str


Candidate = tuple[Line, ...]


def as_script(candidate: Candidate) -> Script:
    return Script(
        *[tuple([line.command for line in candidate if line.moment == moment]) for moment in MOMENTS]
    )


class ScriptShrinker:
    """`pool` has other commands of the same client, by verb. A command is only ever replaced by one of
    those, because with a word left out, it might leave its namespace or rightly change the data later.
    But a block, such as a transaction, may lose whole commands."""

    def __init__(self, script: Script, pool: Mapping[str, Collection[str]] = {}) -> None:
        lines = [(moment, command) for moment in MOMENTS for command in getattr(script, moment)]
        self.best: Candidate = tuple([Line(position, *line) for position, line in enumerate(lines)])
        self.has_repeated = self.is_finished = self._is_second_chance = self._needs_luck = False
        self._pool = pool
        self._needed: set[int] = set()
        self._tried: set[Script] = set()
        self._random = Random(0)

    def candidates(self, most: int) -> list[Candidate]:
        """The next ones to try."""
        smaller = self._by_chance() if self._needs_luck else self._untried(most)
        return list(islice(chain([self.best] * ORIGINALS, smaller), most))

    def learn(self, failing: Sequence[Candidate]) -> None:
        """Takes those of the last candidates that have shown the symptom. If none is smaller, a failure that
        needs luck gets a second chance."""
        before = self.best
        self._needs_luck = failing.count(before) < ORIGINALS
        if failing:
            self.has_repeated = True
            self.best = min([self.best, *failing], key=_size)
            self._needed = set.intersection(*[{line.position for line in each} for each in failing])
        is_stuck = _count(self.best) >= _count(before)
        is_small = not self._needs_luck and len(self.best) <= SIMPLIFIED_MAX
        self.is_finished = is_stuck and (is_small or self._is_second_chance)
        self._is_second_chance = is_stuck
        if is_stuck or self._needs_luck:
            self._tried.clear()

    def _by_chance(self) -> Iterator[Candidate]:
        """A candidate that has passed proves nothing now, so these may repeat."""
        best = self.best
        while len(best) > 1:
            doubtful = [line for line in best if line.position not in self._needed]
            gone = self._random.sample(best, self._random.randint(1, len(best) // 2))
            if doubtful and self._random.random() < 0.5:
                gone = doubtful
            if kept := tuple([line for line in best if line not in gone]):
                yield kept

    def _untried(self, most: int) -> Iterator[Candidate]:
        for candidate in self._smaller(most):
            if candidate and candidate != self.best and as_script(candidate) not in self._tried:
                self._tried.add(as_script(candidate))
                yield candidate

    def _smaller(self, most: int) -> Iterator[Candidate]:
        best = self.best
        yield tuple([line for line in best if line.position in self._needed])
        yield tuple([line._replace(moment="before") for line in best])
        width = 1 + 3 * len(best) // (2 * most)
        for start in reversed(range(0, len(best), width)):
            yield best[:start] + best[start + width :]
        if len(best) <= SIMPLIFIED_MAX:
            yield from [best[:end] for end in range(1, len(best))]
            yield from _with_smaller_block(best)
        simpler = [self._simpler(line) for line in best] if len(best) <= SIMPLIFIED_MAX else []
        for _ in range(4 * most):
            share = self._random.random()
            end = self._random.randint(len(best) // 2, len(best))
            yield tuple(
                [
                    line
                    for at, line in enumerate(best)
                    if line.position in self._needed or (at < end and self._random.random() < share)
                ]
            )
            yield tuple(
                [
                    self._random.choice(lines) if self._random.random() < share else lines[0]
                    for lines in simpler
                ]
            )

    def _simpler(self, line: Line) -> list[Line]:
        """The line itself, followed by the shorter commands that have the fewest other words."""
        words = set(line.command.split())
        shorter = [
            each for each in self._pool.get(verb_of(line.command), ()) if len(each) < len(line.command)
        ]
        shorter.sort(key=lambda command: (len(set(command.split()) - words), len(command), command))
        return [line, *[line._replace(command=command) for command in shorter[:SIMPLER_MAX]]]


def _with_smaller_block(candidate: Candidate) -> Iterator[Candidate]:
    """Deletes one command from a block, which keeps its beginning and its end."""
    for at, line in enumerate(candidate):
        parts = parts_of(line.command)
        for gone in range(1, len(parts) - 1) if len(parts) > 3 else ():
            smaller = line._replace(command="".join(parts[:gone] + parts[gone + 1 :]))
            yield (*candidate[:at], smaller, *candidate[at + 1 :])


def _count(candidate: Candidate) -> tuple[int, int]:
    return len(candidate), sum(len(parts_of(line.command)) for line in candidate)


def _size(candidate: Candidate) -> tuple[int, int, int]:
    later = sum(line.moment != "before" for line in candidate)
    return len(candidate), later, sum(len(line.command) for line in candidate)
