"""Which extra files are only left over, and which lines of a log a crash explains."""

import pytest

from stormcellar.checkers.serial.changes import Change, bare_name
from stormcellar.checkers.serial.files import is_orphan, is_stray_line
from stormcellar.checkers.serial.model import Difference

TABLE = "{data}/uploads/*"


def upload(stem):
    return Change(TABLE, "new", f"uploads/{stem}.png", {"name": f"uploads/{stem}.png", "contents": ""})


def row(stem):
    return Change("photos", "new", "id = 1", {"file": stem})


@pytest.mark.parametrize(
    ("rows", "usual_rows", "expected"),
    [
        ([], [row("1234-abcd")], True),
        ([row("5678abcd")], [row("1234abcd")], False),
        ([], [], False),
    ],
)
def test_extra_new_file(rows, usual_rows, expected):
    """Without rows that name them, the files are the data themselves."""
    extra = Difference(TABLE, "extra", "", upload("5678abcd").values, {})
    assert is_orphan(extra, [upload("5678abcd"), *rows], [upload("1234abcd"), *usual_rows]) == expected


@pytest.mark.parametrize(
    ("kind", "key", "is_answered", "expected"),
    [
        ("extra", "", True, True),
        ("missing", "", False, True),
        ("missing", "", True, False),
        ("missing", "audit.txt", False, False),
    ],
)
def test_line_after_a_crash(kind, key, is_answered, expected):
    assert is_stray_line(Difference("{data}/audit.txt", kind, key, {}, {}), is_answered) == expected


def test_ending_is_no_table():
    assert bare_name("{data}/audit.json") != bare_name("{data}/index.json")


@pytest.mark.parametrize("is_row_gone", [True, False])
def test_file_that_was_not_removed(is_row_gone):
    file = upload("5678abcd")
    got = [Change("photos", "gone", "id = 1", {}, row("5678abcd").values)] if is_row_gone else []
    assert is_orphan(Difference(TABLE, "extra", file.key, file.values, {}), got, []) == is_row_gone
