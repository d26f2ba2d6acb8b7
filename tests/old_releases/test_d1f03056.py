"""The comparison of a change with its base still works as in d1f03056, whose own tests the first ones are."""

from types import SimpleNamespace

import pytest

from stormcellar.harness.races.ledger.comparison import Comparison
from stormcellar.harness.races.ledger.places import Exposure, OpenHazard, Rival
from stormcellar.harness.races.model.hazards import Hazard, Protection
from stormcellar.harness.races.model.records import PlaceRecord
from stormcellar.harness.races.batch.base import base_ledger
from stormcellar.harness.races.ledger.changes import Change
from stormcellar.harness.races.ledger.places import ledger_of
from stormcellar.harness.races.model.operations import SentWrite, Suite
from stormcellar.harness.races.model.records import BaseLedger
from tests.harness.races.planning.test_planning import operation

LOST, CHECKED, BACK = Hazard.READ_MODIFY_WRITE, Hazard.CHECKED_INCREMENT, Hazard.WRITE_BACK
DUPLICATE, REFUSED = Hazard.CHECK_THEN_INSERT, Hazard.REFUSED_DUPLICATE
OLD, NEW = operation("old", "old"), operation("new", "new")


def place(function="pay", text="save()", guards=(), **hazards):
    kinds = {globals()[name]: frozenset(columns) for name, columns in hazards.items()}
    return PlaceRecord("t", function, text, kinds, frozenset(guards))


def verdict(base, present, rival=NEW, is_written=True):
    """What the first hazard of the first present place has brought."""
    kind, columns = next(iter(present[0].hazards.items()))
    site = SimpleNamespace(table="t", function=present[0].function, text=present[0].text, line=1)
    hazard = OpenHazard(kind, site, (Exposure(OLD, columns, None, (Rival(rival, columns),)),))
    ledger = SimpleNamespace(places=[SimpleNamespace(record=record) for record in present])
    change = SimpleNamespace(operations={NEW.id}, is_new_text=lambda line: is_written)
    if (novelty := Comparison(ledger, base, change).novelty(hazard)) is None:
        return "old"
    return novelty.lost or ("uncompared" if novelty.is_uncompared else "new")


@pytest.mark.parametrize(
    ("base", "present", "expected"),
    [
        ([place(LOST="n")], [place(LOST="n")], "old"),
        ([place(LOST="n")], [place("renamed", "edited()", LOST="n")], "old"),
        ([place(LOST="n")], [place(text="update(F())", CHECKED="n")], "old"),
        ([place(DUPLICATE="n")], [place(REFUSED="n")], "old"),
        ([place(LOST="n")], [place(LOST="nm")], "new"),
        ([place(LOST="n")], [place("copy", LOST="n"), place(LOST="n")], "new"),
        ([place(guards=[(Protection.APPENDS, None)])], [place(DUPLICATE="n")], "new"),
        ([place(guards=[(Protection.OWN_COLUMNS, None)])], [place(LOST="n")], "new"),
        ([place(BACK="n")], [place(BACK="m")], "new"),
        ([place(REFUSED="n")], [place(DUPLICATE="n")], Protection.UNIQUE_INDEX),
        ([place(guards=[(Protection.ROW_LOCK, LOST)])], [place("moved", LOST="n")], Protection.ROW_LOCK),
        ([place(guards=[(Protection.LISTED_FIELDS, BACK)])], [place(BACK="n")], Protection.LISTED_FIELDS),
    ],
)
def test_hazard_against_its_base(base, present, expected):
    assert verdict(base, present) == expected


def test_guard_on_edited_line_stays():
    guard = [(Protection.COMPUTED, None)]
    present = [place(text="added()", LOST="m"), place(text="edited()", guards=guard)]
    assert verdict([place(guards=guard)], present) == "new"


def test_index_that_still_refuses_is_not_lost():
    base = [place(guards=[(Protection.OTHER_LOCK, DUPLICATE)], REFUSED="kn")]
    assert verdict(base, [place(DUPLICATE="n", REFUSED="kn")]) is Protection.OTHER_LOCK


def test_old_rival_needs_no_base():
    assert verdict([place(BACK="")], [place(BACK="m")], rival=OLD) == "old"


def test_unreached_old_code_is_uncompared():
    assert verdict([], [place(LOST="n")], is_written=False) == "uncompared"


def test_records_have_their_source(tmp_path):
    file = tmp_path / "views.py"
    file.write_text("def pay():\n    row.save(force=True)\n")
    write = SentWrite(((str(file), 2, "pay"),), "UPDATE t SET n = ?", frozenset("t"), 1, OLD.route, OLD.id)
    suite = Suite(operations=[OLD], writes=[write])
    record = PlaceRecord("t", "views.pay", "row.save(force=True)", {}, frozenset())
    assert base_ledger(suite, set(), False) == BaseLedger([record], early_tasks=[])
    line = ledger_of(suite).places[0].site.line
    assert Change({str(file): b"def pay():\n    row.save()\n"}, suite).is_new_text(line)
    assert not Change({str(file): b"def buy():\n    row.save(force=True)\n"}, suite).is_new_text(line)
