"""Clients of the weaker levels, with one key of each kind of data.

Each change adds a token of its own, removes some others, or does both. A read is a set of tokens.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf
from typing import Final

from stormcellar.store.core.messages import (
    Body,
    ChangeElements,
    ChangeFields,
    Delete,
    Failed,
    Found,
    FoundCopies,
    FoundCount,
    FoundElements,
    FoundFields,
    FoundSiblings,
    Get,
    Increment,
    Inspect,
    Put,
    Response,
    Scan,
    Scanned,
)
from stormcellar.store.core.options import MS
from tests.support.mixed.cluster import Conversation, MixedCluster
from tests.support.mixed.native import outcome_of

KINDS: Final = ("lww", "cnt", "set", "map", "sib")
STRONG: Final = ("quorum", "all")
LEVELS: Final = ("quorum", "quorum", "quorum", "all", "one", "quorum,sloppy", "one,sloppy")
CHANGES_MAX: Final = 24
"""A counter has a digit of base 4 for each change."""
TTL_MS: Final = 500


@dataclass
class Change:
    """It certainly `removes` some tokens if it succeeds, and `may_remove` others. It adds its own `token`
    unless it `is_removal`."""

    token: int
    level: str
    begin: int
    end: float = inf
    outcome: str = "unknown"
    is_removal: bool = False
    expires: bool = False
    removes: set[int] = field(default_factory=set)
    may_remove: set[int] = field(default_factory=set)


class ConvergentKey:
    """The last write only wins for certain if the cluster `has_right_clocks`."""

    def __init__(self, cluster: MixedCluster, kind: str, has_right_clocks: bool) -> None:
        self._cluster, self._kind, self._has_right_clocks = cluster, kind, has_right_clocks
        self.key = f"{kind}/{cluster.rng.randrange(10**6):06}"
        self.changes: list[Change] = []
        self._siblings: FoundSiblings | None = None

    def request(self, node: str, timeout_ms: int) -> Conversation:
        rng = self._cluster.rng
        if rng.random() < 0.35 or len(self.changes) == CHANGES_MAX:
            return self.read(node, timeout_ms, rng.choice(LEVELS), is_scan=rng.random() < 0.25)
        return self._change(node, timeout_ms, rng.choice(LEVELS))

    # Changes -----------------------------------------------------------------------------------------

    def _change(self, node: str, timeout_ms: int, level: str) -> Conversation:
        change = Change(len(self.changes), level, self._cluster.moment())
        body = self._body(change, self._cluster.rng.random() < 0.3)
        self.changes.append(change)
        change.outcome = outcome_of((yield node, body, timeout_ms))
        if change.outcome != "unknown":
            change.end = self._cluster.moment()

    def _body(self, change: Change, removes: bool) -> Body:
        key, level, value = self.key, change.level, b"%d" % change.token
        known = [each.token for each in self.changes if each.outcome == "ok" and not each.is_removal]
        safe = [token for token in known if self.changes[token].level in STRONG]
        if self._kind == "cnt":
            return Increment(key, _sign(change.token) * 4**change.token, level)
        if self._kind == "lww":
            change.is_removal, change.expires = removes, self._cluster.rng.random() < 0.2
            change.removes = set(known) if self._has_right_clocks else set()
            return Delete(key, level) if removes else Put(key, value, level, TTL_MS if change.expires else 0)
        if self._kind == "sib":
            context = b""
            if self._siblings and self._siblings.values and (removes or self._cluster.rng.random() < 0.5):
                change.removes = change.may_remove = set(map(int, self._siblings.values))
                change.is_removal, context = removes, self._siblings.context
            return Delete(key, level, context) if change.is_removal else Put(key, value, level, 0, context)
        if removes and safe:
            change.is_removal, change.may_remove = True, set(self._cluster.rng.choice((safe[-1:], safe)))
            is_certain = level in STRONG and (self._has_right_clocks or self._kind == "set")
            change.removes = change.may_remove if is_certain else set()
        gone = [b"%d" % token for token in sorted(change.may_remove)]
        if self._kind == "set":
            return ChangeElements(key, () if gone else (value,), tuple(gone), level)
        return ChangeFields(key, dict.fromkeys(map(bytes.decode, gone)) or {value.decode(): b"v"}, level)

    # Reads -------------------------------------------------------------------------------------------

    def read(self, node: str, timeout_ms: int, level: str, is_scan: bool = False) -> Conversation:
        begin = self._cluster.moment()
        response = yield node, Scan(self.key, "", 10, level) if is_scan else Get(self.key, level), timeout_ms
        if isinstance(response, Scanned):
            response = response.items[0][1] if response.items else Found(0, None)
        if response is not None and not isinstance(response, Failed):
            self._siblings = response if isinstance(response, FoundSiblings) else self._siblings
            self._check(_tokens(response), begin, STRONG if level in STRONG else ())

    def is_converged(self, node: str, safe_levels: tuple[str, ...]) -> bool:
        """Whether all replicas hold the same, which must then include the changes at the `safe_levels`."""
        begin = self._cluster.moment()
        response = self._cluster.call(node, Inspect(self.key), 2_000)
        if not isinstance(response, FoundCopies):
            return False
        first, *others = map(_tokens, response.copies.values())
        if any(other != first for other in others):
            return False
        self._check(first, begin, safe_levels)
        return True

    def _check(self, tokens: set[int], begin: int, levels: tuple[str, ...]) -> None:
        """The read must show each change at one of the `levels` that had been acknowledged at `begin`."""
        visible = [
            each
            for each in self.changes
            if each.outcome == "ok" and each.end < begin and each.level in levels
        ]
        possible = {each.token for each in self.changes if each.outcome != "failed" and not each.is_removal}
        removed = {token for each in visible for token in each.removes}
        lost = {each.token for each in visible if not (each.is_removal or self._may_be_gone(each))} - tokens
        for wrong, what in (
            (tokens - possible, "has never taken effect"),
            (tokens & removed, "was removed"),
            (lost, "is lost"),
        ):
            if wrong:
                lines = [
                    f"{self.key} holds {sorted(tokens)} at {begin}, but {sorted(wrong)} {what}",
                    *map(str, self.changes),
                ]
                self._cluster.found.append("\n    ".join(lines))

    def _may_be_gone(self, change: Change) -> bool:
        others = [each for each in self.changes if each is not change and each.outcome != "failed"]
        if self._kind != "lww":
            return any(change.token in other.may_remove for other in others)
        is_due = self._cluster.now + self._cluster.lag.total() >= change.begin + TTL_MS * MS
        if change.expires and (is_due or not self._has_right_clocks):
            return True
        return any(other.end > change.begin or not self._has_right_clocks for other in others)


def _sign(token: int) -> int:
    return -1 if token % 3 == 2 else 1


def _tokens(response: Response) -> set[int]:
    """A count that no increments add up to has the token -1."""
    match response:
        case FoundCount(count=count):
            tokens = set()
            for token in range(CHANGES_MAX):
                if count % 4 ** (token + 1):
                    tokens.add(token)
                    count -= _sign(token) * 4**token
            return {-1} if count else tokens
        case FoundElements(elements=values) | FoundSiblings(values=values) | FoundFields(fields=values):
            return set(map(int, values))
    return set() if response.value is None else {int(response.value)}
