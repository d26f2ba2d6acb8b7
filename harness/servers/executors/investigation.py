"""Has the failures of one job sorted within its time, and records each new finding in a run of its own."""

from __future__ import annotations

import shutil
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Scripts, verb_of
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.runner.signals import Overdue, abandonment
from stormcellar.harness.one_run.analysis import node_crashes, node_errors
from stormcellar.harness.one_run.analysis.acceptance import accepted_texts
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.rounds import PlayedRound
from stormcellar.harness.search.shrink.namespaces import COPIES
from stormcellar.harness.servers.executors.assignment import OVERTIME_S, Knowledge
from stormcellar.harness.servers.executors.laboratory import Run, ScriptLaboratory, namespaces_in
from stormcellar.harness.servers.executors.proofs import SiblingFolders, causes_of, proof_of, with_only
from stormcellar.harness.servers.model.result import CaseResult
from stormcellar.harness.servers.sorting.experiments import Clue
from stormcellar.harness.servers.sorting.sorter import Inquiry, Sorter

SORTING_S: Final = 600.0
"""For the failures of one job."""
FIRST_TURN_S: Final = 60.0
"""For the experiments after a new case, unless the search's verdict depends on them. Its unshrunk findings
get jobs of their own, which share the time for repetitions."""
PROOF_S: Final = 2.0
"""The time that is kept for each proof, as long as no cluster has shown how long a run takes."""


class Investigation:
    """The experiments of one job. `proofs` has a result for each finding that they have brought, and
    `reported` the causes for which the job or its search has one."""

    def __init__(
        self, known: Knowledge, accept: Sequence[str], definition: Definition, folders: SiblingFolders
    ) -> None:
        defects = [each for each in known.defects if each.accepted_by in ("", *accept)]
        self.laboratory = ScriptLaboratory(definition, known.resting, self._note_run)
        self.sorter = Sorter(self.laboratory, defects, accept, known.is_red)
        self.proofs: list[CaseResult] = []
        self.reported = set(known.causes)
        self._known, self._accept, self._folders = known, accept, folders
        self._inquiries: Sequence[Inquiry] = ()
        self._crashes: list[Clue] = []
        self._fatal: set[tuple[str, str]] = set()

    def close(self) -> None:
        self.laboratory.nodes.close()

    def sort(self, inquiries: Sequence[Inquiry], end_s: float) -> None:
        """Afterwards, an inquiry only has a defect if that is accepted or has its proof."""
        self._inquiries, sorter = inquiries, self.sorter
        began_s = time.monotonic()
        end_s = min(end_s, began_s + SORTING_S)
        if self._accept and not self._known.is_red:  # the search's verdict depends on it
            end_s += OVERTIME_S
        with suppress(Overdue, ClusterError), abandonment.when(lambda: self._must_prove(began_s, end_s)):
            sorter.sort(inquiries, self._crashes)
        with abandonment.when(lambda: time.monotonic() >= end_s):
            for name, clue in list(sorter.discoveries.items()):
                self._prove(name, clue)
        present = {each.finding: each for each in sorter.defects}
        for inquiry in inquiries:
            if inquiry.defect is not None:
                inquiry.defect = present.get(inquiry.defect.finding)

    def added_to(self, result: CaseResult) -> CaseResult:
        """The job's result with all that the experiments have found."""
        traced = {(each.clue.script, each.defect) for each in self._inquiries if each.defect is not None}
        accepted = Counter(defect.accepted_by for _, defect in traced if defect.accepted_by)
        return replace(
            result,
            proofs=(*result.proofs, *self.proofs),
            defects=tuple(self.sorter.learned),
            recurrences=dict(Counter(defect.finding for _, defect in traced if not defect.accepted_by)),
            accepted=dict(accepted + Counter(result.accepted)),
        )

    def _must_prove(self, began_s: float, end_s: float) -> bool:
        runs_s = self.laboratory.cluster_runs_s
        can_wait = (self.sorter.is_red or not self._accept) and not self._known.wanted
        if can_wait and time.monotonic() >= began_s + FIRST_TURN_S:
            return True
        return time.monotonic() + len(self.sorter.discoveries) * min(runs_s, default=PROOF_S) >= end_s

    def _prove(self, name: str, clue: Clue) -> None:
        """A crash strikes all namespaces, so its proof only has one."""
        is_crash = name == clue.symptom
        blames_command = not any(each.is_general for each in self.sorter.learned if each.finding == name)
        scripts = Scripts(
            (clue.script,) * (1 if is_crash else COPIES), clue.symptom if blames_command else ""
        )
        folder, played = self._folders.new(), None
        with suppress(Overdue, ClusterError):
            abandonment.check_time()
            played = self.laboratory.play(clue.plan, scripts, folder)
        if played is not None and name in played.trial.causes:
            wanted = [cause for cause in causes_of(played) if str(cause) == name]
            self._keep_violations(played)
            proof = proof_of(with_only(played, wanted), is_shrunk=True)
            shown = [each.symptom for space in namespaces_in(played) for each in space.anomalies]
            copies = shown.count(clue.symptom), COPIES
            self.proofs.append(
                replace(proof, script=clue.script) if is_crash else replace(proof, copies=copies)
            )
            return
        parts = played.summary.verdict.parts if played and played.summary else ()
        if texts := accepted_texts([part for part in parts if part.checker == DUMPS and part.cause is None]):
            self.sorter.accept(name, texts[0])
        else:
            self.sorter.forget(name)
        if played is not None:
            self._keep_violations(played)
        shutil.rmtree(folder, ignore_errors=True)

    def _note_run(self, run: Run) -> None:
        """Keeps any new crash of an experiment, and has it shrunk if its script is known."""
        space = None if run.culprit is None else run.spaces.get(run.culprit)
        if space is None or not space.executed:
            self._keep_violations(run.played)
            return
        for name in self._keep_violations(run.played, verb_of(space.executed[-1].command))[:1]:
            if all(each.symptom != name for each in self._crashes):
                self._crashes.append(Clue(replace(run.played.plan, schedule=""), space.script, name))

    def _keep_violations(self, played: PlayedRound, verb: str = "") -> list[str]:
        """Returns those crashes and logged errors of a run that the search does not know. A job only takes
        one for each fatal `verb`, because each message may have another id."""
        new = [
            cause
            for cause in causes_of(played)
            if cause.checker in (node_crashes.NAME, node_errors.NAME)
            and str(cause) not in self._known.causes
            and (cause.checker, verb) not in self._fatal
        ]
        self._fatal.update((cause.checker, verb) for cause in new)
        if unreported := [cause for cause in new if str(cause) not in self.reported]:
            self.reported.update(map(str, unreported))
            self.proofs.append(proof_of(with_only(self._folders.keep(played), unreported)))
        return list(map(str, new))
