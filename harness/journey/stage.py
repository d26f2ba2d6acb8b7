"""The running service, as a journey's clients see it: they send requests, wait for its jobs, and read and
restore its databases."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

from stormcellar.harness.datastores.base import State
from stormcellar.harness.journey.differences import Play
from stormcellar.harness.journey.messages import Request
from stormcellar.harness.journey.rows import Change, Contents, changes
from stormcellar.harness.journey.transports import SocketTransport
from stormcellar.harness.runner.patience import sleep_patiently
from stormcellar.harness.systems.node import Node
from stormcellar.trace_context import traceparent

LOOKS_S: Final = (0.02, 0.1, 0.3, 1.2, 2.5)
"""The times after a request at which `watch` looks for the changes of jobs."""
WAITS_MAX: Final = 10
NO_RESPONSE: Final = 0


class Stage:
    """`compared` names the nodes whose contents count. `pause_s` is the time that jobs get after a request.
    The methods raise `NotRestorable`."""

    def __init__(self, node: Node, states: Mapping[str, State[Any]], compared: Sequence[str]) -> None:
        self.node = node
        self.transport = SocketTransport(node)
        self.pause_s = 0.0
        self._states = states
        self._compared = compared

    def read(self) -> Contents:
        with for_no_operation():
            return {name: state.read() for name, state in self._states.items()}

    def restore(self, contents: Contents, shifts: bool = False) -> None:
        with for_no_operation():
            for name, state in self._states.items():
                state.restore(contents[name], shift_ids=shifts)

    def changes(self, before: Contents, after: Contents | None = None) -> list[Change]:
        return changes(before, after or self.read(), {name: self._states[name] for name in self._compared})

    def expired(self, before: Contents, after: Contents) -> Contents:
        return {name: state.expired(before[name], after[name]) for name, state in self._states.items()}

    def columns(self) -> dict[str, Sequence[str]]:
        with for_no_operation():
            return {table: own for state in self._states.values() for table, own in state.columns().items()}

    def send(self, request: Request) -> int:
        """Returns the status, or `NO_RESPONSE`, once the request's jobs have had their time."""
        try:
            with for_no_operation():
                status = self.transport.send(request).status
        except OSError:
            status = NO_RESPONSE
        self.wait_for_jobs()
        return status

    def sleep(self, seconds: float) -> float:
        """Gives jobs this much time. Returns how much longer that took, because the machine was busy."""
        if self.node.is_simulated:
            time.sleep(seconds)
            return 0.0
        return sleep_patiently(seconds)

    def wait_for_jobs(self) -> None:
        """Waits until nothing has changed for as long as jobs usually take."""
        last = self.read() if self.pause_s else None
        for _ in range(WAITS_MAX if last else 0):
            self.sleep(self.pause_s)
            assert last is not None
            if not self.changes(last, now := self.read()):
                return
            last = now

    def play(
        self, base: Contents, requests: Sequence[Request], shifts: bool = False
    ) -> tuple[Play, Contents]:
        """Sends the requests one at a time, beginning with the contents `base`."""
        self.restore(base, shifts)
        began_s = time.time()
        statuses = [self.send(request) for request in requests]
        after = self.read()
        return Play(statuses, self.changes(base, after), began_s, time.time()), after

    def watch(self, longest_s: float, until_still: bool = False) -> float:
        """Returns the time by which the last change had happened, or 0 if there was none. With `until_still`,
        it returns once 0.1 s or more have passed without one."""
        last, changed_s, now_s = self.read(), 0.0, 0.0
        for look_s in [each for each in LOOKS_S if each <= longest_s]:
            self.sleep(look_s - now_s)
            now_s, now = look_s, self.read()
            if self.changes(last, now):
                last, changed_s = now, look_s
            elif until_still and look_s - changed_s >= 0.1:
                break
        return changed_s

    def close(self) -> None:
        for state in self._states.values():
            state.close()


@contextmanager
def for_no_operation() -> Iterator[None]:
    """What the harness sends for its own purposes must not appear among the steps of a request."""
    token = traceparent.set("")
    try:
        yield
    finally:
        traceparent.reset(token)
