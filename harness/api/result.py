"""The result of `stormcellar.run`."""

from __future__ import annotations

import textwrap
from collections import Counter
from dataclasses import dataclass, field, replace
from io import StringIO
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast

from stormcellar.checkers.history import Op
from stormcellar.checkers.incidents.rows import IncidentRow
from stormcellar.checkers.notes import Note
from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Cause, Status, Verdict, deciding
from stormcellar.errors import Failed
from stormcellar.harness.api.caller import Caller
from stormcellar.harness.api.options import seconds_of
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan, replay_command
from stormcellar.harness.core.records.rounds import first_failed
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.stored_history import StoredHistory
from stormcellar.harness.one_run.analysis.evidence import Evidence
from stormcellar.harness.one_run.analysis.notes import in_words
from stormcellar.harness.one_run.analysis.summary import FAILED, RunSummary
from stormcellar.harness.one_run.assembly.catalog import has_random_runs
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.report.books import Books
from stormcellar.harness.one_run.report.checked_file import render_check
from stormcellar.harness.one_run.report.counterexample import counterexamples
from stormcellar.harness.one_run.report.explanation.of_run import explanation_of, is_users
from stormcellar.harness.one_run.report.explanation.text import as_text
from stormcellar.harness.one_run.report.fault_table import ledger_table
from stormcellar.harness.overlaps.diagnosis.value import Explanation
from stormcellar.harness.search.shrink.serializing import with_tested_patterns
from stormcellar.harness.search.shrink.smallest import Shrinking, shrink
from stormcellar.terminal import Console

SHRINK_S: Final = 60.0
TRIES: Final = 2
TELLING: Final = frozenset({"status", "verdict", "failures", "smallest", "shrink"})
"""The attributes through which a program learns the outcome. `valid`, `cause` and `text` use them."""


@dataclass(frozen=True, slots=True, repr=False)
class Result:
    """The outcome of a run, or of the run that decided a search.

    `history` has all events, and `ledger` each fault with the evidence of its effect. `failures` are the
    reasons why the run was no proper test, such as a node that exited by itself. `path` is the run directory.
    After a search, `runs` counts its runs by status, and `smallest` is the shrunk failure. `digest` is the
    SHA-256 of the history. The counts in `runs` do not include aimed tries. `verdict` has the verdicts of all
    checkers, `plan` the settings of the run, and `notes` sentences about anything else that you should know.
    The history of a run in rounds stays in its file: a loop reads it event by event, and an index loads it.

    A result is true only if it is valid, so `assert result` is the same as `assert result.valid`. The
    exception is `smallest`, so that `if result.smallest:` asks whether there is a shrunk run."""

    verdict: Verdict
    history: list[Op]
    ledger: list[FaultEntry]
    failures: tuple[str, ...]
    notes: tuple[str, ...]
    path: Path
    plan: Plan
    _definition: Definition
    _caller: Caller
    runs: Counter[str] = field(default_factory=Counter)
    smallest: Result | None = None
    digest: str = ""
    others: tuple[Result, ...] = ()
    """The further failures of a search with `keep_going`."""
    typed_notes: tuple[Note, ...] = ()
    """The notes that a program can tell apart by their classes, whereas `notes` has sentences."""
    incidents: tuple[IncidentRow, ...] = field(default=(), kw_only=True)
    """What each fault has cost a database, and each outage or change of the leader without a fault."""
    _evidence: Evidence = field(default_factory=Evidence)
    _explanation: Explanation | None = None
    """None unless the run is invalid, and has recorded the steps of its programs."""
    _untested: RunSummary | None = None
    """The run, while its explanation is still to be tested. That is needless if it gets shrunk."""
    _is_smallest: bool = False
    _of_call: tuple[str, ...] = ()
    """Those of the notes that concern the whole call of `run`, so that they are shown with the shrunk run."""
    _books: Books | None = None
    """What has become of each write of a journey."""
    _asked: set[str] = field(default_factory=set, init=False, compare=False)
    """Those of `TELLING` that have been read, so that a test cannot ignore a failure."""

    def __bool__(self) -> bool:
        return self.valid or self._is_smallest

    if not TYPE_CHECKING:  # which would allow any attribute

        def __getattribute__(self, name: str) -> Any:
            if name in TELLING:
                self._asked.add(name)
            return object.__getattribute__(self, name)

    @classmethod
    def of(cls, run: RunSummary, definition: Definition, caller: Caller) -> Result:
        """Raises KeyboardInterrupt for a run that the user has interrupted."""
        was_stopped = run.plan.stop_on_violation and run.verdict.status is Status.INVALID
        if run.interrupted_s is not None and not was_stopped:
            raise KeyboardInterrupt
        notes = (*run.warnings, *run.notes)
        stored = StoredHistory(RunDir(run.run_dir).history, must_exist=True)
        history = cast(list[Op], stored) if run.rounds else list(run.history)
        recorded = history, list(run.entries), tuple(run.failures), notes
        made = cls(run.verdict, *recorded, run.run_dir, run.plan, definition, caller, digest=run.digest)
        made = replace(made, typed_notes=tuple(run.typed_notes), incidents=tuple(run.incidents))
        explanation = explanation_of(run)
        return replace(made, _explanation=explanation) if explanation.rows else made

    @property
    def status(self) -> str:
        """`valid`, `invalid`, `unknown` (a checker gave up), `vacuous` (the run proves nothing, for example
        because a fault had no effect), or `failed`."""
        return FAILED if self.failures else self.verdict.status.value

    @property
    def valid(self) -> bool:
        return self.status == Status.VALID.value

    @property
    def cause(self) -> Cause | None:
        """The checker that found a violation, and its kinds. None unless the history is invalid."""
        return self.verdict.cause

    @property
    def seed(self) -> int:
        return self.plan.seed

    @property
    def report(self) -> Path:
        """The path of the HTML report."""
        return RunDir(self.path).report

    @property
    def command(self) -> str:
        """The command that repeats the run."""
        return replay_command(self.plan)

    def counts(self, f: str) -> dict[str, int]:
        """Returns how many operations of this name were `ok`, `fail` and `info`."""
        kinds = Counter(op.type for op in self.history if op.f == f)
        return {kind: kinds[kind] for kind in ("ok", "fail", "info")}

    def shrink(self, time_limit: float | str = SHRINK_S, tries: int = TRIES) -> Result:
        """Returns the smallest run that it finds within `time_limit`, and that fails for the same reason.
        Each smaller run gets `tries` chances to fail.

        Raises `InvalidInput` if this run has no violation, and `Failed` if it does not fail again."""
        how = Shrinking(
            self._definition,
            tries,
            seconds_of("time_limit", time_limit),
            self._caller.new_directory,
            plays_original=True,
        )
        found = shrink(first_failed(RunDir(self.path)) or RunDir(self.path), how)
        if found is None:
            raise Failed(f"{self.path} did not fail again for the same reason: raise tries or time_limit")
        return replace(Result.of(found, self._definition, self._caller), runs=self.runs)

    @property
    def summary(self) -> str:
        """One line on the evidence behind the verdict: how many operations succeeded, and which faults took
        effect."""
        verdict = _unseen(self).verdict
        ended = Counter(op.type for op in self.history if is_users(op, verdict))
        rests_on = [f"{ended['ok']:,} of {ended['invoke']:,} operations succeeded"]
        if verdict.parts and not has_random_runs(self._definition.workload):
            rests_on = [verdict.parts[0].summary if verdict.status is Status.VALID else verdict.summary]
        if failures := _unseen(self).failures:
            rests_on = [failures[0].partition("\n")[0]]
        injected = Counter(entry.asked or entry.fault for entry in self.ledger)
        effective = Counter(entry.asked or entry.fault for entry in self.ledger if entry.observed)
        rests_on += [f"{name} took effect {effective[name]} of {injected[name]} times" for name in injected]
        rests_on += [words for part in verdict.parts for words in part.details.get("uncaught", ())]
        if self.runs.total() > 1:
            statuses = ", ".join(f"{count:,} {status}" for status, count in self.runs.most_common())
            return f"{self.runs.total():,} runs ({statuses}); in this one, {'; '.join(rests_on)}"
        return "; ".join(rests_on)

    @property
    def text(self) -> str:
        """The verdict with its reasons and the faults, for a terminal. It shows the shrunk run if there is
        one."""
        shown, width = self.smallest or self, self._caller.width
        console = Console(file=StringIO(), width=width, color_system=None)

        def say(*lines: str) -> None:
            for line in lines:
                console.print(line, markup=False, highlight=False, soft_wrap=True)

        for failure in shown.failures:
            sentence, *traceback = failure.split("\n    ")
            say(f"failed   {sentence}", *[f"         {line}" for line in traceback])
        if shown._explanation is not None and not shown.failures:
            say(*as_text(shown._explanation, width).splitlines())
            for place, part in enumerate(deciding(Status.INVALID, shown.verdict.parts)):
                if any(not found.needs_steps for found in counterexamples(part)):
                    say("")
                    render_check(console, part.checker, part)
                elif place:  # the headline has the first one
                    say(f"{part.status.value}  {part.checker}  {part.summary}")
        elif shown.history or not shown.failures:
            is_shrunk = bool(shown.plan.schedule) and shown.status == Status.INVALID.value
            for part in shown.verdict.parts:
                if not is_shrunk or part.status is Status.INVALID:  # the others have too little to judge
                    render_check(console, part.checker, part)
            if shown.ledger:
                console.print("", ledger_table(shown.ledger), sep="\n")
        for other in self.others:
            kept = _unseen(other).smallest or other
            places = [excerpt.place for excerpt in kept._explanation.excerpts] if kept._explanation else []
            say("", f"Another failure is explained in {kept.report}:")
            say(*textwrap.wrap(reason_of(other), width, initial_indent="  ", subsequent_indent="  "))
            if places:
                say(f"  see {', '.join(places)}")
        shrunk = [f"Shrunk from {_size(self)} to {_size(shown)}."] if shown.path != self.path else []
        say(
            "",
            *shrunk,
            *dict.fromkeys((*shown.notes, *self._of_call)),
            f"seed {shown.seed}",
            f"kept in {shown.path}; see report.html",
            *books_line(self),
        )
        assert isinstance(console.file, StringIO)
        return console.file.getvalue()

    def __repr__(self) -> str:
        return f"<chaos run: {reason_of(self)}>"


def with_notes(result: Result, *notes: Note | str) -> Result:
    """Adds notes that concern the whole call of `run`."""
    typed = [note for note in notes if isinstance(note, Note)]
    sentences = [in_words(note) if isinstance(note, Note) else note for note in notes]
    return replace(
        result,
        notes=(*result.notes, *sentences),
        typed_notes=(*result.typed_notes, *typed),
        _of_call=(*result._of_call, *sentences),
    )


def with_tested_explanation(result: Result) -> Result:
    if result._untested is None or result._explanation is None:
        return result
    run = with_tested_patterns(result._untested, result._definition)
    typed_notes = (*result.typed_notes, *run.typed_notes[len(result._untested.typed_notes) :])
    return replace(result, typed_notes=typed_notes, _explanation=explanation_of(run), _untested=None)


def reason_of(result: Result) -> str:
    """The status with its reason."""
    result = _unseen(result)
    shown = _unseen(result.smallest or result)
    reason = shown.verdict.summary if shown._explanation is None else shown._explanation.headline
    return f"{result.status}: {'; '.join(result.failures or shown.failures or (reason,))}"


def books_line(result: Result) -> list[str]:
    """The numbers of a journey's writes, with which its output ends. Other tests have no such line."""
    return [] if result._books is None else [result._books.summary()]


def is_ignored(result: Result) -> bool:
    """Whether the result is not valid, and the program has not asked for its outcome."""
    return not result._asked and not _unseen(result).valid


def _unseen(result: Result) -> Result:
    """A copy, so that our own reading does not count as the program's."""
    asked = set(result._asked)
    made = replace(result)
    result._asked.intersection_update(asked)
    return made


def _size(result: Result) -> str:
    verdict = _unseen(result).verdict
    operations = sum(op.type == "invoke" and is_users(op, verdict) and not op.final for op in result.history)
    faults = counted(len(result.ledger), "fault") if result.ledger else "no faults"
    return f"{counted(operations, 'operation')} and {faults}"
