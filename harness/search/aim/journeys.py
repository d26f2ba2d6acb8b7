"""The planner of a journey: each request and each job against itself and against those that it conflicts
with, and the faults that `faults.py` chooses.

Two routes may send the same statements and still differ in what they do with the results. So equal statements
only move a try to the end of the list, and never remove it.

Two requests first overlap on the data from before the earlier one. The later one may take another path
there, or read other rows, so they also overlap on later data, and on the data that result if the earlier
one is left out. With several workers, an early try lets two of them take the same job, because a later try
might show their race by accident, but would not show it again after a fresh start.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import combinations
from typing import Final, Self

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.checkers.serial.changes import FILES
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import SIMULATED, Plan
from stormcellar.harness.definitions.journey.accepted import Addition, additions, advice_on
from stormcellar.harness.definitions.journey.checker import (
    NAME,
    survey_in,
)
from stormcellar.harness.definitions.journey.workload import (
    DEFERS,
    SURVEY,
    JourneyWorkload,
    derivation_of,
    number_of,
)
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.draft import Draft
from stormcellar.harness.one_run.report.books import Books
from stormcellar.harness.one_run.tries import Tried, Tries
from stormcellar.harness.overlaps.cycles import Risk, holds_of
from stormcellar.harness.overlaps.observations import SLACK_NS, Observation, Pace
from stormcellar.harness.overlaps.survey import RequestSummary, Survey
from stormcellar.harness.search.aim import holds, journey_failures, journey_files
from stormcellar.harness.search.aim.attempts import Attempt, FaultKind, Rank
from stormcellar.harness.search.aim.derived_pairs import DerivedTries, is_derived
from stormcellar.harness.search.aim.faults import FaultPlanner
from stormcellar.harness.search.aim.journey_books import gaps_in
from stormcellar.harness.search.aim.journey_coverage import JourneyCoverage
from stormcellar.harness.search.aim.observations import for_any_worker, one_by_one
from stormcellar.harness.search.aim.overlap import Overlap
from stormcellar.harness.search.aim.planner import Allowed, Look, Planner
from stormcellar.harness.search.aim.reach import Reach
from stormcellar.harness.search.aim.request_stops import RequestStops
from stormcellar.harness.search.aim.routes import fills_cache, may_write
from stormcellar.harness.search.aim.routine import Routine

LEAD_NS: Final = {True: 2_500_000_000, False: 1_200_000_000}
"""The least time for which idle workers are watched, in the simulator and on real processes."""
COLD_NS: Final = 200_000_000
BETWEEN_MAX: Final = 6
"""The most requests that are sent again to reach the contents before a request, with an earlier one left
out."""
EARLY_HOLDS: Final = 2
LATE: Final = {True: Rank.PAIR, False: Rank.LONG_HOLD}
"""The rank of the other holds, of twins and of pairs."""
LAST_PLACE: Final = 1_000
CRASHES_MAX: Final = 2
"""The most attempts of one job that are interrupted. A correct queue may give a job up after three."""

Task = Look | Attempt


class JourneyPlanner(Planner):
    """Plans the tries of a journey. Requests are given by their numbers in the journey, which count from
    1."""

    def __init__(self, workload: JourneyWorkload, allowed: Allowed, is_simulated: bool = True) -> None:
        super().__init__(allowed)
        self.accepted_file = workload.journey.options.accepted
        self._workload = workload
        self._compared = (*workload.parts.compared, FILES)
        self._is_simulated = is_simulated
        self._survey = Survey([], 0.0, False, [], [])
        self._alone: dict[int, Observation] = {}
        self._derived = DerivedTries(self)
        self._faults = FaultPlanner(self, Reach(False, CRASHES_MAX, is_simulated, workload.steps_end_ns))
        self._overlap = Overlap()
        self._coverage = JourneyCoverage(self, workload, self._survey, self._alone, self._overlap)
        self._routine: Routine | None = None
        self._stops: RequestStops | None = None
        self._near: list[Sequence[Op]] = []
        self._paths: set[Hashable] = set()
        """What has been planned, by its statements alone."""

    @classmethod
    def of(cls, workload: Workload, plan: Plan, allowed: Allowed) -> Self | None:
        if not isinstance(workload, JourneyWorkload):
            return None
        return cls(workload, allowed, plan.cluster in SIMULATED)

    # The list of tries -------------------------------------------------------------------------------

    def watch(self, play: Callable[[Draft], Tried], tries: Tries) -> Iterator[Tried]:
        lead_ns = LEAD_NS[self._is_simulated]
        tried = play(_idle(lead_ns))
        if tried.trial.status != "valid" or (survey := survey_in(tried.history)) is None:
            return
        self.background.learn(idle := tried)
        if (two_polls_ns := round(2 * (survey.rest_s + survey.pause_s) * 1e9)) > lead_ns:
            self.background.learn(idle := play(_idle(two_polls_ns)))
        self._routine = Routine(idle)
        self.use(survey)
        yield tried

    def use(self, survey: Survey) -> None:
        self._survey, self.is_ready = survey, True
        self._coverage = JourneyCoverage(self, self._workload, survey, self._alone, self._overlap)
        self.pace = Pace(
            round(survey.pause_s * 1e9) + SLACK_NS // 6, COLD_NS, rest_ns=round(survey.rest_s * 1e9)
        )
        self._derived = DerivedTries(self, survey.derived)
        for operations in self._near:
            if is_derived(operations):
                self._derived.begin_near(derivation_of(operations[0]))
            else:
                self.add(Look(operations, max(1, len(operations) - 2)), place=-1)

    def begin(self) -> None:
        for number, request in enumerate(self._survey.requests, 1):
            if request.repeats:
                self.add(_look(number, [], [number, number] if self._may_race(number, number) else [number]))
        self._derived.begin()

    def add(self, task: Task, place: int = 0) -> None:
        if isinstance(task, Look):
            self._coverage.expect(task)
        super().add(task, place)

    def begin_near(self, operations: Sequence[Op]) -> None:
        own = [Op(process=0, f=op.f, key=op.key) for op in operations if op.f in ("restore", "request")]
        if len(own) > 1:
            self._near.append(operations if is_derived(operations) else own)

    def learn(self, look: Look, seen: Sequence[Observation]) -> None:
        if len(seen) < len(look.operations):
            return
        self._coverage.learn(look, seen)
        seen = for_any_worker(seen, self._workload.parts.workers)
        if is_derived(look.operations):
            self._derived.learn(seen[-1])
            return
        own = list(map(self._labelled, seen[look.needed :]))
        number = number_of(own[0].op)
        if len({each.label for each in own}) == 1 and number not in self._alone:
            self._alone[number] = own[0]
            self._add_single(look, own)
        if len(own) == 2:
            self._add_holds(look, *own)

    def follow_up(self, task: Task, tried: Tried) -> None:
        self._coverage.follow_up(tried)
        self._faults.follow_up(task, tried)
        if isinstance(task, Attempt) and (probe := self._overlap.learn(task, tried)):
            self.add(probe)
        if self._stops is not None and task is self._stops.watch:
            for attempt in self._stops.attempts(tried):
                self.add(attempt)

    def add_last_attempts(self) -> None:
        """Plans each pair that conflicts, the neighbors first, and a restart after the whole journey."""
        self._coverage.has_all_pairs = True
        pairs = combinations(sorted(self._alone), 2) if "holds" in self.allowed.parts else ()
        for first, second in sorted(pairs, key=lambda pair: pair[1] - pair[0]):
            one, other = self._alone[first], self._alone[second]
            requests = self._request(first), self._request(second)
            theirs = [*other.own, *other.of_jobs]
            if not self._may_race(first, second):
                continue
            shares_file = journey_files.share_unseen_file(self._survey, first, second)
            if shares_file or any(step.meets(theirs) for step in (*one.own, *one.of_jobs)):
                both_may_write = all(request.works or request.may_be_refused for request in requests)
                is_early = self._is_new((one.signature, other.signature)) and both_may_write
                early = Rank.LIKELY if _is_refusal(*requests) else Rank.SECOND_LOOK
                self._add_pair(first, [], first, second, early if is_early else Rank.LONG_HOLD)
            elif holds_of(one, other) or holds_of(other, one):
                self._add_pair(first, [], first, second, Rank.UNLIKELY)
        for node in self._workload.parts.programs:
            draft = one_by_one([_restore(len(self._survey.requests) + 1)], 0)
            draft.restart(node)
            subject = "restart", node
            restart = Attempt("steps", Rank.LONG_HOLD, subject, draft, subject, fault=FaultKind.CRASH)
            self._faults.aim_at_start(node, restart)
            self.add(restart)
        if self._is_simulated and self._alone:
            self._add_last_ranks()

    def _add_last_ranks(self) -> None:
        """Plans the crashes of polls and timers, and the stops of threads."""
        with_jobs = [seen for number, seen in self._alone.items() if self._request(number).has_job]
        if self._routine is not None:
            self._faults.aim_at_routine(self._routine.lasting(with_jobs))
        self._stops = RequestStops([self._alone[number] for number in sorted(self._alone)])
        self.add(self._stops.watch)

    def _labelled(self, seen: Observation) -> Observation:
        number = number_of(seen.op)
        if seen.op.f == "jobs":
            return replace(seen, label=f"the job of request {number}")
        if number in self._alone:
            is_as_recorded = self._alone[number].signature == seen.signature
        else:
            is_as_recorded = [op.key for op in seen.before] == [_restore(number).key]
        if is_as_recorded:
            seen = seen.having_changed(self._request(number).tables)
        return replace(seen, label=f"request {number}")

    def _add_single(self, look: Look, own: Sequence[Observation]) -> None:
        """Plans what needs no other request."""
        seen, request = own[0], self._request(number_of(own[0].op))
        if request.works or (request.writes and not request.is_read):
            crashes = self._faults.learn(seen)
            self._add_each(look, [crash._replace(rank=self._rank_of_crash(crash)) for crash in crashes])
            repeats = list(holds.repeated_jobs(seen))
            if len(self._workload.parts.workers) > 1:  # then a job that both take is among the likeliest bugs
                repeats = [attempt._replace(rank=Rank.LIKELY) for attempt in repeats]
            self._add_each(look, [*holds.overtaking_jobs(seen), *repeats])
            if self._routine is not None:
                self._add_each(look, self._routine.holds(seen, self._compared))
        number = number_of(seen.op)
        has_file_holds = seen.own and journey_files.share_unseen_file(self._survey, number, number)
        if len(own) == 2 and not (has_file_holds or any(holds.races(*own))):
            self._add_each(look, [holds.side_by_side(*own)._replace(rank=Rank.LIKELY)])

    def _add_pair(self, base: int, between: Sequence[int], first: int, second: int, rank: Rank) -> None:
        """Behind the holds of the pairs before it, so that each pair gets its likeliest holds early."""
        subject = tuple(sorted([f"request {first}", f"request {second}"]))
        for pair in ((first, second), (second, first)):
            self.add(_look(base, between, pair)._replace(rank=rank, subject=subject), place=EARLY_HOLDS)

    def _add_holds(self, look: Look, first: Observation, second: Observation) -> None:
        is_twin, ranked = first.label == second.label, []
        found = holds_of(first, second)
        if journey_files.share_unseen_file(self._survey, number_of(first.op), number_of(second.op)):
            found = journey_files.with_holds_for_unseen_file(first, found)
        for place, hold in enumerate(found):
            if (attempt := holds.race(hold, first, second)) is None:
                continue
            is_early = attempt.is_likely and (is_twin or place < EARLY_HOLDS)
            is_early |= is_twin and place == 0  # so that even a short search tries each route
            if hold.risk is Risk.UNLIKELY or look.rank is Rank.UNLIKELY:
                rank = Rank.UNLIKELY
            else:
                rank = max(look.rank, Rank.LIKELY) if is_early else LATE[is_twin]
            ranked.append(attempt._replace(rank=rank, lines=hold.lines))
        self._add_each(look, ranked)
        if not any(self._may_write(number_of(seen.op)) for seen in (first, second)):
            return  # reads that only fill a cache have no data to spoil, in a stall or in other contents
        self._faults.learn_pair(first, second)
        if second.op.f == "request":
            self._add_waiting_job(look, first, second)
            self._add_other_places(look, first, second)

    def _add_waiting_job(self, look: Look, first: Observation, second: Observation) -> None:
        """The second request may take another path while the first one's job is still waiting. That path is
        observed, too, so that the job can run in the middle of it."""
        if "holds" not in self.allowed.parts or not self._survey.has_workers:
            return
        writes = [step for step in first.of_jobs if step.changes and step.name.receiver in self._compared]
        if any(step.meets(writes) for step in second.own):
            deferring = msgspec.structs.replace(look.operations[-2], value={DEFERS: True})
            jobs = Op(process=0, f="jobs", key=f"{number_of(first.op)}g")
            operations = [*look.operations[:-2], deferring, look.operations[-1], jobs]
            self.add(Look(operations, look.needed + 1, max(look.rank, Rank.PAIR)), place=EARLY_HOLDS)

    def _add_other_places(self, look: Look, first: Observation, second: Observation) -> None:
        """A pair needs contents in which each of its requests works by itself. If the later one does not work
        before the earlier one, they meet where the later one was sent: with the earlier one sent again, and
        with the earlier one left out.

        If it sends the same statements in both places, it may still have read other rows, such as the last
        free seat, or be refused for another reason. So they also meet there, but among the last tries."""
        late, early, base = number_of(first.op), number_of(second.op), number_of(look.operations[0])
        is_first_place = base == early < late and look.needed == 1
        if not is_first_place:
            return
        if first.signature != self._alone.get(late, first).signature:
            self._add_pair(late, [], early, late, look.rank)
            between = [number for number in range(early + 1, late) if self._request(number).works]
            if 0 < len(between) <= BETWEEN_MAX:
                self._add_pair(early, between, early, late, look.rank)
            return
        late_may_write = self._request(late).works or self._request(late).may_be_refused
        if late_may_write and any(self._request(number).works for number in range(early, late)):
            self._add_pair(late, [], early, late, Rank.UNLIKELY)

    def _add_each(self, look: Look, attempts: Iterable[Attempt]) -> None:
        requests = tuple([op.key for op in look.operations])
        for place, attempt in enumerate(attempts):
            own = attempt._replace(identity=(requests, *attempt.identity))
            if self._is_new(attempt.digest):
                self.add(own, place)
            else:
                self.add(own._replace(rank=max(own.rank, Rank.LONG_HOLD)), LAST_PLACE)

    def _is_new(self, path: Hashable) -> bool:
        is_new = path not in self._paths
        self._paths.add(path)
        return is_new

    def _rank_of_crash(self, crash: Attempt) -> Rank:
        """Ranks a crash behind the holds, unless there are workers. A crash costs ten holds, because of the
        restart. But it is all that can go wrong with most jobs."""
        if self._survey.has_workers and crash.is_likely:
            return crash.rank
        return Rank.OTHER_STEP if crash.is_likely else Rank.LONG_HOLD

    def _may_race(self, *numbers: int) -> bool:
        """Whether one of these requests may write compared data, or all are reads and one fills a cache."""
        if any(map(self._may_write, numbers)):
            return True
        are_reads = all(self._request(number).is_read for number in numbers)
        return are_reads and any(fills_cache(self._survey, number) for number in numbers)

    def _may_write(self, number: int) -> bool:
        return may_write(self._survey, number, self._compared)

    def _request(self, number: int) -> RequestSummary:
        return self._survey.requests[number - 1]

    # The coverage ------------------------------------------------------------------------------------

    def requests(self) -> list[str]:
        return [f"{request.title} ({request.status})" for request in self._survey.requests]

    def counted(self) -> Collection[str]:
        return self._coverage.counted()

    def gaps(self) -> list[str]:
        return self._coverage.gaps() or gaps_in(self.books() or Books(), self._coverage.has_held())

    def books(self) -> Books | None:
        return self._coverage.books(self._routine.changes if self._routine else ()) if self.is_ready else None

    def notes(self) -> list[str]:
        notes = self._coverage.notes()
        if self._alone:
            notes += [*self._coverage.notes_on_workers(self._is_simulated), *self._faults.notes()]
        return notes

    # The failures ------------------------------------------------------------------------------------

    def excuse(self, task: Task, tried: Tried) -> str:
        return self._faults.excuse(task, tried)

    def is_minimal(self, case: Case) -> bool:
        return journey_failures.is_minimal(case)

    def causes(self, failed: Tried) -> list[Cause]:
        return journey_failures.causes(failed, self._workload.journey.options.strict)

    def rank(self, failed: Tried) -> tuple[int, ...]:
        return journey_failures.rank(failed)

    def origin(self, failed: Tried) -> Hashable:
        return journey_failures.origin(failed)

    def family(self, failed: Tried) -> str:
        return journey_failures.family(failed)

    def name_of(self, cause: Cause) -> str | None:
        return cause.kinds[0] if cause.checker == NAME else None

    def additions(
        self, shown: Iterable[tuple[Sequence[Op], Cause]], others: Iterable[Sequence[Op]]
    ) -> list[Addition]:
        return additions(self._workload.journey, shown, others)

    def advice(self, lacking: Sequence[Addition]) -> list[str]:
        return advice_on(self._workload.journey, lacking)


def _idle(pause_ns: int) -> Draft:
    draft = Draft()
    draft.pause(pause_ns)
    return one_by_one([SURVEY], 0, draft)


def _restore(number: int) -> Op:
    return Op(process=0, f="restore", key=f"{number}h")


def _look(base: int, between: Sequence[int], numbers: Sequence[int]) -> Look:
    """Restores the contents before the request `base`, and sends the others."""
    sent = [*between, *numbers]
    keys = [f"{number}b" if number in sent[:at] else str(number) for at, number in enumerate(sent)]
    return Look([_restore(base), *(Op(process=0, f="request", key=key) for key in keys)], 1 + len(between))


def _is_refusal(earlier: RequestSummary, later: RequestSummary) -> bool:
    """Whether they are a success and its own refusal, which is the likeliest pair to race."""
    return earlier.works and later.may_be_refused and earlier.route == later.route
