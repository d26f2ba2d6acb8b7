"""The planner of a journey: each request against itself and against those that it conflicts with, and a crash
after each of its steps."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import replace
from itertools import combinations
from typing import Final, Self

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.aim import holds
from stormcellar.harness.aim.attempts import Attempt, Rank
from stormcellar.harness.aim.observations import CLIENTS, SLACK_NS, Observation, Pace, one_by_one
from stormcellar.harness.aim.planner import Allowed, Look, Planner
from stormcellar.harness.aim.step_faults import step_faults
from stormcellar.harness.interfaces.workload import Workload
from stormcellar.harness.journey.accepted import advice_on
from stormcellar.harness.journey.declaration import Journey
from stormcellar.harness.journey.recording import Survey
from stormcellar.harness.journey.workload import (
    LESSER,
    NAME,
    SURVEY,
    UNCOMPARED,
    JourneyWorkload,
    finding_in,
    survey_in,
)
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.draft import Draft
from stormcellar.harness.one_run.tries import Tried, Tries
from stormcellar.harness.planning.plan import SIMULATED, Plan
from stormcellar.harness.report.explanation.causes import race_cause

LEAD_NS: Final = {True: 2_500_000_000, False: 1_200_000_000}
"""The time for which idle workers are watched, in the simulator and on real processes."""
COLD_NS: Final = 200_000_000
BETWEEN_MAX: Final = 6
"""The most requests that are sent again to reach the contents before a request, with an earlier one left
out."""
EARLY_HOLDS: Final = 2
LATE: Final = {True: Rank.PAIR, False: Rank.LONG_HOLD}
"""The rank of the other holds, of twins and of pairs."""
NAMED_MAX: Final = 3


class JourneyPlanner(Planner):
    """Requests are given by their numbers in the journey, which count from 1."""

    def __init__(self, journey: Journey, allowed: Allowed) -> None:
        super().__init__(allowed._replace(faults=[name for name in allowed.faults if name == "kill"]))
        self.accepted_file = journey.options.accepted
        self._journey = journey
        self._survey = Survey([], 0.0, False, [], [])
        self._alone: dict[int, Observation] = {}
        self._near: list[Sequence[Op]] = []
        self._crashed: set[object] = set()

    @classmethod
    def of(cls, workload: Workload, plan: Plan, allowed: Allowed) -> Self | None:
        return cls(workload.journey, allowed) if isinstance(workload, JourneyWorkload) else None

    def watch(self, play: Callable[[Draft], Tried], tries: Tries) -> Iterator[Tried]:
        draft = Draft()
        draft.pause(LEAD_NS[tries.is_simulated])
        tried = play(one_by_one([SURVEY], 0, draft))
        if tried.trial.status == "valid" and (survey := survey_in(tried.history)) is not None:
            self._survey, self.is_ready = survey, True
            self.background.learn(tried)
            lead_ns = LEAD_NS[True] * (survey.has_workers and tried.case.plan.cluster in SIMULATED)
            pause_ns = round(survey.pause_s * 1e9) + SLACK_NS // 6
            self.pace = Pace(pause_ns, COLD_NS, lead_ns)
            for operations in self._near:
                self.add(Look(operations, max(1, len(operations) - 2)), place=-1)
            yield tried

    def begin(self) -> None:
        for number, request in enumerate(self._survey.requests, 1):
            if request.repeats:
                self.add(_look(number, [], [number, number][: 1 + request.writes]))

    def begin_near(self, operations: Sequence[Op]) -> None:
        own = [Op(process=0, f=op.f, key=op.key) for op in operations if op.f in ("restore", "request")]
        self._near += [own] * (len(own) > 1)

    def learn(self, look: Look, seen: Sequence[Observation]) -> None:
        own = [replace(each, label=f"request {_number(each.op)}") for each in seen[look.needed :]]
        if len(own) < len(look.operations) - look.needed:
            return
        number = _number(own[0].op)
        if len({each.label for each in own}) == 1 and number not in self._alone:
            self._alone[number] = own[0]
            if self._survey.requests[number - 1].writes and (path := self._path(number)) not in self._crashed:
                self._crashed.add(path)
                for place, crash in enumerate(step_faults(own[0], self.allowed.faults, is_retried=False)):
                    self.add(crash._replace(rank=self._rank_of_crash(crash)), place)
                self.add_all(holds.overtaking_jobs(own[0]), look)
        if len(own) == 2:
            self._add_holds(look, *own)

    def plan_ends(self) -> None:
        """Plans each pair that conflicts, the neighbors first. Of pairs that take the same paths through the
        application, only two are planned."""
        alike: dict[object, int] = {}
        for first, second in sorted(combinations(sorted(self._alone), 2), key=lambda pair: pair[1] - pair[0]):
            one, other = self._alone[first], self._alone[second]
            paths = one.signature, other.signature
            theirs = [*other.own, *other.of_jobs]
            if "holds" not in self.allowed.parts or alike.get(paths, 0) >= 2:
                continue
            pair = [self._survey.requests[number - 1] for number in (first, second)]
            if any(it.writes for it in pair) and any(it.meets(theirs) for it in (*one.own, *one.of_jobs)):
                alike[paths] = alike.get(paths, 0) + 1
                may_write = all(it.writes or it.may_be_refused for it in pair)
                rank = Rank.SECOND_LOOK if may_write else Rank.LONG_HOLD
                self._add_pair(first, [], first, second, rank)

    def requests(self) -> list[str]:
        return [f"{request.title} ({request.status})" for request in self._survey.requests]

    def notes(self) -> list[str]:
        survey, notes = self._survey, []
        if unrepeated := [each.title for each in survey.requests if not each.repeats]:
            notes.append(
                f"{counted(len(unrepeated), 'request')} got another status when sent again, and so had no "
                f"tries: {', '.join(unrepeated[:NAMED_MAX])}"
            )
        if survey.requests and not any(each.may_be_refused for each in survey.requests):
            falling = f" ({', '.join(survey.falling[:NAMED_MAX])})" * bool(survey.falling)
            notes.append(
                f"no request of the journey was seen to be refused, so it may reach no limit{falling}"
            )
        jobs = [step for seen in self._alone.values() for step in seen.of_jobs]
        if survey.has_workers and self._alone and not any(step.changes for step in jobs):
            notes.append("no worker changed anything soon after a request, so no job was tested")
        if failing := [each.title for each in survey.requests if each.status >= 500]:
            notes.append(f"a server error came even one at a time for {', '.join(failing[:NAMED_MAX])}")
        if survey.bookkeeping:
            notes.append(
                f"not compared, because even a refused request writes them: {', '.join(survey.bookkeeping)}"
            )
        return notes

    def is_minimal(self, case: Case) -> bool:
        """A try can only be shrunk if it sends other requests before those that overlap."""
        return sum(op.f == "request" for op in case.operations) <= 2

    def rank(self, failed: Tried) -> tuple[int, ...]:
        """Lasting wrong data come first, races before crashes, and then server errors. Among equals, a
        finding that changes later responses matters more, and then one that spoils more tables."""
        if (found := finding_in(failed.history)) is None:
            return 0, False, False, 0
        kind = ("data", "error", "other").index(found.kind)
        return kind, found.name.startswith(("crash", "retry")), not found.has_consequences, -len(found.tables)

    def origin(self, failed: Tried) -> Hashable:
        """Is equal for findings of one kind that come from a hold at the same statement, in requests of the
        same shapes. One missing lock can spoil different tables, depending on the values. One missing
        transaction shows at each of a request's own steps, so those crashes are one finding."""
        found = finding_in(failed.history)
        turn = next((turn for turn in failed.case.turns if turn.step), None)
        if found is None or turn is None:
            return super().origin(failed)
        has_faults = any(op.process == NEMESIS for op in failed.case.operations)
        if not has_faults and (cause := race_cause(failed.recording.steps, found.tables)):
            return cause
        kind = found.name.partition(":")[0]
        held = None if kind == "crash" and turn.operation is not None else turn.step
        own = {op.index for op in failed.case.operations if op.f == "request"}
        names = [name for index, name in failed.names.of_requests.values() if index in own]
        return kind, held, frozenset(name.shape for name in names if name.sender == CLIENTS)

    def family(self, failed: Tried) -> str:
        """The name lists columns, and a fresh start may learn that one more or one less is generated."""
        found, cause = finding_in(failed.history), failed.trial.reason
        return found.name.partition(":")[0] if found and cause and cause.kinds == (found.name,) else ""

    def name_of(self, cause: Cause) -> str | None:
        return cause.kinds[0] if cause.checker == NAME else None

    def advice(self, shown: Sequence[Cause | None], alike: Sequence[Cause | None]) -> list[str]:
        return advice_on(self._journey, shown, alike)

    def kind_of_remark(self, remark: str) -> str:
        return remark if remark.startswith((LESSER, UNCOMPARED)) else super().kind_of_remark(remark)

    def _path(self, number: int) -> object:
        """Requests that send the same statements, and cause the same jobs, are only crashed once."""
        return self._alone[number].signature, frozenset(it.kind for it in self._alone[number].of_jobs)

    def _rank_of_crash(self, crash: Attempt) -> Rank:
        """A crash costs ten holds, because of the restart. But it is all that can go wrong with most jobs."""
        if self._survey.has_workers and crash.is_likely:
            return crash.rank
        return Rank.OTHER_STEP if crash.is_likely else Rank.LONG_HOLD

    def _add_pair(self, base: int, between: Sequence[int], first: int, second: int, rank: Rank) -> None:
        """Behind the holds of the pairs before it, so that each pair gets its likeliest holds early."""
        subject = tuple(sorted([f"request {first}", f"request {second}"]))
        for pair in ((first, second), (second, first)):
            self.add(_look(base, between, pair)._replace(rank=rank, subject=subject), place=EARLY_HOLDS)

    def _add_holds(self, look: Look, first: Observation, second: Observation) -> None:
        """A pair needs contents in which each of its requests works by itself. If the later one does not work
        before the earlier one, they meet where the later one was sent: with the earlier one sent again, and
        with the earlier one left out."""
        is_twin = first.label == second.label
        for place, hold in enumerate(holds.races(first, second)):
            is_early = hold.is_likely and (is_twin or place < EARLY_HOLDS)
            self.add(hold._replace(rank=max(look.rank, Rank.LIKELY) if is_early else LATE[is_twin]), place)
        late, early, base = _number(first.op), _number(second.op), _number(look.operations[0])
        if (
            base == early < late
            and look.needed == 1
            and first.signature != self._alone.get(late, first).signature
        ):
            self._add_pair(late, [], early, late, look.rank)
            between = [it for it in range(early + 1, late) if self._survey.requests[it - 1].writes]
            if 0 < len(between) <= BETWEEN_MAX:
                self._add_pair(early, between, early, late, look.rank)


def _look(base: int, between: Sequence[int], numbers: Sequence[int]) -> Look:
    """Restores the contents before the request `base`, and sends the others."""
    sent = [*between, *numbers]
    keys = [f"{number}{'b' * (number in sent[:at])}" for at, number in enumerate(sent)]
    requests = [Op(process=0, f="request", key=key) for key in keys]
    return Look([Op(process=0, f="restore", key=f"{base}h"), *requests], 1 + len(between))


def _number(op: Op) -> int:
    return int((op.key or "").rstrip("abcdefgh"))
