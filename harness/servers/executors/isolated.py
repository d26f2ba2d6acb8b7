"""Calls a function in a process of its own, which is stopped at a deadline.

A run on real servers calls the user's client library, which may hang, leak threads or crash the interpreter.
None of that must end a search that lasts all night.
"""

from __future__ import annotations

import gc
import os
import signal
import time
import traceback
from collections.abc import Callable, Mapping
from contextlib import suppress
from multiprocessing import get_context
from multiprocessing.connection import Connection
from typing import Any, Final, TypeVar

from stormcellar.errors import Failed
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.search.player import prepare_worker

PRELOADED: Final = (
    "stormcellar.harness.servers.jobs.dispatch",
    "stormcellar.harness.cluster.hosts.cluster",
)
"""The processes are forks of one that has imported these modules, which saves each run a second or two."""
POLL_S: Final = 0.1
CLEAN_UP_S: Final = 90.0
"""The time in which a process must stop its nodes before it is killed. Its cluster then ends by itself."""

T = TypeVar("T")


class NoResult(Failed):
    """The process has hung or died."""


def call_isolated(
    function: Callable[[], T],
    limit_s: float,
    clean_up_s: float = CLEAN_UP_S,
    check: Callable[[], object] = lambda: None,
) -> T:
    """Raises `NoResult`, the exception of the function, or KeyboardInterrupt if the search is abandoned. It
    may be called in any thread. `check` is called all along, and stops the process by raising `Failed`."""
    check()
    context = get_context("forkserver")
    context.set_forkserver_preload(list(PRELOADED))
    dismissal, dismiss = context.Pipe(duplex=False)
    results, result = context.Pipe(duplex=False)
    process = context.Process(target=_serve, args=(function, dict(os.environ), dismissal, result))
    with dismiss, results:
        with dismissal, result:
            process.start()
        deadline = time.monotonic() + limit_s
        objection = None
        try:
            while not (results.poll(POLL_S) or abandonment.is_requested or time.monotonic() > deadline):
                check()
        except Failed as failure:
            objection = failure
        is_late = not results.poll()
        if is_late:
            with suppress(OSError):
                dismiss.send(None)
        outcome: Any = None
        with suppress(EOFError):
            outcome = results.recv() if results.poll(clean_up_s) else None
        if outcome is None or is_late:
            process.kill()
        process.join()
    abandonment.check()
    if objection is not None:
        raise objection
    if is_late:
        raise NoResult(f"it was still going after {limit_s:g} s, so it was stopped")
    if outcome is None:
        raise NoResult(f"its process exited unexpectedly, with status {process.exitcode}")
    value, error = outcome
    if error is not None:
        raise error
    return value  # type: ignore[no-any-return]


def _serve(
    function: Callable[[], Any], environment: Mapping[str, str], dismissal: Connection, result: Connection
) -> None:
    os.setsid()  # only the search decides what happens at Ctrl-C
    gc.freeze()  # a collection would visit, and so copy, everything that was imported before the fork
    os.environ.clear()
    os.environ.update(environment)
    prepare_worker(dismissal)
    outcome: tuple[Any, BaseException | None]
    try:
        outcome = function(), None
    except (Exception, KeyboardInterrupt) as error:
        if not isinstance(error, Failed):  # its traceback does not survive the way to the search
            error.add_note(traceback.format_exc())
        outcome = None, error
    signal.signal(signal.SIGUSR1, signal.SIG_IGN)
    result.send(outcome)
    os._exit(0)  # a client's thread may never end
