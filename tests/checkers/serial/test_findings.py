"""The words for a difference."""

import pytest

from stormcellar.checkers.serial.findings import describe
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
