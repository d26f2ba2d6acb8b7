"""Each printed remedy cures its race if it is followed literally, also at the limit that the view guards."""

import re
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.harness.races.test_command import copy, run

pytestmark = [pytest.mark.real, pytest.mark.needs("postgres", "mounts")]

COMMAND = "python -m pytest --ds settings checks.py --races-strict --junitxml junit.xml"
LOCK_ROW = "Wherever you check or change the row, read it with select_for_update()"
LOCK_PARENT = "First of all, lock a row that both sides share, such as the parent, with select_for_update()"
REMEDIES = {
    "dispense": LOCK_ROW,
    "spend": LOCK_ROW,
    "redeem": "The lock (desk/views.py:",
    "rename": "Use save(update_fields=[...]).",
    "register": "Add a UniqueConstraint on (mail). The second insert then raises IntegrityError",
    "label": "Use get_or_create()",
    "admit": LOCK_PARENT,
    "schedule": LOCK_PARENT,
    "leave": LOCK_PARENT,
    "inspect": "Take the locks in the same order",
    "bill": "Make all of its changes in one transaction.",
}


def test_remedies_cure_their_races(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    copy("clinic")
    run(COMMAND, 1, REMEDIED="")
    blocks = [failure.text or "" for failure in ElementTree.parse("junit.xml").iter("failure")]
    by_view = {re.findall(r"A: POST /(\w+)", block)[0]: block for block in blocks}
    assert by_view.keys() == REMEDIES.keys()
    for view, remedy in REMEDIES.items():
        assert f"fix: {remedy}" in by_view[view]
    assert re.search(r"via dispense \(desk/views.py:\d+\) > take_dose \(", by_view["dispense"])
    page = Path("runs/races/report.html").read_text()
    assert "layers.py" not in "".join(blocks)
    assert "statements.txt" not in page
    assert "the duplicate of request 1" in page

    assert "No race was found" in run(COMMAND, 0, REMEDIED="1")
