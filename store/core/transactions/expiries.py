"""Deletes the expired keys of this node's replicas, so that watchers learn of it without a read.

Only the keys that are due next are kept in memory. The others are found by reading all registers, after each
start and whenever those in memory run low. Watched keys have a queue of their own, so that they need not wait
for a million others that expire at the same time.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from stormcellar.store.core.caspaxos import ABSENT
from stormcellar.store.core.component import NEVER, Component, NodeContext, RequestContext
from stormcellar.store.core.gossip.clocks import PRECISE_NANOS
from stormcellar.store.core.journal import SMALL_BYTES
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import Failed, Register
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.layout import union
from stormcellar.store.core.pages import PAGE_BYTES as PAGE_BYTES
from stormcellar.store.core.pages import WINDOW_BYTES, allowance_nanos, walk
from stormcellar.store.core.procedure import run_all
from stormcellar.store.core.replica import ACCEPTOR, AFTER_RESERVED, Replica
from stormcellar.store.core.transactions.due_keys import DueKeys
from stormcellar.store.core.transactions.keys import refresh
from stormcellar.store.core.windows import Window

BATCH: Final = 64
"""The most keys of each queue that are deleted concurrently."""
TURN_MS: Final = 250
"""The first replica of a key deletes it. Each further one waits this much longer, in case it does not."""
LOOK_MS: Final = 1_000
"""The longest wait, because the cluster's time may jump; also the wait after a failure."""
DELETE_NANOS: Final = 2 * SECOND
PAGE: Final = 128
"""The most registers that the search reads before it pauses."""
PAUSE_NANOS: Final = 10 * MS
"""The pause before a further search."""


class Expiries(Component):
    def __init__(self, node: NodeContext, replica: Replica, is_watched: Callable[[str], bool]) -> None:
        self._node = node
        self._replica = replica
        self._is_watched = is_watched
        self._watched, self._others = self._queues = DueKeys(), DueKeys()
        self._timer = 0
        self._is_deleting = self._is_searching = False
        replica.expiry_watcher = self._expires

    def start(self) -> None:
        self._search()

    def status(self) -> dict[str, Any]:
        return {"keys_with_ttl": sum(map(len, self._queues))}

    # Finding the keys --------------------------------------------------------------------------------

    def _expires(self, key: str, expires_ms: int) -> None:
        """A renewal costs nothing here: the key is looked at when it would have expired."""
        peers = union(self._node.placement.replicas(key)) if self._node.epoch else ()
        if self._node.name in peers:
            self._remember(key, expires_ms + TURN_MS * peers.index(self._node.name))

    def _remember(self, key: str, due_ms: int) -> None:
        before_ms = self._next_ms()
        (self._watched if self._is_watched(key) else self._others).add(key, due_ms)
        if self._next_ms() < before_ms:
            self._wait()

    def _search(self) -> None:
        def visit(key: str) -> int:
            state = self._state(key) or ABSENT
            if state.expires_ms:
                self._expires(key, state.expires_ms)
            return len(state.value or b"")

        def searched(is_complete: bool) -> None:
            self._is_searching = False
            self._refill()

        self._is_searching = True
        self._node.run(walk(self._node, ACCEPTOR, visit, AFTER_RESERVED, PAGE), NEVER, searched)

    def _refill(self) -> None:
        if not self._is_searching and any(queue.needs_refill for queue in self._queues):
            for queue in self._queues:
                queue.reopen()
            self._is_searching = True
            self._node.after(PAUSE_NANOS, self._search)

    def _state(self, key: str) -> Register | None:
        """A damaged register is reported again when it is repaired."""
        try:
            return self._replica.acceptor(key).state
        except DamagedRecord:
            return None

    # Deleting them -----------------------------------------------------------------------------------

    def _next_ms(self) -> int:
        return min(self._watched.next_ms, self._others.next_ms)

    def _wait(self) -> None:
        self._node.cancel(self._timer)
        if self._next_ms() < NEVER and not self._is_deleting:
            wait_ms = min(max(self._next_ms() - self._node.clocks.bounds().earliest // MS, 1), LOOK_MS)
            self._timer = self._node.after(wait_ms * MS, self._delete)

    def _delete(self) -> None:
        self._is_deleting = True
        bounds = self._node.clocks.bounds()
        if bounds.width > PRECISE_NANOS and bounds.latest // MS >= self._next_ms():
            self._node.clocks.refresh()
        now_ms = bounds.earliest // MS
        taken = [self._overdue(queue, now_ms) for queue in self._queues]
        overdue = dict.fromkeys([key for window in taken for key in window.keys])
        timeout_nanos = DELETE_NANOS + sum([window.allowance_nanos for window in taken])

        def deleted(states: list[Register | Failed]) -> None:
            for key, state in zip(overdue, states, strict=True):
                if isinstance(state, Failed) or state.expires_ms:
                    self._remember(key, now_ms + (self._node.now - began) // MS + LOOK_MS)
            self._refill()
            self._is_deleting = False
            self._wait()

        began = self._node.now
        c = RequestContext(self._node, 0, began + timeout_nanos)
        self._node.run(run_all([refresh(c, key) for key in overdue]), timeout_nanos, deleted)

    def _overdue(self, queue: DueKeys, now_ms: int) -> Window:
        """Takes the next keys that are due, and returns those that have not been renewed or replaced."""
        overdue, large_bytes = [], 0
        for _ in range(self._node.page(BATCH)):
            if large_bytes >= WINDOW_BYTES or not (due := queue.take(now_ms, 1)):
                break
            [key] = due
            state = self._state(key)
            if state is not None and (size := len(state.value or b"")) > SMALL_BYTES:
                large_bytes += size
            if state is not None and state.expires_ms > now_ms:
                self._expires(key, state.expires_ms)
            elif state is not None and state.expires_ms:
                overdue.append(key)
        return Window(overdue, allowance_nanos(large_bytes))
