"""Counts the marks of the store that runs reach, and the pairs of marks that they reach on one key."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import combinations
from typing import Final

from stormcellar import marks
from tests.support.mixed.convergent import KINDS
from tests.support.mixed.shared_keys import PREFIX

NOT_IN_NODES: Final = frozenset({"stormcellar.store.client.lock_queue"})
"""The client library runs in the simulator of `harness fuzz`, which reports its marks."""

Pair = tuple[str, str]


@dataclass
class Coverage:
    """`runs` is the number of runs that have reached each mark. Linearizable data are separate from all
    others, so two marks can only meet if they are reached `by_family` on the same kind of key."""

    runs: Counter[str] = field(default_factory=Counter)
    pairs: set[Pair] = field(default_factory=set)
    by_family: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))

    @contextmanager
    def recording(self) -> Iterator[None]:
        """Adds the marks of one run."""
        with marks.collected() as reached, marks.collected_by_key() as by_key:
            yield
        self.runs.update(mark for mark, is_reached in reached.items() if is_reached)
        for key, met in by_key.items():
            self.pairs.update(combinations(sorted(met), 2))
            if key.startswith(PREFIX) or key.partition("/")[0] in KINDS:
                self.by_family["registers" if key.startswith(PREFIX) else "data"] |= met

    def add(self, other: Coverage) -> None:
        self.runs += other.runs
        self.pairs |= other.pairs
        for family, met in other.by_family.items():
            self.by_family[family] |= met

    def unreached(self) -> list[str]:
        with marks.collected() as declared:
            marks.declare(of_store=True, besides=NOT_IN_NODES)
        return sorted(declared.keys() - self.runs.keys())

    def report(self) -> list[str]:
        possible = {pair for met in self.by_family.values() for pair in combinations(sorted(met), 2)}
        apart = sorted(possible - self.pairs)
        unreached = self.unreached()
        rarest = sorted(self.runs, key=lambda mark: (self.runs[mark], mark))[:5]
        return [
            f"{len(apart):,} of {len(possible):,} pairs of marks never met on one key:",
            *[f"  {first}  +  {second}" for first, second in apart],
            "The rarest marks were reached in so many runs:",
            *[f"  {self.runs[mark]:>5}  {mark}" for mark in rarest],
            f"{len(self.runs)} of {len(self.runs) + len(unreached)} marks were reached",
            *[f"  never reached: {mark}" for mark in unreached],
        ]
