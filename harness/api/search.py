"""The search of a test: its phases, and the `Result` that sums them up.

The phases are the earlier findings, the aimed tries, the random runs, and one run with the test's own
settings.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.checkers.notes import LeftScript, Note, first_of
from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Cause, Status, Verdict, worst
from stormcellar.errors import InvalidInput
from stormcellar.harness.api import collision
from stormcellar.harness.api.examiner import RecordingExaminer
from stormcellar.harness.api.memory import SearchMemory
from stormcellar.harness.api.request import SearchRequest
from stormcellar.harness.api.result import Result, with_notes
from stormcellar.harness.api.search_page import with_search_page
from stormcellar.harness.cluster.first_start import COLLISION
from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.core.plan.plan import SIMULATED, Plan, PlanError
from stormcellar.harness.definitions.journey.accepted import Addition
from stormcellar.harness.one_run.analysis.acceptance import needless
from stormcellar.harness.one_run.analysis.evidence import NAME
from stormcellar.harness.one_run.analysis.notes import in_words
from stormcellar.harness.one_run.analysis.tolerated import notes_of_search
from stormcellar.harness.one_run.report.search_notes import EarlierFinding, Unshown
from stormcellar.harness.one_run.trial import FAILURES, NOT_COMPLETED, Trial
from stormcellar.harness.one_run.tries import Tried, Tries
from stormcellar.harness.search.accepted_names import append_names
from stormcellar.harness.search.aim.journey_books import notes_on
from stormcellar.harness.search.aim.planners import planner_for
from stormcellar.harness.search.aim.search import AimedTries
from stormcellar.harness.search.fuzz.campaign import Campaign
from stormcellar.harness.search.fuzz.search import LongerRuns, RandomRuns
from stormcellar.harness.search.fuzz.step_tries import step_tries
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.phase import Budget, Job, Phase
from stormcellar.harness.search.player import Player
from stormcellar.harness.search.reuse import Reuse
from stormcellar.harness.search.suspects import FailedRun
from stormcellar.harness.search.time_limit import TimeLimit
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

FAILURES_MAX: Final = 10
"""The most failures that a search looks for if it keeps going."""
RUNS_ALONE: Final = 5
"""The first runs are made in this process, because many bugs are found before a worker would have started."""
NEAR_S: Final = 30.0
OF_NODES: Final = "-nodes"
"""Names the list of tries for the steps between nodes. A scenario has another list for its operations."""
FORBIDDING: Final = 'forbid_errors=["{}"]'
START_METHOD: Final = "fork" if sys.platform == "linux" else "spawn"
"""Forked workers cost no imports, and a program need not guard its main code for them."""


class NoEarlierFindings(InvalidInput):
    """`only_earlier` has nothing to try."""


class OwnRun(Phase[Result]):
    """One recorded run with the test's settings as they are, if that `is_needed`."""

    def __init__(
        self, own: Plan, examiner: RecordingExaminer, random: RandomRuns | None, is_needed: Callable[[], bool]
    ) -> None:
        super().__init__(Budget(runs=1))
        self.result: Result | None = None
        self._own = own
        self._examiner = examiner
        self._random = random
        self._is_needed = is_needed

    def propose(self) -> Job[Result] | None:
        return Job(self._play) if self._is_needed() else None

    def _play(self, tries: Tries) -> Result:
        tries.close()
        return self._examiner.record(self._own, True)

    def observe(self, result: Result) -> FailedRun | None:
        self.result = result
        if self._random is not None:
            self._random.more.append(result._evidence)
        if result.status not in FAILURES:
            return None
        cause = NOT_COMPLETED if result.failures else result.cause
        summary = "; ".join(result.failures) or result.verdict.summary
        trial = Trial(result.seed, result.status, str(cause), summary, 0, result.digest, "", reason=cause)
        suspect = FailedRun(trial, result.plan)
        self._examiner.recorded[suspect] = result
        return suspect

    def progress(self) -> str:
        return "a run with the test's own settings"

    def owes_runs(self) -> bool:
        return True


class RecordedSearch:
    """`own` has the test's settings, of which those in `given` are not varied. The random runs keep their
    results in `folder`."""

    def __init__(
        self,
        own: Plan,
        given: Mapping[str, Any],
        request: SearchRequest,
        examiner: RecordingExaminer,
        folder: Path,
    ) -> None:
        """Raises `InvalidInput`."""
        definition, caller = examiner.definition, examiner.caller
        self._own = own = msgspec.structs.replace(own, test=caller.test, call=caller.calls)
        self._request = request
        limit = TimeLimit(request.aimed.seconds) if request.random is None else TimeLimit()
        self._examiner = replace(examiner, name_of=self._name_of, limit=limit)
        self._memory = SearchMemory(caller, own, given, definition)
        self._planner = planner_for(own, definition, "faults" in given)
        self._check_request()
        # A search with a seed of its own must be the same each time, so it uses nothing of earlier ones.
        self._continues = "seed" not in given and not request.only_earlier
        self._reuse = self._aimed = self._steps = self._random = None
        if self._continues or request.only_earlier:
            self._reuse = Reuse(self._memory.ledger, own, self._suspect_of, self._search_near)
        if self._planner is not None:
            done = self._memory.done() if self._continues else ()
            self._planner.outdated = self._memory.done_before_edit() if self._continues and not done else ()
            self._aimed = AimedTries(own, self._planner, request.aimed, done, request.only_earlier)
        player, longer = Player(Tries(definition, is_simulated=own.cluster in SIMULATED), START_METHOD), None
        if request.random is not None and not request.only_earlier:
            campaign = Campaign(folder, {**given, "seed": own.seed + 1}, definition)
            alone = sys.maxsize if request.random.jobs == 1 else RUNS_ALONE
            self._random = RandomRuns(campaign, request.random, alone=alone)
            done = self._memory.done(OF_NODES) if self._continues else ()
            self._steps = step_tries(self._random.space, request.aimed, done)
            player, longer = self._random.player(START_METHOD), LongerRuns(self._random)
        self._own_run = OwnRun(own, self._examiner, self._random, self._needs_own_run)
        phases: list[Phase[Any] | None] = [
            self._reuse,
            self._aimed,
            self._steps,
            self._random,
            self._own_run,
            longer,
        ]
        self._search = Search(
            list(filter(None, phases)), player, self._examiner, self._most_findings(), limit=limit
        )

    def run(self) -> Result:
        """Returns the worst finding, or the verdict on the whole search. Raises KeyboardInterrupt, after it
        has shown what was covered and found."""
        try:
            self._search.run()
        except KeyboardInterrupt:
            self._remember(is_whole=False)
            progress.conclude("\n  ".join(["stormcellar: the search was interrupted", *self._so_far()]))
            raise
        result = self._failed() if self._search.findings else self._passed()
        made_all_tries = self._aimed is None or (self._aimed.is_finished and not self._aimed.unjudged)
        is_judged = result.status in ("valid", "invalid") and not self._search.has_enough
        self._remember(is_whole=made_all_tries and is_judged and not self._request.only_earlier)
        result = collision.with_collision(result, self._own, remarks := self._remarks())
        result = with_notes(
            result, *self._earlier(), *dict.fromkeys(self._memory.notes), *self._on_accepting()
        )
        requests = self._aimed.planner.requests() if self._aimed else []
        if not (requests or result.cause == COLLISION):
            return result
        if self._aimed is not None and (books := self._aimed.planner.books()) is not None:
            notes_by_reason = notes_on(books).items()
            new = [note for reason, note in notes_by_reason if reason not in result.verdict.summary]
            result = with_notes(replace(result, _books=books), *new)
        sources = {finding.suspect.source for finding in self._search.findings}
        sources.update(remark.text for remark in collision.collisions_in(remarks))
        notes = dict.fromkeys([*_sentences(self._aimed.notes() if self._aimed else ()), *result.notes])
        return with_search_page(
            result, requests, [note for note in notes if note not in sources], self._name_of
        )

    # What the phases need ----------------------------------------------------------------------------

    def _check_request(self) -> None:
        if self._request.accept_all and (self._planner is None or self._planner.accepted_file is None):
            raise PlanError(
                'accept_all needs a file to write to, which you name with @journey(accepted="accepted.txt"); '
                "other tests accept their failures with accept=[...]"
            )
        if self._request.only_earlier and not self._memory.ledger.entries():
            raise NoEarlierFindings(
                "only_earlier has nothing to try, because this test has no earlier findings"
            )

    def _most_findings(self) -> int:
        request = self._request
        if request.accept_all:
            return sys.maxsize
        keeps_going = request.keep_going
        if keeps_going is None:
            keeps_going = request.only_earlier or (self._planner is not None and self._planner.keeps_going)
        return FAILURES_MAX if keeps_going else 1

    def _name_of(self, cause: Cause) -> str:
        return (self._planner and self._planner.name_of(cause)) or str(cause)

    def _suspect_of(self, tried: Tried) -> FailedRun:
        return (
            self._aimed.suspect_of(tried) if self._aimed else FailedRun(tried.trial, tried.case.plan, tried)
        )

    def _search_near(self, operations: Sequence[Op]) -> None:
        if self._aimed is not None:
            self._aimed.search_near(operations)

    def _needs_own_run(self) -> bool:
        return not self._search.findings and not (self._random and self._random.is_hopeless)

    # The result --------------------------------------------------------------------------------------

    def _failed(self) -> Result:
        first, *others = [finding.record for finding in self._search.findings]
        notes = self._aimed.notes() if self._aimed and self._most_findings() > 1 else []
        if self._search.is_out_of_time:
            notes += self._unconfirmed()
        elif unshown := self._search.worst_suspects():
            notes.append(Unshown(len(unshown)))
        return with_notes(replace(first, others=tuple(others), runs=first.runs or self._runs()), *notes)

    def _passed(self) -> Result:
        result = self._own_run.result if self._random is None else self._of_random_runs(self._random)
        assert result is not None
        if result.valid and (lack := self._lack()) is not None:
            result = replace(result, verdict=_joined(lack, result.verdict))
        trials = self._random.trials if self._random else []
        remarks = [*result.typed_notes, *self._remarks()]
        remarks += collision.acceptances(self._own, remarks)
        for aimed in filter(None, (self._aimed, self._steps)):
            result = with_notes(result, *_on_exceptions(aimed, trials), *aimed.notes())
        made_all_tries = self._aimed is None or self._aimed.is_finished
        if result.valid and not self._request.only_earlier:
            result = with_notes(result, *needless(self._own.accept, remarks, made_all_tries))
        return result

    def _of_random_runs(self, random: RandomRuns) -> Result:
        """A run that stands for the search, with the verdict on all of them."""
        result = self._own_run.result
        valid = [trial for trial in random.trials if trial.status == "valid"]
        if result is None or (valid and not result.valid):
            trial = (valid or random.trials)[-1]
            result = self._examiner.repeat_run(random.plan(trial.seed), trial)
        result = replace(result, runs=self._runs())
        if result.status in FAILURES:
            return result
        notes = random.evidence().notes(random.space.owed_faults)
        notes += notes_of_search([trial.exceptions for trial in random.trials], FORBIDDING)
        if added := len(random.added):
            notes.append(
                f"the search added {counted(added, 'longer run')} for faults without a conclusive one"
            )
        if self._own_run.result is None:
            notes.append("the search stopped early, because no operation had succeeded")
        return with_notes(replace(result, verdict=_joined(random.verdict(), result.verdict)), *notes)

    def _lack(self) -> Verdict | None:
        """Why a search without a finding does not pass. Random runs make up for a try that went wrong."""
        aimed = self._aimed
        if unconfirmed := self._unconfirmed():
            return Verdict(NAME, Status.UNKNOWN, "; ".join(unconfirmed))
        if self._request.only_earlier:
            untried = [in_words(note) for note in self._earlier() if note.fate in ("untried", "outdated")]
            advice = "only a whole search can say more"
            return Verdict(NAME, Status.UNKNOWN, "; ".join([*untried, advice])) if untried else None
        if aimed is None:
            return None
        if self._random is None and (unjudged := aimed.unjudged):
            summary = f"{len(unjudged):,} of the tries could not be judged; for the first, {unjudged[0]}"
            return Verdict(NAME, Status.UNKNOWN, summary, {"unjudged": unjudged})
        if aimed.unconfirmed:
            summary = (
                f"a try showed {aimed.unconfirmed[0]!r}, but that did not repeat from a fresh start, so it "
                "may depend on timing or on the application's memory; accept that name if it is no bug"
            )
            return Verdict(NAME, Status.UNKNOWN, summary, {"unconfirmed": aimed.unconfirmed})
        untried = [in_words(note) for note in self._earlier() if note.fate == "untried"]
        if self._random is None and untried and not aimed.is_finished:
            return Verdict(NAME, Status.UNKNOWN, "; ".join([*untried, "only a whole search can say more"]))
        if gaps := aimed.planner.gaps():
            return Verdict(NAME, Status.VACUOUS, "; ".join(gaps), {"gaps": gaps})
        if self._random is None and not aimed.is_finished and not aimed.planner.covered:
            return Verdict(NAME, Status.VACUOUS, "the search ended before it had tried any race or crash")
        return None

    def _unconfirmed(self) -> list[str]:
        return [
            f"the search time ended before {self._name_of(suspect.cause)!r} was confirmed, so the next "
            f"command without a seed tries it first: {suspect.trial.summary}"
            for suspect in self._search.worst_suspects()
            if self._search.is_out_of_time
        ]

    def _remarks(self) -> list[Note]:
        """The notes of the runs and tries so far."""
        recorded = [self._own_run.result, *(finding.record for finding in self._search.findings)]
        notes = [note for result in recorded if result is not None for note in result.typed_notes]
        for trial in self._random.trials if self._random else ():
            notes += trial.evidence.notes
        for aimed in filter(None, (self._aimed, self._steps)):
            notes += aimed.remarks
        return notes

    def _runs(self) -> Counter[str]:
        runs = Counter([trial.status for trial in self._random.trials] if self._random else [])
        if self._own_run.result is not None:
            runs[self._own_run.result.status] += 1
        return runs

    def _earlier(self) -> list[EarlierFinding]:
        return self._reuse.notes() if self._reuse else []

    def _shown(self) -> list[Cause]:
        return [finding.record.cause for finding in self._search.findings if finding.record.cause]

    def _alike(self) -> list[Cause]:
        """The other names under which the tries have shown the findings."""
        findings = self._search.findings
        causes = [suspect.cause for finding in findings for suspect in (finding.suspect, *finding.alike)]
        return [cause for cause in dict.fromkeys(causes) if cause not in self._shown()]

    def _on_accepting(self) -> list[str]:
        """Says how to accept the findings, or does it."""
        if (planner := self._planner) is None:
            return []
        findings = self._search.findings
        shown = [(each.record.history, each.record.cause) for each in findings if each.record.cause]
        tries = [suspect.tried for each in findings for suspect in (each.suspect, *each.alike)]
        lacking = planner.additions(shown, [tried.history for tried in tries if tried is not None])
        if collision.collisions_in(remarks := self._remarks()) and not collision.acceptances(
            self._own, remarks
        ):
            lacking.append(Addition([collision.NAME]))
        if not (self._request.accept_all and lacking and planner.accepted_file):
            return planner.advice(lacking)
        append_names(planner.accepted_file, [name for addition in lacking for name in addition.names])
        added = f"these findings were added to {planner.accepted_file}, so the next command accepts them:"
        return [added, *(line for addition in lacking for line in addition.lines())]

    def _remember(self, is_whole: bool) -> None:
        """Only a search without a failure is continued, because a failure means that the code will change."""
        search = self._search
        if self._reuse is not None:
            unconfirmed = [suspect.cause for suspect in search.suspects]
            self._reuse.conclude([*self._shown(), *self._alike(), *unconfirmed], is_whole)
        self._memory.keep_findings(search, self._name_of)
        for part, aimed in (("", self._aimed), (OF_NODES, self._steps)):
            if self._continues and aimed is not None:
                is_over = aimed.is_finished or search.findings or search.suspects
                self._memory.keep_done(() if is_over else aimed.planner.done(), part)

    def _so_far(self) -> list[str]:
        """What an interrupted search has done."""
        lines = _sentences([*self._earlier(), *(self._aimed.notes() if self._aimed else ())])
        lines += _sentences(self._steps.notes() if self._steps else ())
        if runs := self._runs():
            statuses = ", ".join(f"{count:,} {status}" for status, count in runs.most_common())
            lines.append(f"{counted(runs.total(), 'random run')} ({statuses})")
        for finding in self._search.findings:
            lines.append(f"{finding.record.status}: {finding.suspect.trial.summary}")
        for suspect in self._search.worst_suspects():
            lines.append(f"not confirmed yet: {suspect.trial.summary}")
        if kept := len(self._memory.ledger.entries()):
            lines.append(f"the next command without a seed tries {counted(kept, 'kept failure')} first")
        return [*lines, *self._memory.notes]


def searched_near(result: Result, examiner: RecordingExaminer) -> Result:
    """A run that has left its script has not tried what it was asked to. So the holds and the failures of
    steps are tried anew for its operations, and the first one that fails replaces the result."""
    if not (result.valid and first_of(LeftScript, result.typed_notes)):
        return result
    plan, definition = result.plan, examiner.definition
    if (planner := planner_for(plan, definition, names_faults=False)) is None:
        return result
    aimed = AimedTries(plan, planner, Budget(processor_s=NEAR_S), is_only_near=True)
    aimed.search_near([op for op in result.history if op.type == "invoke"])
    player = Player(Tries(definition, is_simulated=plan.cluster in SIMULATED))
    search = Search([aimed], player, replace(examiner, shrink_s=None))
    search.run()
    if search.findings:
        note = "the schedule no longer fits the code, so this run was found near it"
        return with_notes(search.findings[0].record, note)
    return with_notes(result, *[f"near that schedule, {note}" for note in _sentences(aimed.notes())])


def _sentences(notes: Sequence[Note | str]) -> list[str]:
    return [in_words(note) if isinstance(note, Note) else note for note in notes]


def _on_exceptions(aimed: AimedTries, trials: Sequence[Trial]) -> list[str]:
    """The exceptions of the random runs have their notes already."""
    seen = {(error.kind, error.place) for trial in trials for error in trial.exceptions}
    new = [
        [error for error in errors if (error.kind, error.place) not in seen] for errors in aimed.exceptions
    ]
    return notes_of_search(new, FORBIDDING)


def _joined(of_search: Verdict, of_run: Verdict) -> Verdict:
    """The verdict of a run without a violation, with the verdict of its search as one more part."""
    if of_search.status is Status.VALID:
        return msgspec.structs.replace(of_run, parts=(*of_run.parts, of_search))
    status, summary = worst([of_search.status, of_run.status]), f"{of_search.checker}: {of_search.summary}"
    return Verdict(of_run.checker, status, summary, of_run.details, parts=(*of_run.parts, of_search))
