"""The loop of every search.

It plays the jobs of each phase until the phase has no more, or its budget is spent. A failure is only a
suspect at first, because a try on a restored cluster proves nothing by itself. Of the suspects with one
cause, the worst is shrunk and repeated from a fresh start, and that makes it a finding. On real
servers that takes minutes, so it is left to an `Examination`, whose jobs are played beside the others.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, BrokenExecutor, Future, wait
from contextlib import nullcontext
from itertools import islice
from typing import Any, Final, Generic, NamedTuple, Protocol, TypeVar, cast

from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.core.runner.signals import Overdue, StopRequest, abandonment
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.examination import Examination
from stormcellar.harness.search.findings import Finding as Finding
from stormcellar.harness.search.phase import Job, Phase
from stormcellar.harness.search.player import Played, Player
from stormcellar.harness.search.suspects import Suspect
from stormcellar.harness.search.time_limit import OutOfTime, TimeLimit

POLL_S: Final = 0.2

R = TypeVar("R")
S = TypeVar("S", bound=Suspect)
S_contra = TypeVar("S_contra", bound=Suspect, contravariant=True)
R_co = TypeVar("R_co", covariant=True)


class Examiner(Protocol[S_contra, R_co]):
    """Does to a suspect what the loop asks for."""

    def announce(self, suspect: S_contra) -> None:
        """Called at once for the first suspect of each cause that may become a finding."""

    def shrink(self, suspect: S_contra, tries: Tries) -> None:
        """Makes it smaller, as far as tries on the running cluster can. It is only called if there is one."""

    def confirm(self, suspect: S_contra, shared: Tries | None) -> R_co | None:
        """Repeats it from a fresh start, and returns the record of that, or None if it did not fail again.
        Suspects that are examined together may share one fresh start, by using the `shared` tries. Raises
        `OutOfTime`."""


class _Begun(NamedTuple):
    phase: Phase[Any]
    job: Job[Any]
    future: Future[Played[Any]]


class Search(Generic[S, R]):
    """Looks for at `most` this many findings. The phases give the kind of suspect that the `examiner` takes.
    Without one, failures are left to the phases, and do not end the search. The phases end early enough for
    the `limit`, and suspects for which the examiner has no time stay among the `suspects`. No job begins
    unless the machine `admits` it beside so many others, and `watch` is told that number all along."""

    def __init__(
        self,
        phases: Sequence[Phase[Any]],
        player: Player,
        examiner: Examiner[S, R] | None = None,
        most: int = 1,
        clock: Callable[[], float] = time.monotonic,
        limit: TimeLimit | None = None,
        examination: Examination | None = None,
        admits: Callable[[int], bool] = lambda running: True,
        watch: Callable[[int], None] | None = None,
    ) -> None:
        self.findings: list[Finding[S, R]] = []
        """The worst is first."""
        self.suspects: list[S] = []
        """Those that have been neither confirmed nor refuted."""
        self.was_interrupted = self.is_out_of_time = False
        self._limit = limit or TimeLimit()
        self._phases = phases
        self._player = player
        self._examiner = examiner
        self._examination = examination
        self._admits, self._watch = admits, watch
        self._most = most
        self._clock = clock
        self._began_s = clock()
        self._has_passed = self._has_dropped = False
        self._announced: list[S] = []

    def run(self) -> None:
        """Raises KeyboardInterrupt."""
        for _ in self.play():
            pass
        if self.was_interrupted:
            raise KeyboardInterrupt

    def play(self) -> Generator[Any, None, None]:
        """Yields the result of each job. Ctrl-C and SIGTERM end it at once, and set `was_interrupted`."""
        with StopRequest(abandons=True) as stop, self._player.tries or nullcontext():
            try:
                for phase in self._phases:
                    yield from self._play_phase(phase)
            except KeyboardInterrupt:
                stop.requested = True
            except BrokenExecutor:  # Ctrl-C kills a worker that is still starting
                if not stop.requested:
                    raise
        self.was_interrupted = stop.requested

    @property
    def has_enough(self) -> bool:
        is_broken = any(finding.suspect.is_fatal(self._has_passed) for finding in self.findings)
        return is_broken or len(self.findings) >= self._most

    def worst_suspects(self) -> list[S]:
        """One of `suspects` for each cause, the worst first."""
        worst: list[S] = []
        for suspect in sorted(self.suspects, key=lambda suspect: suspect.rank):
            if not any(map(suspect.is_like, worst)):
                worst.append(suspect)
        return worst

    def _play_phase(self, phase: Phase[Any]) -> Iterator[Any]:
        """A suspect that is refuted gives its phase more to do."""
        while True:
            try:
                with self._player:
                    yield from self._play_jobs(phase)
            except Overdue:
                self._player.stop_cluster()
                self._has_dropped = True
            finally:
                phase.take_back()
                if self._examination is not None:
                    self._examination.take_back()
            if phase.hands_over:
                return
            waiting = self.worst_suspects()[: self._most - len(self.findings)]
            if not waiting or self.is_out_of_time:
                break
            self._examine(waiting)
        self._player.stop_cluster()

    def _play_jobs(self, phase: Phase[Any]) -> Iterator[Any]:
        begun: deque[_Begun] = deque()
        while not self.has_enough:
            abandonment.check()
            if self._examination is not None:
                self._examination.tick(len(begun))
            running = [each.future for each in begun if not each.future.done()]
            if self._watch is not None:
                self._watch(len(running))
            has_idle_worker = not begun or len(running) < begun[-1].job.workers
            due = islice(begun, 1) if phase.keeps_order else begun
            if finished := next((each for each in due if each.future not in running), None):
                begun.remove(finished)
                yield self._observe(*finished)
            elif has_idle_worker and self._admits(len(running)) and (proposed := self._propose(phase)):
                progress.show(proposed[0].progress())
                begun.append(_Begun(*proposed, self._submit(*proposed)))
            elif begun:
                if phase.takes_jobs_back and self._limit.is_start_due:
                    raise Overdue
                wait(running, POLL_S, FIRST_COMPLETED)
                progress.tick()
            else:
                return

    def _propose(self, phase: Phase[Any]) -> tuple[Phase[Any], Job[Any]] | None:
        """The next job, and whose it is. The examination keeps to its share by itself."""
        examination = self._examination
        if job := phase.propose_first():
            return phase, job
        if examination is not None and (job := examination.propose()):
            return examination, job
        if self._has_room(phase) and (job := phase.propose()):
            return phase, job
        if examination is not None and (job := examination.propose_last()):
            return examination, job
        return None

    def _submit(self, phase: Phase[Any], job: Job[Any]) -> Future[Played[Any]]:
        """Raises `Overdue`."""
        if job.workers or not phase.takes_jobs_back:
            return self._player.submit(job)
        with abandonment.when(self._limit.alarm()):
            return self._player.submit(job)

    def _has_room(self, phase: Phase[Any]) -> bool:
        budget = phase.budget
        if budget.runs is not None and phase.runs() >= budget.runs:
            return False
        if self._clock() - self._began_s >= budget.seconds:
            return False
        has_spare_time = self._limit.spare_s > 0 and not self._has_dropped
        has_time = phase.spent.processor_s < budget.processor_s and has_spare_time
        return has_time or phase.owes_runs()

    def _observe(self, phase: Phase[Any], job: Job[Any], future: Future[Played[Any]]) -> Any:
        if job.if_fatal is not None and type(future.exception()).__name__ == "KilledWorker":
            played = Played(job.if_fatal())
        else:
            played = future.result()
        spent = phase.spent
        spent.jobs += 1
        self._limit.note_job(played.seconds, bool(played.starts))
        spent.starts += played.starts
        if played.starts:
            spent.longest_start_s = max(spent.longest_start_s, played.seconds)
        if not job.prepares:
            spent.seconds += played.seconds
            spent.processor_s += played.processor_s
        if (suspect := phase.observe(played.result)) is not None:
            suspect.took_s = 0.0 if played.starts else played.seconds
            self._add(cast("S", suspect))
        elif played.result is not None:
            self._has_passed = True
        self._limit.suspects_s = [suspect.took_s for suspect in self.worst_suspects()]
        return played.result

    def _add(self, suspect: S) -> None:
        if self._examiner is None:
            return
        for finding in self.findings:
            is_worse = suspect.rank < finding.suspect.rank and suspect.cause != finding.suspect.cause
            if suspect.is_like(finding.suspect) and not is_worse:
                finding.alike.append(suspect)
                return
        self.suspects.append(suspect)
        self._announce()
        if self._most == 1 or not suspect.can_wait:
            self._examine([suspect])

    def _announce(self) -> None:
        """Announces each cause that would be confirmed if the search ended now."""
        assert self._examiner is not None
        self._announced = [suspect for suspect in self._announced if suspect in self.suspects]
        for worst in self.worst_suspects():
            first = next(suspect for suspect in self.suspects if suspect.cause == worst.cause)
            if first not in self._announced:
                self._announced.append(first)
                self._examiner.announce(first)

    def _examine(self, suspects: Sequence[S]) -> None:
        """All are shrunk first, because that uses the running cluster."""
        assert self._examiner is not None
        if self._player.tries is not None:
            for suspect in suspects:
                self._examiner.shrink(suspect, self._player.tries)
        self._player.stop_cluster()
        shared = self._player.tries if len(suspects) > 1 else None
        for suspect in suspects:
            abandonment.check()
            try:
                record = self._examiner.confirm(suspect, shared)
            except OutOfTime:
                self.is_out_of_time = True
                continue
            if record is None:
                self._refute(suspect)
            else:
                self._keep(suspect, record)
        self._player.stop_cluster()

    def _refute(self, suspect: S) -> None:
        """The same symptom in other tries is just as doubtful, so their phases try all of them again."""
        for other in [other for other in self.suspects if other.cause == suspect.cause]:
            self.suspects.remove(other)
            other.on_refuted()

    def _keep(self, suspect: S, record: R) -> None:
        self._limit.owes_start = False
        self.suspects.remove(suspect)
        alike = [other for other in self.suspects if other.is_like(suspect) and other.rank >= suspect.rank]
        self.suspects = [other for other in self.suspects if other not in alike]
        self.findings.append(Finding(suspect, record, alike))
        self.findings.sort(key=lambda finding: finding.suspect.rank)
        if not suspect.can_wait:
            for phase in self._phases:
                phase.passed_over += (str(suspect.cause),)
            suspect.on_accepted()
