"""Counts what the texts of `--accept` have accepted in a job, and takes those failures off its result."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from stormcellar.checkers.dumps.namespaces import Anomaly
from stormcellar.checkers.dumps.records import verb_of
from stormcellar.checkers.kinds import causes
from stormcellar.checkers.verdict import Cause, Status, Verdict
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.one_run.analysis import node_crashes
from stormcellar.harness.one_run.analysis.acceptance import absorbed_names, accepted_texts
from stormcellar.harness.one_run.analysis.run_signatures import follows_from
from stormcellar.harness.one_run.analysis.signature import Signature, Trigger
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.servers.model.result import CaseResult


class Acceptances:
    """`absorbed` has each text with the name of each failure that it has accepted."""

    def __init__(self) -> None:
        self.counts = Counter[str]()
        self.absorbed: set[tuple[str, str]] = set()

    def add(self, text: str, name: str) -> None:
        self.counts[text] += 1
        self.absorbed.add((text, name))

    def add_run(self, verdicts: Sequence[Verdict]) -> None:
        """Adds what these checkers of a run have accepted."""
        self.counts.update(accepted_texts(verdicts))
        self.absorbed |= absorbed_names(verdicts)

    def added_to(self, result: CaseResult) -> CaseResult:
        counts = dict(self.counts + Counter(result.sorted.accepted))
        return result.with_sorted(accepted=counts, absorbed=result.sorted.absorbed | self.absorbed)


def resembles_accepted(anomalies: Sequence[Anomaly], texts: Sequence[str]) -> bool:
    """Whether only experiments can tell the anomalies of one namespace from an accepted bug. That is so if
    a text names any of their symptoms, alone or after one of the namespace's commands."""
    for anomaly in anomalies if texts else ():
        symptom = Cause(DUMPS, (anomaly.symptom,))
        verbs = {"", *map(verb_of, anomaly.script.commands)}
        if any(Signature(symptom, Trigger(command=verb)).named_by(texts) for verb in verbs):
            return True
    return False


def consequences(summary: RunSummary, names: Collection[str]) -> set[str]:
    """The causes in a run that only follow from the crashes among these."""
    violations = {str(cause): violation for cause, violation in causes(summary.verdict).items()}
    crashes = [
        each for name, each in violations.items() if name in names and each.checker == node_crashes.NAME
    ]
    return {
        name
        for name, violation in violations.items()
        if any(follows_from(violation, crash, summary.entries) for crash in crashes)
    }


def without_failures(result: CaseResult, summary: RunSummary, accepted: Collection[str]) -> CaseResult:
    """The result of a case whose last round has this summary, once experiments have accepted these causes.
    A crash has kept that round from checking its data, so only other rounds can then make the case valid."""
    gone, trial = {*accepted, *consequences(summary, accepted)}, result.trial
    failures = tuple([failure for failure in result.failures if failure.name not in gone])
    if failures == result.failures:
        return result
    if failures:
        violations = {failure.name: trial.violations[failure.name] for failure in failures}
        main = failures[0]
        trial = replace(
            trial, cause=main.name, reason=main.cause, summary=violations[main.name], violations=violations
        )
        return result.with_outcome(trial=trial, failures=failures, trigger="").with_evidence(script=None)
    sentence = "its only violation is an accepted one"
    status = Status.UNKNOWN if trial.reason and trial.reason.checker == node_crashes.NAME else Status.VALID
    rounds = list(result.coverage.rounds)
    for position, each in enumerate(rounds):
        if each.status == Status.INVALID.value:
            evidence = replace(each.evidence, gap="" if status is Status.VALID else sentence)
            rounds[position] = replace(each, status=status.value, summary=sentence, evidence=evidence)
    if any(each.status == Status.VALID.value for each in rounds):
        status = Status.VALID
    trial = replace(trial, status=status.value, cause="", reason=None, summary=sentence, violations={})
    result = result.with_outcome(trial=trial, failures=(), trigger="").with_evidence(script=None)
    return result.with_coverage(rounds=tuple(rounds))
