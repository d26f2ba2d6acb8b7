"""Selects the nodes for a key, and decides about retries. No I/O.

While it is healthy, the first node of a key's preference list coordinates all requests for that key: a stable
proposer needs one round trip instead of two, and one clock stamps all writes of the key. So each node
coordinates its share of the keys, and the loss of one holds up only that share.

Transactions go by their first key, or by its prefix if they conflict often: a single coordinator lets them
take turns.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from stormcellar.store.client.errors import BadRequest, NotSent, NotServed, StoreError
from stormcellar.store.core.messages import (
    OTHER_CLUSTER,
    READING_VERBS,
    Body,
    Failed,
    Get,
    Inspect,
    Locate,
    Located,
    MultiGet,
    Response,
    Scan,
    Status,
    Transact,
    Watch,
)
from stormcellar.store.core.ownership.layout import Placement
from stormcellar.store.net.address import Address, parse_address

Groups = tuple[tuple[str, ...], ...]

PENALTY_S: Final = 1.0
"""A node that failed to serve is tried last for this time, which doubles with each failure up to
`PENALTY_MAX_S`."""
PENALTY_MAX_S: Final = 16.0
ATTEMPTS_MAX: Final = 6

CONFLICTS: Final = 0.25
"""The share of conflicts above which the transactions on keys with a common prefix have one coordinator."""
PREFIXES_MAX: Final = 1_000

ELSEWHERE: Final = frozenset({"unavailable", "overloaded", "disk-full", OTHER_CLUSTER})
"""Definite refusals of one node that another node may not give."""


def only_reads(body: Body) -> bool:
    if type(body) is Transact:
        return all(access.verb in READING_VERBS for access in body.accesses)
    return type(body) in (Get, MultiGet, Scan, Status, Locate, Inspect, Watch)


def waits_s(body: Body) -> float:
    """The time for which a healthy node may hold its response back."""
    return body.wait_ms / 1000 if type(body) is Watch else 0.0


def may_ask_again(body: Body, error: StoreError) -> bool:
    """Whether `body` may go to another node after `error`.

    A write that may have had an effect is never sent again, not even a put of the same value: another client
    may have read the first one and written a new value in between.
    """
    match error:
        case BadRequest():
            return False
        case NotSent():
            return True
        case NotServed(code=code):
            return code in ELSEWHERE or (not error.definite and only_reads(body))
    return only_reads(body)


class Routing:
    """The known nodes: first `seeds`, then the layout and the addresses from `located`."""

    def __init__(self, seeds: Iterable[Address]) -> None:
        self.seeds = tuple(seeds)
        self.placement: Placement | None = None
        self.nodes: dict[str, Address] = {}
        self._penalties: dict[Address, tuple[float, float]] = {}
        self.frozen: set[Address] = set()
        """The nodes that are frozen or cut off. They are tried last until they serve again."""
        self._turn = 0
        self._orders: dict[Groups, list[Address]] = {}
        """The candidates for each preference list."""
        self._conflicts: dict[str, float] = {}
        """By prefix, the share of the latest transactions that failed because of others. It falls slowly, as
        one coordinator prevents most conflicts."""

    def located(self, found: Located) -> None:
        """Takes over a layout unless it is older than the known one."""
        if self.placement is None or found.layout.epoch > self.placement.epoch:
            self.placement = Placement(found.layout)
        self.nodes |= _readable(found.addresses)
        self.nodes = {name: at for name, at in self.nodes.items() if name in self.placement.names}
        self._orders = {}

    def key(self, body: Body) -> str | None:
        """The key whose owners should coordinate the request, if any."""
        if type(body) is Watch or (type(body) is Scan and body.revisions):
            return body.prefix or " "  # the scans of a watch go to the node that watches
        if type(body) is not Transact or not body.accesses:
            return getattr(body, "key", None)
        prefix = _prefix(body)
        return prefix if self._conflicts.get(prefix, 0.0) > CONFLICTS else body.accesses[0].key

    def answered(self, body: Body, response: Response) -> None:
        if type(body) is Transact and not only_reads(body):
            conflicts = type(response) is Failed and response.code in ("mismatch", "locked")
            share = self._conflicts.pop(_prefix(body), 0.0)
            self._conflicts[_prefix(body)] = share + (conflicts - share) / (16 if conflicts else 1024)
            if len(self._conflicts) > PREFIXES_MAX:
                del self._conflicts[next(iter(self._conflicts))]

    def candidates(self, key: str | None, now: float, reads: bool = False) -> list[Address]:
        """The nodes to try, best first, at most `ATTEMPTS_MAX`: the owners of `key` (if any), the other nodes
        in rotation, the seeds. Nodes that failed recently come last. Reads and changes have the same
        order, so `reads` makes no difference."""
        groups = () if key is None or self.placement is None else self.placement.replicas(key)
        found = self._orders.get(groups)
        if found is None:
            names = [name for group in groups for name in group]
            owners = [self.nodes[name] for name in names if name in self.nodes]
            others = [*self.nodes.values()] or [*self.seeds]
            at = self._turn % len(others)
            self._turn += 1
            found = list(dict.fromkeys([*owners, *others[at:], *others[:at], *self.seeds]))
            if groups:
                self._orders[groups] = found
        if self._penalties:
            found = sorted(found, key=lambda address: self._penalties.get(address, (0.0,))[0] > now)
        if self.frozen:
            found = sorted(found, key=self.frozen.__contains__)
        return found[:ATTEMPTS_MAX]

    def served(self, node: Address) -> None:
        if self._penalties:
            self._penalties.pop(node, None)

    def failed(self, node: Address, now: float) -> None:
        """`node` could not be reached, or did not serve a request in time."""
        _, length_s = self._penalties.get(node, (0.0, PENALTY_S / 2))
        length_s = min(2 * length_s, PENALTY_MAX_S)
        self._penalties[node] = (now + length_s, length_s)


def _prefix(body: Transact) -> str:
    return body.accesses[0].key.rpartition("/")[0]


def _readable(addresses: Mapping[str, str]) -> dict[str, Address]:
    """The addresses with a port; nodes without a known address are left out."""
    found: dict[str, Address] = {}
    for name, text in addresses.items():
        with suppress(ValueError):
            found[name] = parse_address(text)
    return {name: at for name, at in found.items() if at.port}
