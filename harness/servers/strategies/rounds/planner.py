"""Chooses the rounds for each start of the cluster.

The first rounds isolate, kill and pause the leader. Each other fault gets a round by itself before anything
gets a second one. Then the faults' other targets take turns with the sequences of `grammar.py`. The seed
decides the order. While a cluster runs, `guide.py` adds rounds with a failpoint.

A start takes seconds, and a long run has only one verdict, which is hard to shrink. So one start serves many
short rounds. Faults at random times seldom form a sequence such as a wipe while another node is behind, and
nobody could say afterwards which sequences there were. So each round plays a program of moves, which can be
counted, printed and shrunk.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.harness.core.generators.seeded import choice, fork, uniform_int
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.moves import ROLES, Event, Inject, Program, Wait
from stormcellar.harness.core.interfaces.situation import text_of
from stormcellar.harness.core.plan.plan import Plan, PlanError, without_secrets
from stormcellar.harness.one_run.assembly.survival import is_survived
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.fuzz.draw import drawn
from stormcellar.harness.search.fuzz.server_space import ClusterChoice, ServerSpace
from stormcellar.harness.servers.model.coverage import Coverage, changes_clock, name_of
from stormcellar.harness.servers.model.steps import Setup, StepCoverage
from stormcellar.harness.servers.strategies.fault_conflicts import FaultConflicts, faults_of
from stormcellar.harness.servers.strategies.grammar import Grammar
from stormcellar.harness.servers.strategies.rounds.guide import FailpointGuide
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

ROUNDS_MAX: Final = 10
"""For one start, besides failpoints and its restart. A failure that needs all of them must still be worth
repeating."""
STRIKES_MIN: Final = 1 / 3
"""For each planned round. There is up to one if the planned rounds only repeat known situations."""
NEW_SINGLE_ONE_IN: Final = 3
OLD_SINGLE_ONE_IN: Final = 6
"""Once each fault has had a round, these have one fault with a new target, or with one that was tried."""
ALIKE_ONE_IN: Final = 3
USUAL_TIMEOUTS_ONE_IN: Final = 10
AT_LEADER: Final = (f"partition:isolate@{ROLES[0]}", f"kill:{ROLES[0]}", f"pause:{ROLES[0]}")
VENDORS_EVERY: Final = 8
VENDORS_FIRST: Final = 2
"""From this case on, some have the vendor's timeouts. Their failover is slow, so that is their only round."""
SUSPECTED_ONE_IN: Final = 5
DRAWS_MAX: Final = 20


class _UnderWay(NamedTuple):
    programs: Sequence[Program]
    striker: FailpointGuide | None


class RoundPlanner:
    """The source of the rounds for each start of a cluster. `earlier` has the number of rounds that each
    situation has had in earlier searches. `impossible` has the reason for each situation that has turned out
    not to fit the system. `grammars` are by whether they are for a single node, and the one for the whole
    cluster is first."""

    def __init__(
        self,
        space: ServerSpace,
        coverage: Coverage,
        earlier: Mapping[str, int] = {},
        steps: StepCoverage | None = None,
    ) -> None:
        self.impossible: dict[str, str] = {}
        self.grammars: dict[bool, Grammar] = {}
        if not (space.has_random_faults or space.usual.situation):
            smallest = {count == 1: count for count in sorted(space.node_counts, reverse=True)}
            self.grammars = {is_alone: Grammar(space, count) for is_alone, count in smallest.items()}
        self._space = space
        self._coverage = coverage
        self._earlier = earlier
        self._steps = steps or StepCoverage()
        self._conflicts = FaultConflicts(space.usual)
        self._survives_all = cache(space.survives_all)
        self._under_way: dict[int, _UnderWay] = {}
        """By the seed of each run."""
        self._cluster_cases = 0

    @property
    def singles(self) -> dict[str, list[Program]]:
        """The programs of each fault by itself, or else the situation that the user has named."""
        if (usual := self._space.usual).situation:
            return {usual.situation: [usual.program]}
        return {
            text_of(fault): programs
            for grammar in self.grammars.values()
            for fault, programs in grammar.singles.items()
        }

    def name(self, program: Program) -> str:
        return self._space.usual.situation or name_of(program)

    def plan(self, seed: int, is_alone: bool | None = None, most: int = ROUNDS_MAX) -> ServerCase | None:
        """For the largest kind of cluster, unless `is_alone` chooses one. It is None if no situation is left.
        Raises `PlanError`."""
        space = self._space
        if space.has_random_faults:
            return ServerCase((drawn(space.given, seed, definition=space.definition)[0],))
        grammar = next((each for each in self.grammars.values() if is_alone in (None, each.is_alone)), None)
        if grammar is not None and (case := self._with_vendors_timeouts(grammar, seed)):
            return case
        while programs := self._choose(grammar, seed, 1 if "time_limit_s" in space.given else most):
            if rounds := self._rounds(programs, seed):
                return rounds
        names = [self.name(program) for programs in self.singles.values() for program in programs]
        if names and all(name in self.impossible for name in names):
            raise PlanError(self.impossible[names[0]])
        return None

    def striker(self, seed: int) -> FailpointGuide | None:
        return self._under_way[seed].striker if seed in self._under_way else None

    def finish(self, seed: int) -> dict[int, str]:
        """Called when a run has ended. Returns the name of the situation in each of its planned rounds."""
        programs, _ = self._under_way.pop(seed, ((), None))
        return dict(enumerate(map(self.name, programs)))

    def has_untried_fault(self, is_alone: bool) -> bool:
        """Whether a fault still waits for its first round on this kind of cluster."""
        singles = self.grammars[is_alone].singles.values() if is_alone in self.grammars else ()
        untried = [programs for programs in singles if self._coverage.programs.keys().isdisjoint(programs)]
        return not all(self._is_ruled_out(program) for programs in untried for program in programs)

    def is_retired(self, program: Program) -> bool:
        """Whether the search has shown that it has no effect on this system."""
        return self._coverage.is_retired(program, self.name(program))

    # The programs of one start ---------------------------------------------------------------------

    def _at_leader(self, grammar: Grammar) -> list[Program]:
        by_text = {text_of(program): program for programs in grammar.singles.values() for program in programs}
        return [by_text[text] for text in AT_LEADER if text in by_text]

    def _with_vendors_timeouts(self, grammar: Grammar, seed: int) -> ServerCase | None:
        """None unless it is the turn of such a case, and the other cases have shorter timeouts."""
        space = self._space
        programs = [each for each in self._at_leader(grammar) if not self._is_ruled_out(each)]
        if not (programs and space.usual.has_failover and (space.short_timeouts or space.vendor_timeouts)):
            return None
        turn, position = divmod(self._cluster_cases, VENDORS_EVERY)
        self._cluster_cases += 1
        if position != VENDORS_FIRST:
            return None
        return self._rounds([programs[turn % len(programs)]], seed, is_vendors=True)

    def _choose(self, grammar: Grammar | None, seed: int, most: int) -> list[Program]:
        chosen: list[Program] = []
        while len(chosen) < most and (not chosen or self._survives(chosen)):
            is_last = len(chosen) + 1 == most
            program = self._next(grammar, chosen, is_last, fork(seed, f"program {len(chosen)}"))
            if program is None:
                break
            chosen.append(program)
        return chosen

    def _next(
        self, grammar: Grammar | None, chosen: Sequence[Program], is_last: bool, seed: int
    ) -> Program | None:
        """Until a round has shown whether the server reads the clock, only one at a time tries that."""
        planned = [*chosen, *[program for run in self._under_way.values() for program in run.programs]]
        waits_for_clock = self._coverage.reads_clock is None and any(map(changes_clock, planned))

        def fits(program: Program) -> bool:
            if self._is_ruled_out(program) or (waits_for_clock and changes_clock(program)):
                return False
            is_own_risk = "faults" in self._space.given and not self._survives([program])
            return (is_own_risk or self._survives([*chosen, program])) and self._conflicts.allows(
                [*chosen, program]
            )

        if grammar is None:
            return next(filter(fits, [self._space.usual.program]), None)
        tried = self._coverage.programs + Counter(planned)
        if untried := [each for each in self._at_leader(grammar) if not tried[each] and fits(each)]:
            return untried[0]
        single, is_owed = self._single(grammar, fits, tried, seed)
        if single is not None:
            one_in = OLD_SINGLE_ONE_IN if tried[single] else NEW_SINGLE_ONE_IN
            if is_owed or uniform_int(fork(seed, "single"), one_in) == 0:
                return single
        if is_last and (wearing := self._sequence(grammar, fits, tried, seed, wears=True)):
            return wearing
        return self._sequence(grammar, fits, tried, seed, wears=False) or single

    def _single(
        self, grammar: Grammar, fits: Callable[[Program], bool], tried: Counter[Program], seed: int
    ) -> tuple[Program | None, bool]:
        """The least tried one, and whether its fault is still owed a round in which it takes effect.
        Contention and delays have no targets, but are tried with each part of the client's interface."""
        turns = []
        for fault, programs in grammar.singles.items():
            shares = 1 if fault.moves and not self._space.delays(fault) else self._space.interfaces
            was_tried = any(tried[each] > self._coverage.in_vain(self.name(each)) for each in programs)
            for program in programs:
                earlier = self._earlier.get(self.name(program), 0)
                order = fork(seed, text_of(fault)), fork(seed, text_of(program))
                turns.append(((was_tried, tried[program] // shares, earlier // shares, order), program))
        for (was_tried, *_), program in sorted(turns, key=lambda each: each[0]):
            if fits(program):
                return program, not was_tried
        return None, False

    def _sequence(
        self,
        grammar: Grammar,
        fits: Callable[[Program], bool],
        tried: Counter[Program],
        seed: int,
        wears: bool,
    ) -> Program | None:
        """At first, each is a new pair. As the search goes deeper, sequences get longer and may come again,
        because most bugs also need a certain workload or timing. One that `wears` the cluster would end its
        run, so the last place is kept for those."""
        without = []
        for fault, programs in grammar.singles.items():
            if all(map(self._is_ruled_out, programs)) or (not wears and self._conflicts.wears(fault)):
                without += [move.fault for move in fault.injections]
        rounds = sum(times for each, times in tried.items() if each.is_alone == grammar.is_alone)
        depth = (rounds + sum(self._earlier.values())) // (3 * len(grammar.singles) or 1)
        draws = (
            grammar.sequence(fork(seed, f"sequence {number}"), without, 2 + depth)
            for number in range(DRAWS_MAX)
        )
        candidates = (each for each in draws if each and self._conflicts.wears(each) == wears)
        known = None
        for program in filter(fits, candidates):
            if tried[program] + self._earlier.get(self.name(program), 0) <= 2 * depth:
                return program
            known = known or program
        return known

    def _restart(self, programs: Sequence[Program]) -> list[Program]:
        """The last round of a cluster. There is none if the user names the faults or the length of a run, or
        if the system does not promise to survive it."""
        space, is_alone = self._space, programs[0].is_alone
        if {"faults", "time_limit_s"} & space.given.keys() or "kill" not in space.menu:
            return []
        restart = Program.of([Inject(FaultSpec("kill", None if is_alone else "all"))], is_alone)
        is_possible = self.name(restart) not in self.impossible and not self._conflicts.damages(programs[-1])
        return [restart] if is_possible and self._survives([*programs, restart]) else []

    def _is_ruled_out(self, program: Program) -> bool:
        return self.name(program) in self.impossible or self.is_retired(program)

    def _survives(self, programs: Sequence[Program]) -> bool:
        return self._survives_all(tuple(sorted(faults_of(programs))))

    # Their plans -----------------------------------------------------------------------------------

    def _rounds(self, chosen: Sequence[Program], seed: int, is_vendors: bool = False) -> ServerCase | None:
        """None if a situation has turned out to be impossible."""
        space, programs = self._space, [*chosen, *self._restart(chosen)]
        if is_vendors:
            nodes = space.nodes(min(count for count in space.node_counts if count > 1))
            cluster = space.of_cluster(nodes, faults_of(programs), seed, True, changes="few", is_vendors=True)
        else:
            cluster = self._cluster(programs, seed)
        plans, can_share = self._plans(programs, cluster, seed)
        if not plans:
            return None
        has_steps = bool(space.step_faults) and not is_vendors
        striker = self._striker(chosen, plans[0], cluster, seed) if has_steps else None
        if striker is not None and (not can_share or "time_limit_s" in space.given):
            if armed := striker.in_place_of(plans[0], space.definition):
                plans, programs = [armed], []
            striker = None
        self._under_way[seed] = _UnderWay(programs[: len(plans)], striker)
        rereads = (
            len(plans) > 1 and self._survives(programs) and not self._conflicts.damages(plans[-1].program)
        )
        return ServerCase(tuple(plans), rereads, watches_steps=has_steps)

    def _striker(
        self, chosen: Sequence[Program], first: Plan, cluster: ClusterChoice, seed: int
    ) -> FailpointGuide:
        """A resumed search may have kept rounds with faults that its description has lost since."""
        space, setup = self._space, Setup(len(first.nodes), without_secrets(first).set)
        names = {move.fault.name for programs in self.singles.values() for move in programs[0].injections}
        new = {program for program in chosen if not self._coverage.programs[program]}
        return FailpointGuide(
            self._steps.on(setup, names),
            setup,
            {**space.given, **cluster.options},
            space.step_faults,
            space.for_nodes(space.tasks, setup.nodes),
            earns=dict.fromkeys(range(len(chosen)), max(STRIKES_MIN, 1 - len(new) / len(chosen))),
            credit=uniform_int(fork(seed, "credit"), 100) / 100,
        )

    def _cluster(self, programs: Sequence[Program], seed: int) -> ClusterChoice:
        """Some are like a cluster that has shown the step of the next failpoint."""
        space, faults, is_alone = self._space, faults_of(programs), programs[0].is_alone

        @cache
        def fits(setup: Setup) -> bool:
            system = space.system_like(setup.settings)
            return (setup.nodes == 1) == is_alone and all(is_survived(system, fault) for fault in faults)

        if uniform_int(fork(seed, "like"), ALIKE_ONE_IN) == 0 and (
            found := self._steps.next(lambda kept: fits(kept.setup), seed)
        ):
            count, settings = found[1].setup
            return space.of_cluster(
                space.nodes(count), faults, seed, not space.has_short_timeouts(settings), settings
            )
        counts = [count for count in space.node_counts if (count == 1) == is_alone] or space.node_counts
        count = choice(fork(seed, "nodes"), counts)
        is_long = uniform_int(fork(seed, "timeouts"), USUAL_TIMEOUTS_ONE_IN) == 0
        if self._coverage.programs.total() < len(self.singles):  # the first results come soonest from these
            count, is_long = min(counts), False
        return space.of_cluster(space.nodes(count), faults, seed, is_long)

    def _plans(
        self, programs: Sequence[Program], cluster: ClusterChoice, seed: int
    ) -> tuple[list[Plan], bool]:
        """It ends early if a workload cannot have fresh keys, and is empty if a situation is impossible. Also
        returns whether the first round can share its cluster."""
        space, faults = self._space, faults_of(programs)
        plans: list[Plan] = []
        for number, program in enumerate(programs):
            situation = space.usual.situation or text_of(self._paced(program))
            given = {**space.given, **cluster.options, "situation": situation, "faults": program.faults}
            try:
                plan, can_share = self._round(given, faults, _seeds(seed, number))
            except PlanError as error:
                self.impossible[self.name(program)] = str(error)
                return [], False
            if plans and not can_share:
                break
            behaviours = self._behaviours(plan, fork(seed, f"behaviours {number}"))
            plans.append(replace(plan, set=cluster.settings, round=number, behaviours=behaviours))
            if not can_share:
                return plans, False
        return plans, True

    def _paced(self, program: Program) -> Program:
        """Does not wait for progress in a system that has shown to make none without one of its replicas."""
        roles = {move.role for move in program.injections if move.role}
        if self._coverage.needs_all_replicas and roles == {ROLES[1]}:
            return program.replacing(Wait(Event.PROGRESS), Wait(Event.MOMENT))
        return program

    def _behaviours(self, plan: Plan, seed: int) -> tuple[str, ...]:
        """The combination that a known cause seems to need becomes rare, because each failure ends its run.
        It only loses one behaviour, because the others may be innocent, and have bugs of their own."""
        if "behaviours" in self._space.fixed or uniform_int(seed, SUSPECTED_ONE_IN) == 0:
            return plan.behaviours
        kept = set(plan.behaviours)
        for cause, needed in self._coverage.needed.items():
            if needed and needed <= kept:
                kept.remove(choice(fork(seed, cause), sorted(needed)))
        return tuple([name for name in plan.behaviours if name in kept])

    def _round(
        self, given: Mapping[str, Any], faults: Sequence[str], seeds: Iterator[int]
    ) -> tuple[Plan, bool]:
        """The plan of a round, and whether its cluster can serve other rounds with these `faults`. What the
        bundled store should answer is only known for a cluster without a past."""
        space = self._space
        for seed in seeds:
            plan, pieces = drawn({**given, "seed": seed}, seed, definition=space.definition)
            if not (pieces.is_database and pieces.workload.renews_keys) or pieces.placement is not None:
                break
            system = space.definition.create_system(plan.system, plan.set)
            others = [fault for fault in faults if is_survived(system, fault)]
            if all(is_survived(system, fault, plan.workload) for fault in others):
                return plan, True
        return plan, False


def _seeds(seed: int, number: int) -> Iterator[int]:
    """The seeds that a round may have. The first round prefers that of its run."""
    if number == 0:
        yield seed
    for attempt in range(DRAWS_MAX):
        yield fork(seed, f"round {number}, attempt {attempt}") % 2**32
