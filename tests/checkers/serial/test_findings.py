"""The words for a difference."""

import pytest

from stormcellar.checkers.serial.findings import Harm, about_rows, describe
from stormcellar.checkers.serial.model import Difference
from stormcellar.checkers.serial.values import Mismatch


@pytest.mark.parametrize(
    ("start", "words"),
    [
        ("", "url is https://a.org/ instead of http://b.net/"),
        ("x" * 40, "url is https instead of http, url is //a.org/ instead of //b.net/"),
    ],
)
def test_short_text_is_shown_whole(start, words):
    pieces = [Mismatch(("t", "url"), "https", "http"), Mismatch(("t", "url"), "//a.org/", "//b.net/")]
    got, expected = {"url": f"{start}https://a.org/"}, {"url": f"{start}http://b.net/"}
    assert describe(Difference("t", "other", "id = 1", got, expected, pieces)) == f"t (id = 1): {words}"


@pytest.mark.parametrize(
    ("column", "got", "expected", "words"),
    [
        ("password", "pbkdf2$1$abc", "pbkdf2$1$xyz", "password differs"),
        ("password_hash", "", "pbkdf2$1$xyz", "password_hash is empty instead of ***"),
        ("api_key", "abc", "NULL", "api_key is *** instead of NULL"),
        ("settings", "{token: abc}", "absent", "settings is {token: ***} instead of absent"),
        ("url", "db://ann:abc@a", "db://ann:xyz@a", "url differs"),
        ("fencing_token", "1", "2", "fencing_token is 1 instead of 2"),
        ("token_type", "a", "b", "token_type is a instead of b"),
    ],
)
def test_secrets_are_left_out(column, got, expected, words):
    mismatches = [Mismatch(("t", column), got, expected)]
    found = Difference("t", "other", "id = 1", {column: got}, {column: expected}, mismatches)
    assert describe(found) == f"t (id = 1): {words}"


def test_extra_row_shows_no_secret():
    row = {"password": "abc", "name": "ann"}
    assert describe(Difference("t", "extra", "", row, {})) == "t has an extra row (name = ann)"
    assert describe(Difference("t", "extra", "token = abc", row, {})) == "t has an extra row (token = ***)"


def test_many_values_hide_no_row():
    value = Difference("a", "other", "", {"n": "x"}, {"n": "y"}, [Mismatch(("a", "n"), "x", "y")])
    rows = [Difference(table, "extra", "", {}, {}) for table in "bbbbbc"]
    found = about_rows("race", "", [value] * 5 + rows, [], Harm.DUPLICATE)
    assert [difference.table for difference in found.differences] == list("bbbbca")
