"""Turns the failed namespaces of a run into a few findings.

One bug fails dozens of namespaces, and harms none of the others. So the run continues past them. Afterwards,
the worst failure that no known defect explains is shrunk, which explains further ones, and so on.
"""

from __future__ import annotations

import dataclasses
import shutil
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.dumps.namespaces import (
    NO_RESULT,
    Anomaly,
    NamespaceHistory,
    is_among,
    namespaces_of,
)
from stormcellar.checkers.dumps.records import Scripts
from stormcellar.checkers.kinds import causes
from stormcellar.checkers.notes import Accepted, first_of
from stormcellar.checkers.verdict import Cause, Status, Verdict
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.runner.signals import Overdue, abandonment
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.rounds import CLUSTER, PlayedRound
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.shrink.namespaces import (
    AT_ONCE_MAX,
    COPIES,
    Smallest,
    plan_for,
    play_scripts,
    pool_of,
    shrink_together,
    without_moments,
)
from stormcellar.harness.servers.executors.assignment import Knowledge
from stormcellar.harness.servers.executors.cluster.failures import result_of_round
from stormcellar.harness.servers.executors.cluster.suspects import Suspect, suspects_of
from stormcellar.harness.servers.model.defects import Defect, words_of
from stormcellar.harness.servers.model.result import CaseResult, Suspicion, Timing
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

TURNS_MAX: Final = 3
"""The places of one symptom in a wave, counting a known defect as one. Once the search is red anyway, the
later waves of a run only take new symptoms, because other events find more than further forms do."""
WAVES_MAX: Final = 4
"""For one run. What is left after that has the symptom of a known defect, or is reported as it is."""
HANG_NS: Final = 10**9
"""A command that fails later than this is not shrunk, because each of many candidates would wait as long."""


@dataclass(eq=False)
class _FailedNamespace:
    """An anomaly that waits to be shrunk. `plan` gives a script the circumstances of this anomaly. Its own
    round's files are in `folder`."""

    anomaly: Anomaly
    plan: Plan
    played: PlayedRound
    folder: Path

    @property
    def hangs(self) -> bool:
        batch = self.anomaly.operation
        took_ns = batch.completion.time - batch.invoke.time if batch.completion else 0
        return self.anomaly.symptom.startswith(NO_RESULT) and took_ns > HANG_NS


class Triage:
    """The sorter of the failed namespaces of the run in `folder`, whose proofs go into folders beside that.
    `learned` are the new defects, including those that are accepted, and new forms of known ones. `unsorted`
    counts the failures with a known symptom for which there was no time."""

    def __init__(self, known: Knowledge, definition: Definition, folder: Path) -> None:
        self.learned: list[Defect] = []
        self.unsorted = 0
        self._known, self._definition, self._folder = known, definition, folder
        self._folders = (folder.with_name(f"{folder.name}.{number}") for number in count(1))
        self._failures: list[_FailedNamespace] = []
        self._pool: dict[str, set[str]] = {}
        self._suspects: dict[str, tuple[Suspect, Path]] = {}
        """One for each symptom, with the files of its round."""
        self._repeated: list[CaseResult] = []
        """The repetitions of suspects that have failed in another way than by their dumps."""

    def review(self, played: PlayedRound) -> Trial:
        """Takes over the suspects and the violations of dumps in a round, and returns its trial without
        them. Any other failure, such as a crash, explains the suspects."""
        spaces = _namespaces(played)
        trial = self._take_violations(played, spaces, self._folder)
        if played.summary is None or trial.status == Status.INVALID.value or self._known.wanted:
            return trial
        for suspect in suspects_of(played, spaces):
            is_known = str(_cause(suspect.symptom)) in self._known.causes
            is_explained = suspect.anomaly is not None and self._is_explained(suspect.anomaly)
            if not (is_known or is_explained or suspect.symptom in self._suspects):
                folder = _copy(self._folder, next(self._folders))
                save(dataclasses.replace(played.summary, run_dir=folder))
                self._suspects[suspect.symptom] = suspect, folder
        return trial

    def repeat_suspects(self) -> list[Suspicion]:
        """Called once the run's own cluster has stopped. Returns those that have not become failures."""
        suspicions = []
        for suspect, original in self._suspects.values():
            folder, status = next(self._folders), Status.UNKNOWN
            with suppress(Overdue, ClusterError):
                abandonment.check_time()
                status = self._judge_repetition(suspect.repeat(self._definition, folder), folder)
            shutil.rmtree(folder, ignore_errors=True)
            if status is Status.INVALID:
                shutil.rmtree(original, ignore_errors=True)
            elif summary := suspect.played.summary:
                sentence = summary.masking.within(suspect.summary)
                suspicions.append(Suspicion(sentence, original.name, status is Status.VALID))
        return suspicions

    def _judge_repetition(self, played: PlayedRound, folder: Path) -> Status:
        """It is also invalid if the user accepts its violation."""
        spaces = _namespaces(played)
        trial = self._take_violations(played, spaces, folder)
        if played.summary is not None and trial.status == Status.INVALID.value:
            kept = _copy(folder, next(self._folders))
            save(dataclasses.replace(played.summary, run_dir=kept))
            self._repeated.append(_proof(played._replace(trial=trial), kept))
            return Status.INVALID
        if any(space.anomalies for space in spaces):
            return Status.INVALID
        is_undecided = played.ends_run or any(space.undecided for space in spaces)
        return Status.UNKNOWN if is_undecided else Status.VALID

    def _take_violations(
        self, played: PlayedRound, spaces: Sequence[NamespaceHistory], folder: Path
    ) -> Trial:
        summary, trial = played.summary, played.trial
        if summary is None or not spaces or trial.status != Status.INVALID.value:
            return trial
        found = causes(summary.verdict)
        taken = [cause for cause in found if cause.checker == DUMPS and str(cause) != self._known.wanted]
        for space in spaces:
            for each in space.anomalies:
                if each.symptom == space.wanted_symptom and not self.learned:
                    symptoms = frozenset([other.symptom for other in space.anomalies])
                    self.learned.append(_defect(each, Smallest(each.script, symptoms)))
        anomalies = [each for space in spaces for each in space.anomalies if _cause(each.symptom) in taken]
        self._pool = self._pool or pool_of(spaces)
        self._add(played, [each for each in anomalies if not self._is_explained(each)], folder)
        handed_over = {_cause(each.symptom) for each in anomalies}
        return _only(trial, [cause for cause in found if cause not in handed_over], found)

    def proofs(self, end_s: float) -> list[CaseResult]:
        """Called once the run's own cluster has stopped. What does not come back is real all the same."""
        proofs = list(self._repeated)
        waiting = [each for each in self._failures if not each.hangs]
        unshrunk = [each for each in self._failures if each.hangs]
        with suppress(Overdue, ClusterError):
            for number in range(WAVES_MAX):
                is_decided = number > 0 and (self._known.is_red or bool(proofs))
                if not (wave := self._next_wave(waiting, unshrunk, 1 if is_decided else TURNS_MAX)):
                    break
                anomalies = [each.anomaly for each in wave]
                results = shrink_together(anomalies, wave[0].plan, self._definition, self._pool, end_s)
                shrunk = {
                    each: _defect(each.anomaly, result)
                    for each, result in zip(wave, results, strict=True)
                    if result
                }
                unshrunk += [each for each in wave if each not in shrunk]
                for failure, defect in sorted(shrunk.items(), key=lambda item: item[1].rank):
                    if not self._settle(failure, defect, proofs):
                        unshrunk.append(failure)
                waiting = [each for each in waiting if each not in wave]
        proofs += self._as_they_are(unshrunk, waiting)
        for folder in {each.folder for each in self._failures}:
            shutil.rmtree(folder, ignore_errors=True)
        return proofs

    @property
    def has_failures(self) -> bool:
        return bool(self._failures)

    @property
    def has_suspects(self) -> bool:
        return bool(self._suspects)

    @property
    def _defects(self) -> tuple[Defect, ...]:
        return (*self._known.defects, *self.learned)

    def _is_explained(self, anomaly: Anomaly) -> bool:
        return any(defect.explains(anomaly.symptom, anomaly.script) for defect in self._defects)

    def _add(self, played: PlayedRound, anomalies: Sequence[Anomaly], files: Path) -> None:
        """A second reading has the anomalies of its round again. Its own follow from the last round."""
        seen = {(each.anomaly.space, each.anomaly.symptom) for each in self._failures}
        if not (anomalies := [each for each in anomalies if (each.space, each.symptom) not in seen]):
            return
        folder = _copy(files, next(self._folders))
        for each in anomalies:
            anomaly = each._replace(script=without_moments(each.script)) if played.is_reread else each
            plan = plan_for(played.rounds.plans[-1], each.follows_fault)
            self._failures.append(_FailedNamespace(anomaly, plan, played, folder))

    def _worst(self, failures: Sequence[_FailedNamespace]) -> list[_FailedNamespace]:
        """The worst unexplained failure of each namespace, the worst and shortest of them first."""
        worst: dict[str, _FailedNamespace] = {}
        for each in sorted(
            failures, key=lambda each: (each.anomaly.severity, len(each.anomaly.script.commands))
        ):
            if not self._is_explained(each.anomaly):
                worst.setdefault(each.anomaly.space, each)
        return list(worst.values())

    def _next_wave(
        self, waiting: Sequence[_FailedNamespace], unshrunk: Sequence[_FailedNamespace], turns_max: int
    ) -> list[_FailedNamespace]:
        """Failures that can share their runs. New symptoms come first, and each gets one place before any
        gets two."""
        given_up = {each.anomaly.space for each in unshrunk}
        in_vain = {each.anomaly.symptom for each in unshrunk}
        turns = Counter({symptom for defect in self._defects for symptom in defect.symptoms})
        ranked = []
        for each in self._worst(waiting):
            if each.anomaly.space not in given_up and each.anomaly.symptom not in in_vain:
                turns[each.anomaly.symptom] += 1
                ranked.append((turns[each.anomaly.symptom], each))
        ranked.sort(key=lambda turn: turn[0])
        alike = [each for turn, each in ranked if each.plan == ranked[0][1].plan and turn <= turns_max]
        return alike[:AT_ONCE_MAX]

    def _settle(self, failure: _FailedNamespace, defect: Defect, proofs: list[CaseResult]) -> bool:
        """Records a new defect from a fresh start. Returns False if it does not show there."""
        if same := next((known for known in self._defects if known.covers(defect)), None):
            words = defect.words & same.words if same.name == defect.name else defect.words
            self.learned.append(replace(defect, words=words))
            return True
        folder, scripts = next(self._folders), Scripts((defect.script,) * COPIES, defect.symptom)
        has_shown = False
        try:
            played = play_scripts(failure.plan, scripts, self._definition, folder)
            has_shown = str(_cause(defect.name)) in played.trial.causes
        finally:
            if not has_shown:
                shutil.rmtree(folder, ignore_errors=True)
        if played.summary is None:
            return False
        if has_shown:
            save(played.summary)
            proofs.append(_proof(played, folder))
        is_accepted = any(
            part.checker == DUMPS and first_of(Accepted, part.notes) for part in played.summary.verdict.parts
        )
        if has_shown or is_accepted:
            self.learned.append(defect)
        return has_shown or is_accepted

    def _as_they_are(
        self, unshrunk: Sequence[_FailedNamespace], waiting: Sequence[_FailedNamespace]
    ) -> Iterator[CaseResult]:
        """One proof for each symptom, with the files of its own round."""
        known, reported = {symptom for defect in self._defects for symptom in defect.symptoms}, set[str]()
        for each in self._worst([*unshrunk, *waiting]):
            symptom, summary = each.anomaly.symptom, each.played.summary
            if is_among(symptom, known) and each not in unshrunk:
                self.unsorted += 1
            elif symptom not in reported and summary is not None:
                reported.add(symptom)
                folder = _copy(each.folder, next(self._folders))
                save(dataclasses.replace(summary, run_dir=folder))
                trial = _only(each.played.trial, [_cause(symptom)], causes(summary.verdict))
                yield replace(
                    _proof(each.played._replace(trial=trial), folder), is_shrunk=_is_shrunk(each.played)
                )


def _namespaces(played: PlayedRound) -> list[NamespaceHistory]:
    if played.summary is None or not played.plan.namespaces:
        return []
    return list(namespaces_of(played.summary.history, catalog.comparison_of(played.plan)).values())


def _is_shrunk(played: PlayedRound) -> bool:
    return any(space.wanted_symptom for space in _namespaces(played))


def _proof(played: PlayedRound, folder: Path) -> CaseResult:
    timing = Timing(rest_s=round(played.seconds, 2))
    result = replace(result_of_round(played), timing=timing, folder=folder.name)
    if (folder / SCHEDULE).is_file():  # the folder in which it was played may be gone
        return replace(result, plan=replace(played.plan, schedule=str(folder / SCHEDULE)))
    return result


def _defect(anomaly: Anomaly, smallest: Smallest) -> Defect:
    script, symptoms, earlier = smallest
    return Defect(anomaly.symptom, int(anomaly.severity), script, symptoms, words_of(script), earlier)


def _cause(kind: str) -> Cause:
    return Cause(DUMPS, (kind,))


def _copy(run: Path, target: Path) -> Path:
    """Copies the records and the logs of a round, without the folder of its running cluster."""
    shutil.rmtree(target, ignore_errors=True)
    with suppress(shutil.Error):  # such as a socket among the nodes' files
        shutil.copytree(run, target, symlinks=True, ignore=shutil.ignore_patterns(CLUSTER))
    return target


def _only(trial: Trial, kept: Sequence[Cause], found: dict[Cause, Verdict]) -> Trial:
    """The trial with these of the causes that were `found`."""
    if len(kept) == len(found):
        return trial
    if not kept:
        evidence = replace(trial.evidence, gap="")
        return replace(
            trial, status=Status.VALID.value, cause="", reason=None, violations={}, evidence=evidence
        )
    violations = {str(cause): trial.violations[str(cause)] for cause in kept}
    return replace(
        trial, cause=str(kept[0]), reason=kept[0], summary=violations[str(kept[0])], violations=violations
    )
