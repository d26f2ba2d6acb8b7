"""A replica's side of watches: for each watched prefix, the keys that have accepted a ballot, in order.

The logs are in memory only, and have neither values nor any authority. They say which keys are worth reading,
and a log that has lost something says so.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import takewhile
from typing import Any, Final

from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.messages import RESERVED, WAIT_MS_MAX, Changed, Subscribe
from stormcellar.store.core.options import MS
from stormcellar.store.core.replica import ACCEPTOR, AFTER_RESERVED, Replica
from stormcellar.store.core.transactions.due_keys import weight
from stormcellar.store.core.windows import first_window

LOGS_MAX: Final = 10_000
"""A further log replaces the one that has been unused longest."""
LOG_KEYS_MAX: Final = 10_000
KEYS_MAX: Final = 50_000
"""The most keys in one log, and in all together by their `weight`. Beyond that, a log forgets its oldest."""
PAGE: Final = 200
UNUSED_NANOS: Final = WAIT_MS_MAX * MS
"""Logs and subscribers are dropped after one to two times this without a `Subscribe`."""

Topic = tuple[str, bool]
"""A prefix, and whether it is a whole key."""


@dataclass(slots=True)
class ChangeLog:
    """`position` counts the changes, and `keys` has the last one of each key after `forgotten`, oldest first.
    `subscribers`: the coordinators and numbers that wait for the next change, each with its time."""

    session: int
    used_at: int = 0
    position: int = 0
    forgotten: int = 0
    keys: dict[str, int] = field(default_factory=dict)
    subscribers: dict[tuple[str, int], int] = field(default_factory=dict)


class ChangeLogs(Component):
    """Without a watch there are no logs and no timers, and writes cost nothing more."""

    def __init__(self, node: NodeContext, replica: Replica) -> None:
        self.handlers = {Subscribe: self._subscribe}
        self._node = node
        self._replica = replica
        self._logs: dict[Topic, ChangeLog] = {}
        """The one that has been unused longest is first."""
        self._lengths: dict[int, None] = {}
        """The lengths of the prefixes, so that a change finds its logs without a search."""
        self._keys = 0

    def status(self) -> dict[str, Any]:
        return {"watched_prefixes": len(self._logs)}

    def is_watched(self, key: str) -> bool:
        return bool(self._logs and self._logs_of(key))

    def _subscribe(self, peer: str, asked: Subscribe) -> None:
        log = self._log((asked.prefix, asked.exact))
        if asked.session != log.session or not log.forgotten <= asked.position <= log.position:
            has_registers = asked.session != 0 or self._has_registers(asked)
            self._node.send(peer, Changed(asked.number, log.session, log.position, (), True, has_registers))
            return
        newer = list(takewhile(lambda key: log.keys[key] > asked.position, reversed(log.keys)))
        keys = tuple(newer[::-1][: self._node.page(PAGE)])
        keys = tuple(first_window(self._node, keys).keys)
        if not keys:
            log.subscribers[peer, asked.number] = self._node.now
        position = log.keys[keys[-1]] if keys else log.position
        self._node.send(peer, Changed(asked.number, log.session, position, keys))

    def _has_registers(self, asked: Subscribe) -> bool:
        start = ACCEPTOR + asked.prefix
        first = self._node.journal.scan(start, ACCEPTOR + AFTER_RESERVED, 1)
        return first == [start] if asked.exact else bool(first)

    def _log(self, topic: Topic) -> ChangeLog:
        if self._replica.change_watcher is None:
            self._replica.change_watcher = self._accepted
            self._node.after(UNUSED_NANOS, self._drop_unused)
        log = self._logs.pop(topic, None) or ChangeLog(self._node.next_rid())
        if len(self._logs) >= LOGS_MAX:
            self._drop(next(iter(self._logs)))
        self._logs[topic], log.used_at = log, self._node.now
        if not topic[1]:
            self._lengths[len(topic[0])] = None
        return log

    def _accepted(self, key: str) -> None:
        for log in self._logs_of(key):
            self._append(log, key)

    def _logs_of(self, key: str) -> list[ChangeLog]:
        if key.startswith(RESERVED):
            return []
        prefixes = [(key[:length], False) for length in self._lengths if length <= len(key)]
        return [self._logs[topic] for topic in ((key, True), *prefixes) if topic in self._logs]

    def _append(self, log: ChangeLog, key: str) -> None:
        before = self._keys
        if log.keys.pop(key, None) is None:
            self._keys += weight(key)
        log.position += 1
        log.keys[key] = log.position
        while len(log.keys) > self._node.page(LOG_KEYS_MAX) or (
            self._keys > max(KEYS_MAX, before) and len(log.keys) > 1
        ):
            oldest = next(iter(log.keys))
            log.forgotten = log.keys.pop(oldest)
            self._keys -= weight(oldest)
        for peer, number in log.subscribers:
            self._node.send(peer, Changed(number, log.session, log.position, (key,)))
        log.subscribers.clear()

    def _drop(self, topic: Topic) -> None:
        """The subscribers find out with their next request."""
        self._keys -= sum(map(weight, self._logs.pop(topic).keys))

    def _drop_unused(self) -> None:
        since = self._node.now - UNUSED_NANOS
        for topic, log in list(self._logs.items()):
            log.subscribers = {each: at for each, at in log.subscribers.items() if at >= since}
            if log.used_at < since:
                self._drop(topic)
        self._lengths = {len(prefix): None for prefix, exact in self._logs if not exact}
        if self._logs:
            self._node.after(UNUSED_NANOS, self._drop_unused)
        else:
            self._replica.change_watcher = None
