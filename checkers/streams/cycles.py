"""Finds cycles between the transactions of logs.

A message may only be polled once its transaction has committed, so information never flows in a circle (G1c),
nor back in time. Kafka does not isolate the *sends* of concurrent transactions, so cycles that need the order
of offsets are allowed. They are only counted.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from stormcellar.checkers.graph import Edge, Graph
from stormcellar.checkers.history import OpPair
from stormcellar.checkers.models import Value, show
from stormcellar.checkers.streams.accesses import Access
from stormcellar.checkers.streams.logs import Logs, Violation, named

CYCLE: Final = "cycle"
STEPS_MAX: Final = 6
"""Longer cycles are explained by their first steps."""
_IN_ORDER: Final = -1
"""The label of an edge between the senders of two neighbouring messages."""


class Dependencies:
    """The operations, with an edge from the sender of a message to each one that polled it. That shows the
    sender to have committed, whatever became of the poller."""

    def __init__(self, logs: Logs) -> None:
        self._logs = logs
        self._operations = [accesses[0].operation for accesses in logs.operations.values()]
        self._numbers = {operation.start: number for number, operation in enumerate(self._operations)}
        self._messages: list[tuple[str, Value]] = []
        """The key and the message behind each edge, by its label."""
        self._graph = Graph(len(self._operations))
        for reader, accesses in enumerate(logs.operations.values()):
            for sender, message in self._senders(accesses).items():
                if sender != reader:
                    self._graph.add(sender, reader, len(self._messages))
                    self._messages.append(message)

    def _senders(self, accesses: Sequence[Access]) -> dict[int, tuple[str, Value]]:
        found = {}
        for access in accesses:
            for entry in () if access.is_send else access.placed:
                if (sender := self._sender(access.key, entry.message)) is not None:
                    found[sender] = access.key, entry.message
        return found

    def _sender(self, key: str, message: Value) -> int | None:
        writer = self._logs.by_key[key].writer(message)
        return None if writer is None else self._numbers.get(writer.start)

    def violations(self) -> Iterator[Violation]:
        for component in self._graph.components():
            yield self._explained(self._graph.path(component[0], {component[0]}, set(component)))
        yield from self._against_time()

    def _against_time(self) -> Iterator[Violation]:
        """Operations that depend, by way of others, on one that only began after they had ended. Numbers rise
        with the start, so it is enough to pass on the highest one along the edges."""
        latest = list(range(len(self._operations)))
        came: dict[int, Edge] = {}
        for node in self._graph.order():
            operation = self._operations[node]
            if node in came and self._operations[latest[node]].start > (operation.end or 0):
                path = [came[node]]
                while path[-1].tail != latest[node]:
                    path.append(came[path[-1].tail])
                if len(path) > 1:  # a single step is an unexpected message
                    yield self._explained(path[::-1])
                continue
            for head, why in self._graph.edges_from(node):
                if latest[node] > latest[head]:
                    latest[head] = latest[node]
                    came[head] = Edge(node, head, why)

    def _explained(self, path: Sequence[Edge]) -> Violation:
        steps = []
        for tail, head, why in path[:STEPS_MAX]:
            key, message = self._messages[why]
            steps.append(f"{self._name(head)} polled {show(message)} of {named(key)} from {self._name(tail)}")
        if len(path) > STEPS_MAX:
            steps.append(f"and so on, over {len(path) - STEPS_MAX:,} more transactions")
        first, last = path[0].tail, path[-1].head
        if first == last:
            steps.append("so one of them was seen before it had committed (G1c)")
        else:
            steps.append(f"but {self._name(last)} had ended before {self._name(first)} began")
        shown: list[OpPair] = [self._operations[edge.tail] for edge in path[:STEPS_MAX]]
        return Violation(CYCLE, ", ".join(steps), [*shown, self._operations[last]])

    def _name(self, node: int) -> str:
        operation = self._operations[node]
        return f"process {operation.process} (event {operation.start})"

    def interleaved(self) -> int:
        """The number of transactions that fit no serial order, because their sends are interleaved (G0, and
        G1c with such edges). It adds edges, so call it last."""
        for key, log in self._logs.by_key.items():
            senders = [self._sender(key, log.at[offset].message) for offset in log.known]
            for one, other in pairwise(sender for sender in senders if sender is not None):
                if one != other:
                    self._graph.add(one, other, _IN_ORDER)
        return sum(map(len, self._graph.components()))
