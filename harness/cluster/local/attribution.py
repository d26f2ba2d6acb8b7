"""Tells on whose behalf a real process sends a step.

Real processes pass no trace context on, but a script lets only one request run at a time. So a node's step
belongs to the request which that node is serving, and which is not waiting for a response. A worker serves
no request, so its steps belong to none. A wrong guess can make a try miss its interleaving, but it cannot
change a verdict, because journeys are judged by their statuses and by the contents of the databases.
"""

from __future__ import annotations

from typing import Final

from stormcellar.harness.statements.step import Step
from stormcellar.harness.statements.traces.recorder import CLIENTS

TURN_NS: Final = 50_000_000
"""A request that has been silent for this long is taken to wait for something that we cannot see, such as a
lock inside its process."""


class Attribution:
    """Follows the steps of one run. Operations are given by the positions of their invocations."""

    def __init__(self) -> None:
        self._unsent: list[int] = []
        """The operations whose client has not sent its request yet."""
        self._open: dict[Step, None] = {}
        """The steps of operations whose responses have not been delivered."""
        self._latest: dict[int, Step] = {}
        """The last step on each connection."""
        self._woken_ns: dict[tuple[str, int | None], int] = {}
        """When each node last received something for each operation."""

    def began(self, operation: int) -> None:
        self._unsent.append(operation)

    def ended(self, operation: int) -> None:
        self._unsent = [other for other in self._unsent if other != operation]

    def operation(self, sender: str, connection: int) -> int | None:
        """The operation for which `sender` now writes to this connection."""
        latest = self._latest.get(connection)
        if latest is not None and (latest.answered_ns is None or latest.is_in_transaction):
            return latest.operation
        if sender == CLIENTS:
            return next(iter(self._unsent), None)
        served = self._running(sender) or self._served(sender)
        return max(served, key=lambda operation: self._woken_ns[sender, operation], default=None)

    def turn_ns(self, step: Step) -> int:
        """The time until which the step's response should wait, because its sender is working on another
        request. Otherwise two requests would run at once as soon as one of them has released a lock."""
        others = [it for it in self._running(step.sender) if step.operation not in (None, it)]
        return max([self._woken_ns[step.sender, other] + TURN_NS for other in others], default=0)

    def sent(self, step: Step) -> None:
        self._latest[step.connection] = step
        if step.operation is not None:
            self._open[step] = None
            self.ended(step.operation)

    def arrived(self, step: Step, now_ns: int) -> None:
        step.arrived_ns = self._woken_ns[step.receiver, step.operation] = now_ns

    def delivered(self, step: Step, now_ns: int) -> None:
        step.delivered_ns = self._woken_ns[step.sender, step.operation] = now_ns
        self._open.pop(step, None)

    def closed(self, connection: int) -> None:
        self._latest.pop(connection, None)
        self._open = {step: None for step in self._open if step.connection != connection}

    def _served(self, node: str) -> list[int | None]:
        return [
            step.operation
            for step in self._open
            if step.receiver == node and step.arrived_ns is not None and step.answered_ns is None
        ]

    def _running(self, node: str) -> list[int | None]:
        waiting = {step.operation for step in self._open if step.sender == node}
        return [operation for operation in self._served(node) if operation not in waiting]
