"""Errors in the text of logs."""

import itertools
import json
import traceback

import pytest

from stormcellar import always, marks
from stormcellar.harness.one_run.analysis.log_errors import errors_in


def found(text, encoding="utf-8"):
    errors = errors_in(text.encode(encoding).splitlines(keepends=True))
    return [(error.kind, error.message, error.is_assertion, error.ended) for error in errors]


def logged(error, cause=None):
    try:
        raise error from cause
    except BaseException:
        return traceback.format_exc()


def raised(error):
    try:
        raise error
    except BaseException:
        return error


def stated(**fields):
    usual = {
        "hit": True,
        "assert_type": "always",
        "display_type": "Always",
        "message": "sum",
        "condition": False,
    }
    return json.dumps({"antithesis_assert": usual | fields})


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (logged(KeyError("k")), [("KeyError", "'k'", False, "")]),
        (logged(AssertionError()) * 2, [("AssertionError", "", True, "")] * 2),
        (logged(OSError("outer"), raised(KeyError(1))), [("OSError", "outer", False, "")]),
        (logged(OSError("outer"), raised(AssertionError("x"))), [("AssertionError", "x", True, "")]),
        (logged(ExceptionGroup("g", [raised(AssertionError("x"))])), [("AssertionError", "x", True, "")]),
        ("Exception in thread T:\n" + logged(KeyError(1)), [("KeyError", "1", False, "thread")]),
        (
            "Task exception was never retrieved\nfuture: f\n" + logged(KeyError(1)),
            [("KeyError", "1", False, "task")],
        ),
        (
            "ERROR:    " + logged(json.JSONDecodeError("é", "", 0)),
            [("json.decoder.JSONDecodeError", "é: line 1 column 1 (char 0)", False, "")],
        ),
        (
            "panic: index out of range\n\ngoroutine 1 [running]:\n",
            [("panic", "index out of range", False, "")],
        ),
        (
            "thread 'main' panicked at a.rs:2:5:\nassertion failed: x\n",
            [("panic", "assertion failed: x", True, "")],
        ),
        ("db: db.c:7: put: Assertion `n > 0' failed.\n", [("assertion", "n > 0", True, "")]),
        (stated(), [("sum", "", True, "")]),
        (stated(assert_type="reachability", display_type="Unreachable"), [("sum", "", True, "")]),
        (
            "\n".join(
                [stated(hit=False), stated(condition=True), stated(assert_type="sometimes"), stated()[:-9]]
            ),
            [],
        ),
        ("GET /AssertionError 200\nAssertionError: only words\nno panic: all is well\n", []),
    ],
    ids=itertools.count(),
)
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_errors_are_found(text, expected, line_end):
    assert found(text.replace("\n", line_end)) == expected


def test_traceback_cut_short():
    cut = logged(KeyError(1)).rpartition("KeyError")[0]
    assert found(f"{cut}starting again\n{logged(OSError('x'))}") == [("OSError", "x", False, "")]


def test_always_is_logged(tmp_path):
    with marks.failures_in(tmp_path / "log"):
        always(True, "holds")
        always([], 'the "sum"\nis right')
    assert found((tmp_path / "log").read_text()) == [('the "sum"\nis right', "", True, "")]
