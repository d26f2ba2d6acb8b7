"""Finds the failed assertion in whatever a scenario's method has raised, and describes other exceptions."""

from __future__ import annotations

import linecache
import sys
from itertools import islice
from traceback import walk_tb
from types import TracebackType
from typing import Final

from stormcellar.harness.core.runner.client_exceptions import is_of_the_client, message, name_of, place_in
from stormcellar.harness.definitions.scenario.assertions import Explained, explain, is_in_message

FRAMES_MAX: Final = 5
CHECKING_PACKAGES: Final = ("unittest", "_pytest")
"""Their functions raise on behalf of their caller, as do those that set `__tracebackhide__`."""


def failed_assertion(error: BaseException) -> Explained | None:
    """Explains the error if it means that a check has failed: an `AssertionError`, a failure of `pytest.fail`
    or `pytest.raises`, an exception in the message of a failing `assert`, or a group with one of those."""
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(failed_assertion, error.exceptions)), None)
    steps = _steps(error)
    if isinstance(error, AssertionError) or _is_failure_of_pytest(error):
        shown = [step for step in steps if not _is_hidden(step)] or steps
        return explain(error, shown[-1]) if shown else None
    for step in steps if isinstance(error, Exception) else ():
        if is_of_the_client(step.tb_frame) and is_in_message(step.tb_frame, _position(step)):
            lost = AssertionError(f"the assertion failed, and its message raised {_titled(error)}")
            return explain(lost, step)
    return None


def explain_exception(error: BaseException) -> Explained:
    """The traceback, with the user's own lines and the line that has raised the exception."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    frames = list(walk_tb(error.__traceback__))
    own = [(frame, line) for frame, line in frames if is_of_the_client(frame)][-FRAMES_MAX:]
    lines = []
    for frame, line in own + [last for last in frames[-1:] if last not in own]:
        file = frame.f_code.co_filename
        lines += [f"{place_in(file, line).short.rpartition('-packages/')[2]}: in {frame.f_code.co_name}"]
        lines += [f">   {linecache.getline(file, line).strip()}"]
    place = place_in(own[-1][0].f_code.co_filename, own[-1][1]).short if own else ""
    return Explained(place, _titled(error), [*lines, f"E   {_titled(error)}"], [])


def _titled(error: BaseException) -> str:
    return f"{name_of(error)}: {message(error)}".removesuffix(": ")


def _steps(error: BaseException) -> list[TracebackType]:
    steps, step = [], error.__traceback__
    while step is not None:
        steps.append(step)
        step = step.tb_next
    return steps


def _position(step: TracebackType) -> tuple[int, int]:
    """The line and the column at which the expression that raised begins."""
    line, _, column, _ = next(islice(step.tb_frame.f_code.co_positions(), step.tb_lasti // 2, None))
    return line or 0, column or 0


def _is_hidden(step: TracebackType) -> bool:
    frame = step.tb_frame
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    return package in CHECKING_PACKAGES or frame.f_locals.get("__tracebackhide__") is True


def _is_failure_of_pytest(error: BaseException) -> bool:
    """`pytest.xfail` raises a subclass, which is no failure."""
    return type(error) is getattr(sys.modules.get("_pytest.outcomes"), "Failed", None)
