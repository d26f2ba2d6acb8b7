"""The pairs of a suite as a phase of the search's loop."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.races.batch_process import BatchProcess
from stormcellar.harness.races.results import (
    CONTINUE,
    PROVE,
    Assignment,
    Captured,
    Finding,
    Message,
    PairResult,
    Proof,
    Symptom,
)
from stormcellar.harness.races.verdict import SuiteResult
from stormcellar.harness.search.phase import Budget, Job, Phase
from stormcellar.harness.search.suspects import Suspect
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

CHECKER: Final = "races"


class SuitePhase(Phase[Message]):
    """A job lets the present batch work until it has seen a symptom or finished a pair. The phase is also the
    loop's `Examiner`, because only that batch can prove a symptom. It adds each finished pair to `result`."""

    def __init__(self, assignments: Iterator[Assignment], result: SuiteResult) -> None:
        super().__init__()
        self._assignments, self._result = assignments, result
        self._settled = result.settled
        self._batch: BatchProcess | None = None
        self._pairs_left = 0
        self._is_capturing = False
        self._codes: dict[frozenset[str], frozenset[str]] = {}
        """Lets all pairs of a request share its set of units."""

    def propose(self) -> Job[Message] | None:
        if self._batch is None or not self._pairs_left:
            self.close()
            if (assignment := next(self._assignments, None)) is None:
                return None
            self._batch = BatchProcess(assignment, self._result.options)
            self._pairs_left = len(assignment.pairs)
            self._is_capturing = True
        return Job(lambda _: self._ask(CONTINUE))

    def observe(self, result: Message) -> Suspect | None:
        """The time limit only applies between two pairs, so that even a short command makes progress."""
        self.budget = Budget()
        if isinstance(result, Captured):
            self._is_capturing = False
        elif isinstance(result, PairResult):
            self.budget = Budget(seconds=self._result.options.seconds)
            result.code = [self._codes.setdefault(code, code) for code in result.code]
            self._result.results[result.digest] = result
            self._pairs_left -= 1
        elif isinstance(result, Symptom) and not self._settled.issuperset(result.names):
            return self._suspect_of(result)
        return None

    def progress(self) -> str:
        pair = f"pair {len(self._result.results) + 1:,} of {len(self._result.pairs.chosen):,}"
        if self._is_capturing:
            return f"running tests again on the private database, before {pair}"
        return pair

    def announce(self, suspect: Suspect) -> None:
        progress.detail(f"{self.progress()}, checking {suspect.cause.kinds[1]}")

    def shrink(self, suspect: Suspect, tries: object) -> None:
        """Two requests with one hold cannot get any smaller."""

    def confirm(self, suspect: Suspect, shared: object) -> Finding | None:
        """A finding that turns out to be accepted must not stand for others."""
        proof = self._ask(PROVE)
        assert isinstance(proof, Proof)
        for found in proof.found:
            if found.origin == suspect.origin and not self._result.accepted.issuperset(found.names):
                return found
        return None

    def close(self) -> None:
        if self._batch is not None:
            self._batch.close()
        self._batch = None

    def _ask(self, word: bytes) -> Message:
        assert self._batch is not None
        message = self._batch.ask(word)
        if isinstance(message, Proof):
            self._settled.update(*(found.names for found in message.found))
        return message

    def _suspect_of(self, symptom: Symptom) -> Suspect:
        cause = Cause(CHECKER, (symptom.cause, *symptom.names))
        origin = None if self._result.needs_own_proof(symptom) else symptom.origin
        return Suspect(cause=cause, origin=origin, rank=(symptom.harm,))
