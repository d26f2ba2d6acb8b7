"""Errors are read as the histories of all releases have them."""

import pytest

from stormcellar.checkers.op_errors import ErrorKind, kind_of, raised_in, without_prefix


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        ("assertion failed: x", ErrorKind.ASSERTION),
        ("declined: x", ErrorKind.DECLINED),
        ("garbled: x", ErrorKind.GARBLED),
        ("exception: x", ErrorKind.EXCEPTION),
        ("refusal: x", ErrorKind.REFUSAL),
        ("no value: x", ErrorKind.NO_VALUE),
        ("a client function x", ErrorKind.MISTAKE),
    ],
)
def test_stored_prefix_gives_the_kind(error, kind):
    assert (kind_of(error), without_prefix(error)) == (kind, "x")
    assert kind_of(f"n1: {error}") is kind_of([error]) is None


def test_exception_has_its_place():
    raised = raised_in("exception: KeyError: 'a' (client.py, line 12)")
    assert raised == (ErrorKind.EXCEPTION, "KeyError", "'a'", "client.py", 12)
