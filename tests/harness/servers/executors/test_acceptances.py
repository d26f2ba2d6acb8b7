"""A failed namespace that there was no time to sort must not bring an accepted bug back under a new name."""

import pytest

from stormcellar.checkers.dumps.namespaces import Anomaly, Severity
from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.servers.executors.acceptances import resembles_accepted


@pytest.mark.parametrize(
    ("text", "resembles"),
    [
        ("dumps: lost list/*", True),
        ("dumps: changed length after LPOP", True),
        ("dumps: changed length after RPOP", False),
        ("dumps: lost hash/* after LPOP", False),
    ],
)
def test_namespace_resembles_accepted_bug(text, resembles):
    script = Script(("RPUSH l a b", "LPOP l"))
    anomalies = [
        Anomaly(min(Severity), symptom, "", "ns1", script, True, None)
        for symptom in ("lost list/*", "changed length")
    ]
    assert resembles_accepted(anomalies, [text]) == resembles
