"""The pairs of a suite as a phase of the search's loop, which also ends a command whose time is up."""

from __future__ import annotations

import math
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.verdict import Cause
from stormcellar.escape import one_line
from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.overlaps.names import comparable
from stormcellar.harness.races.model.results import (
    CONTINUE,
    PROVE,
    Assignment,
    Captured,
    Finding,
    Message,
    Proof,
    Report,
    Symptom,
    Underway,
)
from stormcellar.harness.races.report.verdict import SuiteResult
from stormcellar.harness.races.search import abandoned
from stormcellar.harness.races.search.batch_process import BatchProcess, NoAnswer, switch_to_tracer
from stormcellar.harness.races.search.kept_database import KeptDatabase
from stormcellar.harness.races.servers.databases.choice import fallback
from stormcellar.harness.search.phase import Job, Phase
from stormcellar.harness.search.suspects import Suspect
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

CHECKER: Final = "races"
GRACE_S: Final = 60.0
"""How long a step may continue beyond the time limit. A proof that begins in that time gets as long again."""
STEP_MAX_S: Final = 300.0
"""How long any step or proof may take."""
KEEPING_SHARE: Final = 0.02
"""The part of the time that may go into storing the results. That takes longer as they grow."""


class SuitePhase(Phase[Message | None]):
    """The phase that lets the batches of a suite work, one after another. A job lets the present batch work
    until it has seen a symptom or taken a step. The phase is also the loop's `Examiner`, because only that
    batch can prove a symptom. It adds each step to `result`.

    A batch works until it has no turn left, or the time is up. A batch whose step
    takes too long is killed, because nothing else stops it whatever it is doing. That job's result is
    None."""

    def __init__(
        self,
        assignments: Iterator[Assignment],
        result: SuiteResult,
        clock: Callable[[], float] = time.monotonic,
        kept: KeptDatabase | None = None,
        watcher: BatchProcess | None = None,
        keep: Callable[[], None] = lambda: None,
    ) -> None:
        """Prepares the phase. The `watcher` has run all tests for `--races-once`, and gets the first
        assignment. `keep` stores the result so far, in case the command is killed."""
        super().__init__()
        self._assignments, self._result, self._clock = assignments, result, clock
        self._kept, self._watcher, self._keep = kept, watcher, keep
        self._keep_again_s = 0.0
        self._assignment: Assignment | None = None
        self._proved_names, self._proved = defaultdict(set, {"": result.proved_names}), result.new
        self._unprinted: list[Finding] = []
        self._batch: BatchProcess | None = None
        self._underway: Underway | None = None
        self._has_more = self._is_capturing = False
        self._tries = 0
        self._searched_s = self._observed_s = 0.0

    def propose(self) -> Job[Message | None] | None:
        """The next job, or None if the search is over. The first try may begin during the grace, so that even
        a short command makes progress."""
        if self._searched_s >= self._result.options.seconds + (0.0 if self._tries else GRACE_S):
            self._result.is_out_of_time = True
            return None
        if not self._has_more:
            self.close()
            if (assignment := next(self._assignments, None)) is None:
                return None
            self._batch, self._assignment = self._start(assignment), assignment
            self._has_more = self._is_capturing = True
        return Job(lambda _: self._ask(CONTINUE))

    def observe(self, result: Message | None) -> Suspect | None:
        if isinstance(result, Captured) and switch_to_tracer(self._result.options.root, result.errors):
            assert self._assignment is not None
            self.close()
            self._batch = self._start(self._assignment)
        elif isinstance(result, Captured):
            self._result.work.run_again |= result.tests
            self._note_database(result)
            if self._kept:
                self._kept.keep(result.migrated, self._result.suite.files)
            self._is_capturing, self._observed_s = False, self._clock()
        elif isinstance(result, Report):
            self._note_step(result)
        elif isinstance(result, Symptom) and self._needs_proof(result):
            # The loop takes suspects with equal causes for one, even if the later one is worse.
            cause = Cause(CHECKER, (result.cause, *result.names, str(result.severity), self._scope))
            origin = None if self._result.needs_own_proof(result) else result.origin
            return Suspect(cause=cause, origin=origin, rank=result.severity)
        return None

    def progress(self) -> str:
        if self._is_capturing:
            runs_once = self._result.options.runs_once
            return "preparing the replays" if runs_once else "running tests again on the private database"
        reached, total = len(self._result.results), self._result.pairs.total
        return f"try {self._tries + 1:,}, with {reached:,} of {total:,} pairs begun"

    def announce(self, suspect: Suspect) -> None:
        progress.detail(f"{self.progress()}, checking {suspect.cause.kinds[1]}")

    def shrink(self, suspect: Suspect, tries: object) -> None:
        """Does nothing. Two requests with one hold cannot get any smaller."""

    def confirm(self, suspect: Suspect, shared: object) -> Finding | None:
        """Has the batch prove its symptom. A finding that turns out to be accepted must not stand for
        others."""
        if (proof := self._ask(PROVE)) is None:
            return None
        assert isinstance(proof, Proof)
        for found in proof.found:
            if found.origin == suspect.origin and not found.is_accepted(self._result.accepted):
                return found
        return None

    def close(self) -> None:
        if self._batch is not None:
            self._batch.close()
        self._batch = self._underway = None

    def _start(self, assignment: Assignment) -> BatchProcess:
        if (watcher := self._watcher) is not None:
            self._watcher = None
            watcher.assign(assignment)
            return watcher
        migrated = self._kept.dump if self._kept else b""
        return BatchProcess(replace(assignment, migrated=migrated), self._result.options)

    def _note_database(self, captured: Captured) -> None:
        if captured.why_sqlite:
            self._result.database = fallback(captured.why_sqlite)
            progress.conclude(
                "The tests cannot be searched on PostgreSQL, so the search continues on SQLite."
            )
        self._result.database = self._result.database.with_notes(captured.notes)

    def _note_step(self, report: Report) -> None:
        """Adds a step to the result, and prints its findings."""
        self._note_time()
        self._tries += self._result.add(report)
        if self._unprinted or self._clock() >= self._keep_again_s:
            self._keep_result()
        self._print_findings()
        self._has_more = report.has_more

    def _keep_result(self) -> None:
        began_s = self._clock()
        self._keep()
        self._keep_again_s = began_s + (self._clock() - began_s) / KEEPING_SHARE

    def _note_time(self) -> None:
        """Adds the time since the last call to the time of the search. The clock only runs once a batch has
        its captures, so running tests again does not count."""
        now_s = self._clock()
        self._searched_s += now_s - self._observed_s
        self._observed_s = now_s

    def _print_findings(self) -> None:
        """Prints the new causes as soon as they are in the result, because the command may be killed before
        its summary."""
        for found in self._unprinted:
            progress.conclude(one_line(f"Found: {found.headline}"))
        self._unprinted.clear()

    @property
    def _scope(self) -> str:
        """A key for the pairs among which one proof of a name is enough. In the check of a change, those must
        take the same paths, because the same name may be old on one path and new on another."""
        change = self._result.change
        return change.paths[self._underway.digest] if change and self._underway else ""

    def _needs_proof(self, symptom: Symptom) -> bool:
        """Whether the symptom may be a new finding. Each cause is proved once, also across commands, and
        again only if it does worse harm. Its names are not enough, because two causes may spoil the same
        column."""
        accepted = self._result.accepted
        if symptom.is_accepted(accepted):
            return False
        if self._result.needs_own_proof(symptom):
            if symptom.unaccepted(accepted, self._proved_names[self._scope]):
                return True
            if self._result.change:
                return False
        return not any(
            found.origin == symptom.origin and found.severity <= symptom.severity for found in self._proved
        )

    def _ask(self, word: bytes) -> Message | None:
        """The batch's next message, or None if its step had to be abandoned."""
        assert self._batch is not None
        timeout_s = self._timeout_s()
        try:
            message = self._batch.ask(word, timeout_s)
        except NoAnswer:
            self._abandon(is_too_slow=timeout_s >= STEP_MAX_S)
            return None
        if isinstance(message, Underway):
            self._underway = message
            return self._ask(CONTINUE)
        for found in message.found if isinstance(message, Proof) else ():
            self._note_finding(found)
        return message

    def _timeout_s(self) -> float:
        if self._underway is None:
            return math.inf
        self._note_time()
        return min(STEP_MAX_S, max(0.0, self._result.options.seconds - self._searched_s) + GRACE_S)

    def _abandon(self, is_too_slow: bool) -> None:
        assert self._underway is not None
        self._note_time()
        if is_too_slow:
            abandoned.give_up(self._result, self._underway, STEP_MAX_S)
        else:
            abandoned.leave(self._result, self._underway)
        self._result.work.killed_batches += 1
        self._has_more = False
        self.close()

    def _note_finding(self, found: Finding) -> None:
        result = self._result
        is_printed = any(earlier.origin == found.origin for earlier in self._proved)
        may_be_old = result.change is not None
        if result.can_fail(found) and self._needs_proof(found) and not (is_printed or may_be_old):
            self._unprinted.append(found)
        self._proved_names[self._scope].update(map(comparable, found.names))
        if not found.is_accepted(result.accepted):
            self._proved.append(found)
