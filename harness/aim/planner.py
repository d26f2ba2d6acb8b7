"""Decides what to try next, from what the earlier tries have shown. It plays nothing itself."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush
from itertools import count, pairwise, permutations
from random import Random
from typing import Final, NamedTuple

from stormcellar.checkers.history import Op
from stormcellar.harness.aim import holds
from stormcellar.harness.aim.attempts import Attempt, Part, Rank
from stormcellar.harness.aim.observations import FINISH_NS, Observation, one_by_one
from stormcellar.harness.aim.sequences import IDS_APART, reuses_result, sequence_of
from stormcellar.harness.aim.step_faults import step_faults
from stormcellar.harness.one_run.draft import Draft
from stormcellar.harness.scenario.declarations import Declared

REPEATS: Final = 6
"""An operation is repeated this often, so that it reaches small limits, such as the last item in stock."""
TWIN_ROUNDS: Final = 8
IDS_MAX: Final = 9000
"""The random runs and the quiet phase use the ids from 10,000."""
IDLE_ROUNDS: Final = 4


class Look(NamedTuple):
    """A sequence to observe. Its first `needed` operations only provide results for the others."""

    operations: Sequence[Op]
    needed: int
    rank: Rank = Rank.FIRST_LOOK


class Allowed(NamedTuple):
    """What the test lets the search use: `parts`, the names of `faults`, and a number of `threads`."""

    parts: Collection[Part]
    faults: Collection[str]
    threads: int


class Planner:
    """`attempts` has everything that was ever planned, by its digest."""

    def __init__(self, declared: Mapping[str, Declared], allowed: Allowed, seed: int) -> None:
        self.attempts: dict[str, Attempt] = {}
        self.declared = declared
        self.allowed = allowed
        self.random = Random(f"aims of {seed}")
        self.operations = [name for name, each in declared.items() if each.kind == "operation"]
        self.invariants = [name for name, each in declared.items() if each.kind == "invariant"]
        self.observed: list[Sequence[Observation]] = []
        self._first_id = self.new_id()
        self._waiting: list[tuple[Rank, int, int, Look | Attempt]] = []
        self._numbers = count()
        self._seen: dict[str, list[Observation]] = {}
        self._pairs: set[tuple[str, str]] = set()
        self._single_use: set[str] = set()
        """The operations whose results the scenario does not allow to be used twice."""

    def new_id(self) -> int:
        return IDS_APART * self.random.randrange(1000 // IDS_APART + 1, IDS_MAX // IDS_APART)

    def look(
        self, names: Sequence[str], users: int = 1, rank: Rank = Rank.FIRST_LOOK, first_id: int = 0
    ) -> Look:
        operations = sequence_of(self.declared, names, first_id or self._first_id, users)
        return Look(operations, len(operations) - len(names), rank)

    def begin(self) -> None:
        """Plans to observe each operation's repetitions, by one user and by two."""
        for name in self.operations:
            self.add(self.look([name] * (2 if self.declared[name].reads else REPEATS)))
            if self._tells_users_apart(name):
                self.add(self.look([name] * 4, users=2))
        for name in self.invariants:
            self.add(self.look([*self.operations[:1], name]))

    def add(self, task: Look | Attempt, place: int = 0) -> None:
        """Within a rank, the tasks with the same `place` come together, so that all operations get their
        first attempts before any gets its later ones."""
        if isinstance(task, Attempt):
            is_allowed = task.part in self.allowed.parts and task.draft.faults.keys() <= {
                *self.allowed.faults
            }
            threads = {op.process for op in task.draft.operations if isinstance(op.process, int)}
            if task.digest in self.attempts or not is_allowed or max(threads) >= self.allowed.threads:
                return
            self.attempts[task.digest] = task
        heappush(self._waiting, (task.rank, place, next(self._numbers), task))

    def next(self) -> Look | Attempt | None:
        return heappop(self._waiting)[-1] if self._waiting else None

    def waiting(self) -> list[Look | Attempt]:
        """The rest of the plan, without variations."""
        return [task for rank, *_, task in self._waiting if rank < Rank.VARIATION]

    def learn(self, look: Look, seen: Sequence[Observation]) -> None:
        """Plans what follows from the observations of a sequence, which has kept all rules."""
        own = seen[look.needed :]
        self.observed.append(own)
        for each in own:
            self._seen.setdefault(each.op.f, []).append(each)
            if (declared := self.declared[each.op.f]).kind == "operation":
                self._add_all(holds.overtaking_jobs(each), look)
                self._add_all(step_faults(each, self.allowed.faults, declared.retry), look)
        for position, (first, second) in enumerate(pairwise(own)):
            self._add_all(holds.races(first, second), look, position)
            self._add_all(holds.long_holds(first, second), look, position)
        self._add_pairs()

    def reject(self, look: Look) -> str:
        """Takes a sequence that has broken a rule. If it uses a result twice, the scenario may just not allow
        that, so its beginning is observed instead, and the name of that operation is returned."""
        if (position := reuses_result(self.declared, look.operations)) is None:
            return ""
        self._single_use.add(name := look.operations[position].f)
        self.add(look._replace(operations=look.operations[:position]))
        return name

    def plan_ends(self, pause_ns: int, idle_ns: int) -> None:
        """Plans the attempts that need all operations to have been observed."""
        self.add(Attempt("twins", Rank.AT_ONCE, ("at once",), self._twins_at_once(pause_ns), is_calm=False))
        if idle_ns:
            draft = one_by_one(self.look(self.operations).operations, pause_ns)
            for _ in range(IDLE_ROUNDS):
                draft.pause(idle_ns // IDLE_ROUNDS)
                one_by_one([Op(process=0, f=name) for name in self.invariants], 0, draft)
            self.add(Attempt("idle", Rank.IDLE, (), draft, is_calm=False))

    def _add_all(self, attempts: Iterable[Attempt], look: Look, position: int = 0) -> None:
        """`position` is that of the operation in its sequence."""
        for place, attempt in enumerate(attempts):
            self.add(attempt._replace(rank=max(attempt.rank, look.rank)), (place + 1) * (position + 1))

    def _add_pairs(self) -> None:
        """Observes two operations in turn as soon as they are known to conflict."""
        if "holds" not in self.allowed.parts:
            return
        steps = {
            name: [it for each in seen for it in (*each.own, *each.of_jobs)]
            for name, seen in self._seen.items()
        }
        for pair in permutations(steps, 2):
            distinct = [list({it.kind: it for it in steps[name]}.values()) for name in pair]
            if pair not in self._pairs and any(it.meets(distinct[1]) for it in distinct[0]):
                self._pairs.add(pair)
                self.add(self.look([*pair, *pair], rank=Rank.SECOND_LOOK))
                if all(map(self._tells_users_apart, pair)):
                    self.add(self.look([*pair, *pair], users=2, rank=Rank.SECOND_LOOK), place=1)

    def _tells_users_apart(self, name: str) -> bool:
        declared = self.declared[name]
        return self.allowed.threads > 1 and (bool(declared.earlier) or "client" in declared.parameters)

    def _twins_at_once(self, pause_ns: int) -> Draft:
        """Starts each operation twice at the same moment, on keys that have never been used and again on
        those that now exist. Threads stop at random, so this also finds races within one process."""
        draft = Draft()
        ids = self.random.sample(range(1020, IDS_MAX, IDS_APART), (IDS_MAX - 1020) // IDS_APART)
        for first_id, name in zip(ids, self._rounds(), strict=False):
            is_single = name in self._single_use
            look = self.look([name] * (2 if is_single else 4), 1 + is_single, first_id=first_id)
            one_by_one(look.operations[: look.needed], pause_ns, draft)
            own = look.operations[look.needed :]
            for first, second in zip(own[::2], own[1::2], strict=True):
                for index in (draft.start(first), draft.start(holds.on_thread(second, 1))):
                    draft.finish(index, FINISH_NS)
        return draft

    def _rounds(self) -> Iterator[str]:
        for _ in range(max(2, TWIN_ROUNDS // len(self.operations))):
            yield from self.operations
