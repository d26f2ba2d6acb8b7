"""Clients of keys that are written once and read much later, on a `RandomDriver`. A busy key hides a wrong
copy, because the next write repairs it.

Each kind of client has a method `read`, which sends its last reads, and a list `found` of violations.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Final

from stormcellar.store.core.messages import (
    DEFINITE,
    Access,
    Delete,
    Failed,
    Found,
    Get,
    Put,
    Response,
    Transact,
    Transacted,
)
from stormcellar.store.core.options import MS, SECOND
from tests.support.random_driver import RandomDriver

TIMEOUT_MS: Final = 1_000
TTLS_MS: Final = (2_000, 10_000, 30_000, 36_000_000)
CLOCK_NANOS: Final = 2 * SECOND
"""How much later than its TTL a lease may end, because the nodes only know bounds of the time."""


def is_refused(response: Response | None) -> bool:
    """Whether the request certainly had no effect."""
    return isinstance(response, Failed) and DEFINITE[response.code]


def is_acknowledged(response: Response | None) -> bool:
    return response is not None and not isinstance(response, Failed)


class Clients:
    """`unread`: the keys for which no read has succeeded yet."""

    def __init__(self, cluster: RandomDriver) -> None:
        self.cluster = cluster
        self.found: list[str] = []
        self.unread: set[str] = set()

    def new_key(self, kind: str) -> str:
        """The number comes first, so that the kinds are mixed in the pages of a move."""
        key = f"{self.cluster.rng.randrange(10**9)}-{kind}"
        self.unread.add(key)
        return key


class Values(Clients):
    """Keys that are written at `level`, and perhaps deleted later."""

    def __init__(self, cluster: RandomDriver, level: str) -> None:
        super().__init__(cluster)
        self._level = level
        self._allowed: dict[str, set[bytes | None]] = {}

    def write(self, node: str) -> None:
        key = self.new_key(self._level)
        self._allowed[key] = {None}
        self._change(node, key, key.encode())

    def delete(self, node: str) -> None:
        written = [key for key, allowed in self._allowed.items() if None not in allowed]
        if written:
            self._change(node, self.cluster.rng.choice(written), None)

    def _change(self, node: str, key: str, value: bytes | None) -> None:
        def done(response: Response | None) -> None:
            if is_acknowledged(response):
                self._allowed[key] = {value}

        self._allowed[key].add(value)
        body = Delete(key, self._level) if value is None else Put(key, value, self._level)
        self.cluster.ask(node, body, done, TIMEOUT_MS)

    def read(self, node: str) -> None:
        for key, allowed in self._allowed.items():
            self.cluster.ask(node, Get(key, self._level), partial(self._check, key, {*allowed}), TIMEOUT_MS)

    def _check(self, key: str, allowed: set[bytes | None], response: Response | None) -> None:
        if isinstance(response, Found):
            self.unread.discard(key)
            if response.value not in allowed:
                self.found.append(f"{key} is {response.value!r} instead of {allowed}")


class Pairs(Clients):
    """Transactions that each write two new keys."""

    def __init__(self, cluster: RandomDriver) -> None:
        super().__init__(cluster)
        self._allowed: dict[str, set[bytes | None]] = {}

    def write(self, node: str) -> None:
        key = self.new_key("pair")
        self._allowed[key] = {None, b"both"}

        def done(response: Response | None) -> None:
            if is_acknowledged(response):
                self._allowed[key] = {b"both"}
            elif is_refused(response):
                self._allowed[key] = {None}

        steps = Access("write", key, b"both"), Access("write", key[::-1], b"both")
        self.cluster.ask(node, Transact(steps), done, TIMEOUT_MS)

    def read(self, node: str) -> None:
        for key, allowed in self._allowed.items():
            steps = Access("read", key), Access("read", key[::-1])
            self.cluster.ask(node, Transact(steps), partial(self._check, key, allowed), TIMEOUT_MS)

    def _check(self, key: str, allowed: set[bytes | None], response: Response | None) -> None:
        if isinstance(response, Transacted):
            self.unread.discard(key)
            first, second = response.values
            if first != second or first not in allowed:
                self.found.append(f"{key} and its partner are {response.values} instead of {allowed}")


@dataclass
class Lease:
    """The key certainly exists before `held_until`, and is certainly absent after `over_at`."""

    key: str
    ttl_ms: int
    revision: bytes | None = None
    held_until: int = 0
    over_at: int = 0
    is_busy: bool = False


class Leases(Clients):
    """Keys with a TTL, which are renewed on condition of their revisions, as the client library does it. A
    TTL may be off by the time for which clocks have stood still."""

    def __init__(self, cluster: RandomDriver) -> None:
        super().__init__(cluster)
        self._leases: list[Lease] = []

    def write(self, node: str) -> None:
        lease = Lease(self.new_key("lease"), self.cluster.rng.choice(TTLS_MS))
        self._leases.append(lease)
        self._prolong(node, lease, Access("write", lease.key, b"held"))

    def renew(self, node: str) -> None:
        granted = [lease for lease in self._leases if lease.revision and not lease.is_busy]
        if granted:
            lease = self.cluster.rng.choice(granted)
            self._prolong(node, lease, Access("revision", lease.key, lease.revision))

    def _prolong(self, node: str, lease: Lease, first: Access) -> None:
        sent_at, ttl_nanos = self.cluster.now, lease.ttl_ms * MS

        def done(response: Response | None) -> None:
            lease.is_busy = False
            if not is_refused(response):
                lease.over_at = self.cluster.now + ttl_nanos + CLOCK_NANOS
            if isinstance(response, Transacted):
                lease.revision, lease.held_until = response.values[-1], sent_at + ttl_nanos
            elif isinstance(response, Failed) and response.code == "mismatch":
                self._check_loss(lease)

        lease.is_busy = True
        steps = first, Access("ttl", lease.key, b"%d" % lease.ttl_ms), Access("stat", lease.key)
        self.cluster.ask(node, Transact(steps), done, TIMEOUT_MS)

    def read(self, node: str) -> None:
        for lease in self._leases:
            is_over = not lease.is_busy and self.cluster.now > lease.over_at + self.cluster.lag.total()
            check = partial(self._check, lease, is_over)
            self.cluster.ask(node, Get(lease.key, "linearizable"), check, TIMEOUT_MS)

    def _check(self, lease: Lease, is_over: bool, response: Response | None) -> None:
        if isinstance(response, Found):
            self.unread.discard(lease.key)
            if response.value is None:
                self._check_loss(lease)
            elif is_over:
                self.found.append(f"{lease.key} has outlived its TTL")

    def _check_loss(self, lease: Lease) -> None:
        if self.cluster.now + self.cluster.lag.total() < lease.held_until:
            self.found.append(f"{lease.key} was lost before its TTL had passed")
