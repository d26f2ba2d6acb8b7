"""The names under which a user may have accepted a defect."""

from __future__ import annotations

from collections.abc import Sequence

from stormcellar.checkers.dumps.check import name_of, violation_of
from stormcellar.checkers.dumps.namespaces import Anomaly, same_symptoms
from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.one_run.analysis.acceptance import text_that_accepts


def accepted_by(texts: Sequence[str], script: Script, anomalies: Sequence[Anomaly]) -> str:
    """The text that accepts a shrunk script with these inseparable anomalies, or else an empty one.

    An earlier search may have named the bug after any of the worst ones, and may have met it on a single node
    or between replicas. A milder symptom does not count, so an accepted counter never excuses a loss."""
    worst = min(each.severity for each in anomalies)
    for anomaly in [each for each in anomalies if each.severity == worst]:
        for kind in (anomaly.symptom, *[name_of(each, script) for each in same_symptoms(anomaly.symptom)]):
            if text := text_that_accepts(texts, violation_of(anomaly, kind)):
                return text
    return ""
