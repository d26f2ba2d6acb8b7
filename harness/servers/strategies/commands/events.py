"""The events that commands meet. They come from the grammar, so a new fault needs no entry here."""

from __future__ import annotations

from collections import defaultdict
from functools import cached_property
from itertools import zip_longest
from typing import Final

from stormcellar.harness.core.generators.seeded import fork, shuffled
from stormcellar.harness.core.interfaces.fault import FaultSpec, Trait
from stormcellar.harness.core.interfaces.moves import SAME, Heal, Inject, Program
from stormcellar.harness.core.interfaces.situation import parse_program
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.servers.strategies.grammar import Grammar

CRASH: Final = parse_program("kill:all")


class Events:
    """The events for clusters of `count` nodes, in an order that the search's seed decides."""

    def __init__(self, space: ServerSpace, count: int) -> None:
        self.grammar = Grammar(space, count)
        self._space, self._count = space, count
        self._seed = fork(space.given["seed"], f"events {count}")

    @cached_property
    def at_rest(self) -> list[Program]:
        """Those that can change resting data, because the nodes read their files again, or else those that
        the user has named. A crash comes first, because it finds the most."""
        space, grammar = self._space, self.grammar
        if space.usual.situation:
            return [space.usual.program]
        if "faults" in space.given:
            return [Program.of([Inject(fault)]) for fault in grammar.faults]
        events = [event for fault in grammar.faults if (event := self._for_resting_data(fault))]
        for own in space.usual.own_faults:
            fewest = min([each for each in space.node_counts if space.for_nodes([own.name], each)], default=0)
            if own.at_rest and self._count == fewest and space.survives(own.name):
                events.append(parse_program(own.name))
        return sorted(shuffled(self._seed, events), key=lambda event: event != CRASH)

    @cached_property
    def singles(self) -> list[Program]:
        """Each fault with each of its targets, for concurrent writers. A short search only gets to a few,
        so the traits take turns, and every fault comes before any gets its second target."""
        by_trait = defaultdict[Trait | None, list[list[Program]]](list)
        for number, (fault, programs) in enumerate(shuffled(self._seed, list(self.grammar.singles.items()))):
            trait = self.grammar.trait(fault.injections[0].fault) if fault.moves else None
            by_trait[trait].append(list(shuffled(fork(self._seed, f"targets {number}"), programs)))
        faults = [targets for row in zip_longest(*by_trait.values()) for targets in row if targets]
        return [program for row in zip_longest(*faults) for program in row if program is not None]

    def _for_resting_data(self, fault: FaultSpec) -> Program | None:
        """All nodes stop, because one that kept running would repair the others. What a task has written
        only shows once its node reads that again."""
        match self.grammar.trait(fault):
            case Trait.STOPS:
                return Program.of([self.grammar.at_all_nodes(fault)])
            case Trait.TASK if "kill" in self._space.menu:
                return Program.of([Inject(fault), Heal(fault.name), Inject(FaultSpec("kill", "one"), SAME)])
            case Trait.TASK | Trait.UPGRADES:
                return Program.of([Inject(fault)])
        return None
