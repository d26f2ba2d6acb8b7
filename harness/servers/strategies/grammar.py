"""Generates the programs of a search, from the faults that the system promises to survive.

    sequence := episode+                      with two to four faults in all
    episode  := fault (fault heal)* heal
              | delay fault heal heal         only as a whole sequence

The first fault of a sequence affects one node, and the later ones affect the same node or the others. The
sequences know no fault by its name, but only by the `Trait` that each declares.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.interfaces.fault import FaultSpec, Trait
from stormcellar.harness.core.interfaces.moves import (
    OTHER,
    OTHERS,
    RELATIVE,
    ROLES,
    SAME,
    Heal,
    Inject,
    Move,
    Program,
)
from stormcellar.harness.core.interfaces.step_failures import STEP_FAULTS
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.search.fuzz.space import DISK_DELAYS_MS

LENGTHS: Final = (2, 2, 2, 2, 3, 3, 4)
"""Short sequences are the most likely, because each fault takes seconds."""
OVERLAPS: Final = (True, True, False)
"""Most faults come during the one before, because consecutive rounds put faults after each other anyway."""
DELAYED_ONE_IN: Final = 4
"""Of the sequences. The races of a recovery only show if all nodes are delayed until it is over."""
KILLED_LEADER: Final = Inject(FaultSpec("kill", ROLES[0]))
PARTITION: Final = FaultSpec("partition")
SLOW_DISK: Final = FaultSpec("disk", "slow")


class Grammar:
    """The generator of programs for clusters of `count` nodes or more, or else for a single node. `singles`
    has the programs of each fault by itself, one for each of its targets, by the program without a target."""

    def __init__(self, space: ServerSpace, count: int) -> None:
        self.is_alone = count == 1
        self._space = space
        self._count = count
        self._known = catalog.known_faults(space.usual.own_faults)
        has_roles = ROLES[0] in getattr(space.largest_cluster, "role_names", ())
        self._single_nodes: Sequence[str] = ROLES if has_roles and count > 1 else ("one",)
        self.faults = list(self._menu(count))
        self.delays = [fault for fault in self.faults if self.trait(fault) is Trait.DELAYS]
        """The first suits a round without other faults, and the last a recovery."""
        by_itself = [
            fault for fault in self.faults if fault not in self.delays[1:] or "faults" in space.given
        ]
        self.singles = {
            Program.of([Inject(fault)], self.is_alone): self._by_itself(fault) for fault in by_itself
        }
        if not space.given.get("faults") or space.step_faults:
            self.singles[Program((), self.is_alone)] = [Program((), self.is_alone)]

    def trait(self, fault: FaultSpec) -> Trait:
        return self._known[fault.name].trait(fault.kind)

    def at_all_nodes(self, fault: FaultSpec) -> Inject:
        return Inject(self._known[fault.name].with_target(fault, "all") or fault)

    def sequence(
        self, seed: int, without: Sequence[FaultSpec] = (), length_max: int = max(LENGTHS)
    ) -> Program | None:
        """None if the faults do not allow one with this seed."""
        faults = [
            fault
            for fault in self.faults
            if fault not in without and self.trait(fault) not in (Trait.DAMAGES, Trait.DELAYS)
        ]
        if not faults:
            return None
        roles = [*self._single_nodes, self._single_nodes[-1]]  # most nodes are followers
        outer = self._aimed(self.opening(faults, fork(seed, "first")), choice(fork(seed, "role"), roles))
        if self.delays and self.delays[0] not in without and fork(seed, "is delayed") % DELAYED_ONE_IN == 0:
            return Program.of([Inject(self.delays[-1]), outer], self.is_alone)
        moves: list[Move] = [outer]
        for number in range(1, min(length_max, choice(fork(seed, "length"), LENGTHS))):
            own_seed = fork(seed, f"fault {number}")
            if any(isinstance(move, Inject) and self._comes_once(move.fault) for move in moves):
                faults = [fault for fault in faults if not self._comes_once(fault)]
            if not faults:
                return None
            inner = [fault for fault in faults if self._during(outer, fault)]
            is_during = bool(inner) and choice(fork(own_seed, "during"), OVERLAPS)
            fault = self.pick(inner if is_during else faults, own_seed)
            move = choice(
                fork(own_seed, "target"),
                self._during(outer, fault) if is_during else self._after(outer, fault),
            )
            if is_during:
                moves += [move, Heal(fault.name)]
            else:
                moves += [Heal(outer.fault.name), move]
                outer = move
        return Program.of(moves, self.is_alone)

    def pair(self, trait: Trait, seed: int, without: Sequence[FaultSpec] = ()) -> Program | None:
        """A sequence in which a fault with this trait meets a node that is behind. The fault comes while
        the node is away if it can, and otherwise during its recovery. That node is preferably cut off,
        because it then keeps acting on its old state. None if the faults do not allow one."""
        faults = [fault for fault in self.faults if fault not in without]
        own = [fault for fault in faults if self.trait(fault) is trait]
        behind = [
            fault for fault in faults if self.trait(fault).leaves_behind and not self._comes_once(fault)
        ]
        if not (own and behind) or trait is Trait.DAMAGES:
            return None
        fault, follower = choice(fork(seed, "fault"), own), self._single_nodes[-1]
        overlapping = [each for each in behind if self._during(self._aimed(each, follower), fault)]
        cutting = [each for each in overlapping if self.trait(each) is Trait.CUTS_OFF]
        outer = self._aimed(self.pick(cutting or overlapping or behind, fork(seed, "first")), follower)
        if trait is Trait.DELAYS:
            return Program.of([Inject(self.delays[-1]), outer], self.is_alone)
        if during := self._during(outer, fault):
            return Program.of([outer, choice(fork(seed, "target"), during)], self.is_alone)
        after = choice(fork(seed, "target"), self._after(outer, fault))
        return Program.of([outer, Heal(outer.fault.name), after], self.is_alone)

    def trait_of_pair(self, program: Program) -> Trait | None:
        """The trait for which `pair` could have made this program, if there is one."""
        if len(program.injections) != 2 or any(
            move.fault.name not in self._known for move in program.injections
        ):
            return None
        first, second = [self.trait(move.fault) for move in program.injections]
        if first is Trait.DELAYS:
            return first
        return second if first.leaves_behind else None

    def is_among(self, move: Inject, faults: Sequence[FaultSpec]) -> bool:
        """Whether it injects one of these faults, whatever its target is."""
        target = move.fault.target or move.fault.kind or ""
        return any(move.fault in (fault, self._aimed(fault, target).fault) for fault in faults)

    def may_lose_data(self, program: Program) -> bool:
        return any(self._comes_once(move.fault) for move in program.injections)

    def opening(self, faults: Sequence[FaultSpec], seed: int) -> FaultSpec:
        """Most sequences begin by leaving a node behind, so that the later faults meet nodes that differ."""
        behind = [
            fault for fault in faults if self.trait(fault).leaves_behind and not self._comes_once(fault)
        ]
        return self.pick(choice(fork(seed, "among"), [faults, behind, behind, behind]) or faults, seed)

    def pick(self, faults: Sequence[FaultSpec], seed: int) -> FaultSpec:
        """Each trait has one share, however many faults have it. A loss of data has two, because it is the
        only one that takes back what a node has acknowledged."""
        traits = list(dict.fromkeys(map(self.trait, faults)))
        if Trait.LOSES_DATA in traits:
            traits.append(Trait.LOSES_DATA)
        trait = choice(fork(seed, "trait"), traits)
        return choice(fork(seed, "fault"), [fault for fault in faults if self.trait(fault) is trait])

    def _after(self, outer: Inject, fault: FaultSpec) -> list[Inject]:
        """Cutting off all others would be the same as cutting off the first node, and deleting the data of
        that node would undo what the first fault has done to it."""
        limited = {Trait.LOSES_DATA: [OTHER], Trait.CUTS_OFF: [SAME, OTHER], Trait.TASK: [SAME, OTHER]}
        targets: Sequence[str] = limited.get(self.trait(fault), RELATIVE)
        if not self._strikes_one(outer):
            targets = self._single_nodes
        return [self._aimed(fault, target) for target in targets]

    def _during(self, outer: Inject, fault: FaultSpec) -> list[Inject]:
        """Leaves out what cannot take effect, such as a task at a node that is down, or a rolling restart
        that waits for a majority."""
        first, second, declared = self.trait(outer.fault), self.trait(fault), self._known[fault.name]
        is_whole = first is Trait.DISTURBS
        shares_healing = self._known[outer.fault.name].end in (declared.end, *declared.undone_by)
        if not (is_whole or first.leaves_behind) or (second is Trait.RESTARTS and not is_whole):
            return []
        if shares_healing and not declared.restarts_nodes:
            return []
        may_be_same = not shares_healing and (
            is_whole or (first is Trait.CUTS_OFF and second is not Trait.TASK)
        )
        return [move for move in self._after(outer, fault) if may_be_same or move.relative in (OTHER, OTHERS)]

    def _comes_once(self, fault: FaultSpec) -> bool:
        """No system survives the loss of a second node's data before the first has it again. An own fault
        that controls its node may delete the data, too."""
        controlling = [own.name for own in self._space.usual.own_faults if own.controls_nodes]
        return self.trait(fault) in (Trait.LOSES_DATA, Trait.UPGRADES) or fault.name in controlling

    def _strikes_one(self, move: Inject) -> bool:
        is_one = (move.fault.target or move.fault.kind) in self._single_nodes
        return is_one and move.relative != OTHERS and not self.is_alone

    def _aimed(self, fault: FaultSpec, target: str) -> Inject:
        """A fault to which the user has given a target keeps that."""
        aimed = self._known[fault.name].with_target(fault, "one" if target in RELATIVE else target)
        if aimed is None or self.is_alone:
            return Inject(fault)
        return Inject(aimed, target if target in RELATIVE else "")

    def _by_itself(self, fault: FaultSpec) -> list[Program]:
        """It matters whether the node that is left behind has led, and whether any node keeps running. A
        killed leader is either replaced, or restarted before anybody can take over."""
        trait, moves = self.trait(fault), [Inject(fault)]
        if (
            trait is Trait.DAMAGES
            and self._known[fault.name].text_after_kind
            and fault.kind
            and fault.choice == fault.kind
        ):
            return [Program.of(each, self.is_alone) for each in self._damages(fault)]
        if trait.leaves_behind:
            moves += [self._aimed(fault, target) for target in self._single_nodes]
        if trait is Trait.STOPS:
            moves.append(self._aimed(fault, "all"))
        programs = [Program.of([move], self.is_alone) for move in dict.fromkeys(moves)]
        if KILLED_LEADER in moves and self._space.usual.has_failover and not self.is_alone:
            programs.append(Program.briefly(KILLED_LEADER))
        return [*programs, *map(Program.of, self._incidents(fault))]

    def _incidents(self, fault: FaultSpec) -> Iterator[list[Move]]:
        """The variants of a fault that its random choices would seldom or never bring to the leader."""
        if self.is_alone or ROLES[0] not in self._single_nodes:
            return
        if fault == PARTITION:
            for shape in ("bridge", "one-way") if self._count > 2 else ("one-way",):
                yield [Inject(fault._replace(kind=shape, target=ROLES[0]))]
        leader = self._aimed(fault, ROLES[0])
        is_outage = self.trait(fault) in (Trait.STOPS, Trait.FREEZES) and not self._comes_once(fault)
        has_successor = self._space.usual.has_failover and self._count > 2
        if is_outage and leader.fault != fault and has_successor and self._known[fault.name].restarts_nodes:
            yield [leader, leader]
        if fault == SLOW_DISK and "faults" not in self._space.given:
            for delay_ms in DISK_DELAYS_MS:
                yield [Inject(fault._replace(amount=str(delay_ms), target=ROLES[0]))]

    def _damages(self, fault: FaultSpec) -> Iterator[list[Move]]:
        """One for each kind of file, because nearly all random bits are in the largest."""
        space, follower = self._space, self._single_nodes[-1]
        own = [each.name for each in space.usual.own_faults]
        for pattern, writer in (lookup.checked_files(space.system, own) or {"": ""}).items():
            damage, writing = fault._replace(amount=pattern or None), FaultSpec.parse(str(writer))
            if any(each.name == writing.name for each in self.faults):
                yield [self._aimed(writing, follower), Heal(writing.name), self._aimed(damage, SAME)]
            else:
                yield [self._aimed(damage, follower)]

    def _menu(self, count: int) -> Iterator[FaultSpec]:
        """The user's own faults are only left out for a single node, if that size is the search's choice.
        Failpoints are added by `guide.py`. Damage needs an intact majority."""
        space = self._space
        if "faults" in space.given:
            named = [fault for fault in space.given["faults"] if fault not in STEP_FAULTS]
            if count == 1 and len(set(space.node_counts)) > 1:
                named = space.for_nodes(named, count)
            yield from map(FaultSpec.parse, named)
            return
        for form in map(FaultSpec.parse, space.for_nodes(space.menu, count)):
            for kind in [form.kind] if form.kind else self._known[form.name].kinds:
                fault = form._replace(kind=kind or None)
                is_wanted = fault == form or (
                    space.survives(str(fault)) and str(fault) not in space.definition.skip_faults
                )
                if is_wanted and (count > 2 or self.trait(fault) is not Trait.DAMAGES):
                    yield fault
