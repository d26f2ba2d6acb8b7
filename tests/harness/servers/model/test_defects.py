"""Which shrunk failures of dumps count as one bug."""

import pytest

from stormcellar.checkers.dumps.namespaces import Severity
from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.servers.model.defects import Defect, words_of

SEVERITIES = {"lost": Severity.LOST, "gained": Severity.RESURRECTED, "replicas": Severity.MISSING_AT_REPLICA}


def defect(symptom, commands, *earlier):
    script = Script(tuple(commands.split()))
    severity = SEVERITIES.get(symptom.split()[0], Severity.WRONG_VALUE)
    return Defect(
        symptom, severity, script, frozenset([symptom, *earlier]), words_of(script), frozenset(earlier)
    )


@pytest.mark.parametrize(
    ("first", "later", "is_same"),
    [
        (defect("lost *", "put"), defect("replicas differ at *", "put"), True),
        (defect("lost *", "put"), defect("gained */*", "put copy", "lost *"), True),
        (defect("lost *", "put"), defect("lost *", "add"), False),
        (defect("lost *", "put"), defect("gained *", "put purge"), False),
        (defect("changed count", "take"), defect("lost *", "take drop", "changed count"), False),
        (defect("changed count", "take"), defect("changed time", "take take", "changed count"), False),
    ],
)
def test_one_bug_is_one_defect(first, later, is_same):
    assert first.covers(later) == is_same


def test_defect_needs_its_commands():
    known = defect("lost *", "create put")
    assert known.explains("lost *", Script(("create", "add", "put")))
    assert not known.explains("lost *", Script(("create", "add")))
