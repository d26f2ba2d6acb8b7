"""Runs one set-up step of a scenario. It is not part of the history, so its failure is a failure of the
run."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from stormcellar.checkers.history import Incident
from stormcellar.checkers.op_errors import is_op_timeout
from stormcellar.harness.core.interfaces.calls import Undecided
from stormcellar.harness.core.interfaces.cluster import ClusterError, Lost, TooSlow
from stormcellar.harness.core.runner.client_exceptions import recorded
from stormcellar.harness.core.runner.client_threads import SET_UP_S
from stormcellar.harness.definitions.database.event_loops import OtherLoop, needs_other_loop
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.scenario.performer import Context, MethodCall, watched_call


class UnusableStep(Exception):
    """The harness cannot continue with a step, for a reason that needs no traceback."""


async def run_function(
    title: str, function: Callable[[Node], Any], on_client: Callable[[Callable[[Node], Any]], Awaitable[Any]]
) -> None:
    """Like `run_step`, for a function that belongs to no scenario."""
    request = MethodCall(title, title, 0, {}, is_final=True)
    await run_step(
        title, lambda node, context: watched_call(partial(function, node), request, context), on_client
    )


async def run_step(
    title: str,
    call: Callable[[Node, Context], Any],
    on_client: Callable[[Callable[[Node], Any]], Awaitable[Any]],
) -> None:
    """Has `on_client` make the `call` in a client's thread. Raises `ClusterError` with the step's traceback,
    which is `TooSlow` if the step has waited in vain.

    The step's exceptions travel as results, because the client would repeat a call whose connection was
    refused, although the step's earlier requests may have had an effect."""
    incidents: list[Incident] = []
    is_too_slow = False

    def failure(error: Exception) -> str:
        nonlocal is_too_slow
        is_too_slow = _is_timeout(error)
        if isinstance(error, UnusableStep):
            return f"{title} failed: {error}"
        lines = [line for each in incidents if each.kind != "http-500" for line in each.lines]
        if not lines:
            return f"{title} failed: {error if isinstance(error, Undecided) else recorded(error)}"
        place = f" at {incidents[-1].place}" if incidents[-1].place else ""
        return "\n    ".join([f"{title} failed{place}: {incidents[-1].message}", *lines])

    async def later(result: Awaitable[Any]) -> str | None:
        try:
            await result
        except Exception as error:
            if needs_other_loop(error):
                raise
            return failure(error)
        return None

    def work(node: Node) -> Awaitable[str | None] | str | None:
        incidents.clear()
        try:
            result = call(node, Context(list, lambda _: None, incidents.append))
        except Exception as error:
            return failure(error)
        return later(result) if inspect.isawaitable(result) else None

    try:
        try:
            failed = await on_client(work)
        except OtherLoop:  # at its first `await`
            failed = await on_client(work)
    except Lost as error:
        is_too_slow = is_op_timeout(error)
        why = f"it was still running after {SET_UP_S:g} s" if is_too_slow else error
        failed = f"{title} did not finish: {why}"
    except Exception as error:
        failed = failure(error)
    if failed:
        raise TooSlow(failed) if is_too_slow else ClusterError(failed)


def _is_timeout(error: BaseException | None) -> bool:
    """Client libraries have exceptions of their own for timeouts, or wrap them."""
    if error is None:
        return False
    return any("Timeout" in kind.__name__ for kind in type(error).__mro__) or _is_timeout(error.__cause__)
