"""Sees the coroutines that a scenario's method creates and never awaits, so that their assertions never run.

Python only warns about them, once for each line, and the warning is lost among the output of the clients. The
filters of `warnings` are shared by all threads, so we wrap the function through which Python issues it.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable
from contextvars import ContextVar
from functools import cache
from typing import Any

from stormcellar.harness.core.runner.client_exceptions import Place, is_own_file, place_in

on_unawaited: ContextVar[Callable[[str, Place], None] | None] = ContextVar("on_unawaited", default=None)
"""Gets the name of each such coroutine, and the user's line that created it."""


def watch_coroutines() -> None:
    """Makes the coroutines of this thread remember where they were created."""
    _wrap()
    if not sys.get_coroutine_origin_tracking_depth():
        sys.set_coroutine_origin_tracking_depth(1)


@cache
def _wrap() -> None:
    warn = warnings._warn_unawaited_coroutine  # type: ignore[attr-defined]

    def report_and_warn(coroutine: Any) -> None:
        if coroutine.cr_origin and (report := on_unawaited.get()) is not None:
            file, line, _ = coroutine.cr_origin[0]
            if is_own_file(file):
                report(coroutine.__qualname__, place_in(file, line))
        warn(coroutine)

    warnings._warn_unawaited_coroutine = report_and_warn  # type: ignore[attr-defined]
