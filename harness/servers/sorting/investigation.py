"""Has the failures of one job sorted within its time, and records each new finding in a run of its own."""

from __future__ import annotations

import shutil
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Scripts, verb_of
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.runner.signals import Overdue, abandonment
from stormcellar.harness.one_run.analysis.acceptance import accepted_texts
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.rounds import PlayedRound
from stormcellar.harness.search.shrink.namespaces import COPIES
from stormcellar.harness.servers.executors.acceptances import Acceptances
from stormcellar.harness.servers.executors.assignment import OVERTIME_S, SORTING_S, Knowledge
from stormcellar.harness.servers.executors.proofs import (
    SiblingFolders,
    causes_of,
    namespaces_in,
    proof_of,
    with_only,
)
from stormcellar.harness.servers.model.failure import Failure
from stormcellar.harness.servers.model.result import CaseResult, FailedScript
from stormcellar.harness.servers.sorting.crashes import CrashCollector
from stormcellar.harness.servers.sorting.experiments import Clue
from stormcellar.harness.servers.sorting.laboratory import ScriptLaboratory
from stormcellar.harness.servers.sorting.sorter import Inquiry, ShrunkCrash, Sorter

FIRST_TURN_S: Final = 60.0
"""For the experiments of a job that has played a case, unless the search's verdict depends on them."""
PROOF_S: Final = 2.0
"""The time that is kept for each proof, as long as no cluster has shown how long a run takes."""


class Investigation:
    """The experiments of one job. `proofs` has a result for each finding that they have shrunk."""

    def __init__(
        self, known: Knowledge, accept: Sequence[str], definition: Definition, folders: SiblingFolders
    ) -> None:
        defects = [each for each in known.defects if each.accepted_by in ("", *accept)]
        self.crashes = CrashCollector(known, folders)
        self.laboratory = ScriptLaboratory(definition, known.resting, self.crashes.note_run)
        self.sorter = Sorter(self.laboratory, defects, accept, known.is_red)
        self.proofs: list[CaseResult] = []
        self._known, self._accept, self._folders = known, accept, folders
        self._inquiries: Sequence[Inquiry] = ()

    def close(self) -> None:
        self.laboratory.nodes.close()

    def sort(self, inquiries: Sequence[Inquiry], end_s: float, is_first_turn: bool = True) -> None:
        """Afterwards, an inquiry only has a defect if that is accepted or has its proof."""
        self._inquiries, sorter = inquiries, self.sorter
        began_s = time.monotonic()
        end_s = min(end_s, began_s + SORTING_S)
        turn_end_s = began_s + FIRST_TURN_S if is_first_turn else end_s
        if self._accept and not self._known.is_red:  # the search's verdict depends on it
            end_s += OVERTIME_S
        with suppress(Overdue, ClusterError), abandonment.when(lambda: self._must_prove(turn_end_s, end_s)):
            sorter.sort(inquiries, self.crashes.clues)
        with abandonment.when(lambda: time.monotonic() >= end_s):
            for crash in sorter.crashes:
                self._prove_crash(crash)
            for name, clue in list(sorter.discoveries.items()):
                self._prove(name, clue)
        present = {each.finding: each for each in sorter.defects}
        for inquiry in inquiries:
            if inquiry.defect is not None:
                inquiry.defect = present.get(inquiry.defect.finding)

    def added_to(self, result: CaseResult) -> CaseResult:
        """The job's result with all that the experiments have found."""
        traced = {(each.clue.script, each.defect) for each in self._inquiries if each.defect is not None}
        acceptances, crashes = Acceptances(), []
        for _, defect in traced:
            if defect.accepted_by:
                acceptances.add(defect.accepted_by, defect.finding)
        for proof in self.crashes.proofs:
            if all(self.accepts(failure) for failure in proof.failures):
                shutil.rmtree(self._folders.parent / proof.evidence.folder, ignore_errors=True)
            else:
                crashes.append(proof)
        result = replace(acceptances.added_to(result), proofs=(*result.proofs, *crashes, *self.proofs))
        return result.with_sorted(
            defects=tuple(self.sorter.learned),
            recurrences=dict(Counter(defect.finding for _, defect in traced if not defect.accepted_by)),
        )

    def open_crashes(self) -> list[Clue]:
        """Those that are not shrunk yet."""
        done = [*self.sorter.harmless, *[crash.original for crash in self.sorter.crashes]]
        return [clue for clue in self.crashes.clues if clue not in done]

    def accepts(self, failure: Failure) -> bool:
        """Whether the experiments have traced a crash to accepted commands alone."""
        sorter = self.sorter
        return self.crashes.is_accepted(failure.signature, sorter.vocabulary.by_verb, sorter.harmless)

    def _must_prove(self, turn_end_s: float, end_s: float) -> bool:
        runs_s = self.laboratory.cluster_runs_s
        can_wait = (self.sorter.is_red or not self._accept) and not self._known.wanted
        if can_wait and time.monotonic() >= turn_end_s:
            return True
        owed = len(self.sorter.discoveries) + len(self.sorter.crashes)
        return time.monotonic() + owed * min(runs_s, default=PROOF_S) >= end_s

    def _prove(self, name: str, clue: Clue) -> None:
        blames_command = not any(each.is_general for each in self.sorter.learned if each.finding == name)
        folder = self._folders.new()
        played = self._play(
            clue, Scripts((clue.script,) * COPIES, clue.symptom if blames_command else ""), folder
        )
        if played is not None and name in played.trial.causes:
            shown = [each.symptom for space in namespaces_in(played) for each in space.anomalies]
            proof = _proof(played, name)
            script = FailedScript(
                proof.evidence.commands or clue.script, None, shown.count(clue.symptom), COPIES
            )
            self.proofs.append(proof.with_evidence(script=script))
            return
        parts = played.summary.verdict.parts if played and played.summary else ()
        if texts := accepted_texts([part for part in parts if part.checker == DUMPS and part.cause is None]):
            self.sorter.accept(name, texts[0])
        else:
            self.sorter.forget(name)
        shutil.rmtree(folder, ignore_errors=True)

    def _prove_crash(self, crash: ShrunkCrash) -> None:
        """A crash strikes all namespaces, so its proof only has one."""
        clue, folder = crash.clue, self._folders.new()
        played = self._play(clue, Scripts((clue.script,), clue.symptom), folder)
        if played is None or clue.symptom not in played.trial.causes:
            if played is not None and self.crashes.note_accepted(played):
                self.sorter.harmless.append(crash.original)
            shutil.rmtree(folder, ignore_errors=True)
            return
        proof = _proof(played, clue.symptom)
        (failure,) = proof.failures
        assert failure.signature is not None
        trigger = replace(
            failure.signature.trigger, command=verb_of(clue.script.commands[-1]), is_confirmed=True
        )
        if crash.is_general:
            trigger = replace(trigger, command="")
        failure = replace(failure, signature=failure.signature.with_trigger(trigger))
        self.proofs.append(
            proof.with_outcome(failures=(failure,)).with_evidence(script=FailedScript(clue.script))
        )

    def _play(self, clue: Clue, scripts: Scripts, folder: Path) -> PlayedRound | None:
        played = None
        with suppress(Overdue, ClusterError):
            abandonment.check_time()
            played = self.laboratory.play(clue.plan, scripts, folder)
        if played is not None:
            self.crashes.keep(played)
        return played


def _proof(played: PlayedRound, name: str) -> CaseResult:
    return proof_of(
        with_only(played, [each for each in causes_of(played) if str(each) == name]), is_shrunk=True
    )
