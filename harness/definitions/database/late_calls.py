"""Limits the calls of clients that go on after their timeout, as each keeps a thread and a connection."""

from __future__ import annotations

from math import inf
from typing import Final, Protocol

import trio

from stormcellar.checkers.op_errors import RAISE_OP_TIMEOUT, SET_TIMEOUT
from stormcellar.harness.core.interfaces.cluster import Lost, NotSent

LATE_MAX: Final = 50
PAUSE_S: Final = 1.0


def gave_up(node: str, timeout_s: float) -> Lost:
    """The error of a call that the harness has abandoned, which must not look like the client's timeout."""
    limit = f"{timeout_s:.3g} s, the harness's op_timeout"
    return Lost(f"no answer from {node} within {limit}; to wait longer, {RAISE_OP_TIMEOUT}")


class LateCall(Protocol):
    def done(self) -> bool: ...


class LateCalls:
    """The late calls to one node. While there are `LATE_MAX`, and the node does not answer, one call in each
    `PAUSE_S` is let through."""

    def __init__(self) -> None:
        self._calls: list[LateCall] = []
        self._next_s = -inf

    def add(self, call: LateCall) -> None:
        self._calls.append(call)
        self._next_s = trio.current_time() + PAUSE_S

    def answered(self) -> None:
        """The node answers, so further calls may be sent."""
        self._next_s = -inf

    def check(self) -> None:
        """Raises `NotSent` if no call may be sent now."""
        self._calls = [call for call in self._calls if not call.done()]
        now = trio.current_time()
        if len(self._calls) < LATE_MAX or now >= self._next_s:
            return
        raise NotSent(f"{len(self._calls)} calls go on after --op-timeout; raise that, or {SET_TIMEOUT}")
