"""The texts of values that a history cannot hold."""

import pytest

from stormcellar.harness.definitions.scenario.abbreviations import abbreviated


class Unprintable:
    def __repr__(self):
        raise ValueError


@pytest.mark.parametrize(
    ("value", "text"),
    [([object()], "[<object object>]"), ({}.get, "get"), (Unprintable(), "<Unprintable>"), (7, "7")],
)
def test_text_has_no_address(value, text):
    assert abbreviated(value) == text
