"""Checks locks: that no two clients hold one at the same time, or that its fencing tokens increase.

An `acquire` with a value of the form `{"client": "3", "fence": 17}` got a fencing token. Its holders may
overlap, as leases expire, but the protected system knows the latest by its token. So each token must be
larger than all that were returned before the client asked for it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from math import inf
from typing import Any

from msgspec.structs import replace

from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.kinds import by_kind
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import OwnerAwareMutex
from stormcellar.checkers.operations import counterexample, describe_as, integer, refuse_others
from stormcellar.checkers.verdict import Status, Verdict


@dataclass
class Locks:
    """A `Checker` of the operations `acquire` and `release`, by key. `seconds` limits the search for an order
    of a lock without tokens.

    `clients_stop`: clients no longer use a lock after they tried to release it, even if that failed, nor
    after their last operation. So its lease may end then.

    `lease_s`: a lock with tokens must still exclude others for so long after its holder asked for it, unless
    the holder releases it."""

    name = "lock"
    scope = Scope(("acquire", "release"))

    seconds: float | None = 60.0
    clients_stop: bool = False
    lease_s: float = 0.0

    def check(self, history: list[Op]) -> Verdict:
        operations = pair(history)
        refuse_others(
            operations, {op.key for op in operations if op.f == "acquire"}, "a lock", ("acquire", "release")
        )
        acquired = [op for op in operations if op.f == "acquire" and op.outcome == "ok"]
        if not acquired:
            return Verdict(self.name, Status.VACUOUS, "no lock was acquired", {})
        if not any(_fence(acquire) is not None for acquire in acquired):
            judged = _without_unused(history) if self.clients_stop else history
            found = Linearizable(OwnerAwareMutex(), seconds=self.seconds).check(judged)
            return Verdict(self.name, found.status, found.summary, found.details, found.parts)
        details: dict[str, Any] = {"acquired": len(acquired)}
        wrong, evidence = {}, {}
        if both := next(iter(_not_later(acquired)), None):
            first, second = map(_in_words, both)
            wrong["token"] = (
                "the fencing token of a holder is not larger than that of one who got the lock before: "
                f"{first}, and then {second}"
            )
            evidence["token"] = details | {"operations": counterexample(list(both))}
        if self.lease_s and (both := next(iter(_within_lease(operations, self.lease_s)), None)):
            first, second = map(_in_words, both)
            wrong["lease"] = (
                f"a client got the lock while the lease of another was still running: {first}, and {second}"
            )
            evidence["lease"] = details | {"operations": counterexample(list(both))}
        if kind := next(iter(wrong), None):
            return Verdict(self.name, Status.INVALID, wrong[kind], evidence[kind] | by_kind(wrong, evidence))
        return Verdict(self.name, Status.VALID, f"{len(acquired):,} fencing tokens increase", details)


def _in_words(acquire: OpPair) -> str:
    lock, fence = acquire.key or "the lock", _fence(acquire)
    token = "without a token" if fence is None else f"with the token {fence}"
    return describe_as(acquire, f"acquired {lock} {token}")


def _without_unused(history: Sequence[Op]) -> list[Op]:
    """The history, in which the outcome of a failed release is unknown, and that of an acquire after which
    its client did nothing more."""
    last = {op.process: place for place, op in enumerate(history)}
    unused = [
        (op.f, op.type) == ("release", "fail")
        or ((op.f, op.type) == ("acquire", "ok") and last[op.process] == place)
        for place, op in enumerate(history)
    ]
    return [
        replace(op, type="info") if is_unused else op for op, is_unused in zip(history, unused, strict=True)
    ]


def _not_later(acquired: list[OpPair]) -> list[tuple[OpPair, OpPair]]:
    """The first pair of each lock whose second acquisition began after the first one ended, without a larger
    token."""
    found = []
    for key in dict.fromkeys(acquire.key for acquire in acquired):
        own = [acquire for acquire in acquired if acquire.key == key]
        ended = sorted(own, key=lambda each: each.end or 0)
        latest, at = None, 0
        for acquire in sorted(own, key=lambda each: each.start):
            while at < len(ended) and (ended[at].end or 0) < acquire.start:
                if latest is None or (_fence(ended[at]) or 0) > (_fence(latest) or 0):
                    latest = ended[at]
                at += 1
            if latest is not None and (_fence(acquire) or 0) <= (_fence(latest) or 0):
                found.append((latest, acquire))
                break
    return found


def _within_lease(operations: list[OpPair], lease_s: float) -> Iterator[tuple[OpPair, OpPair]]:
    """The holders that were followed by another one before their release, and before their lease ended."""
    holders: dict[str | None, list[OpPair]] = defaultdict(list)
    released: dict[int, int] = {}
    previous: dict[int | str, OpPair] = {}
    for operation in operations:
        if operation.f == "acquire" and operation.outcome == "ok":
            holders[operation.key].append(operation)
        elif operation.f == "release" and operation.process in previous:
            released[previous[operation.process].start] = operation.start
        previous[operation.process] = operation
    for own in holders.values():
        for first, second in pairwise(sorted(own, key=lambda each: _fence(each) or 0)):
            assert second.completion is not None
            is_early = second.completion.time < first.invoke.time + lease_s * 1e9
            if is_early and (second.end or 0) < released.get(first.start, inf):
                yield first, second


def has_tokens(history: Sequence[Op]) -> bool:
    return any(op.f == "acquire" and op.type == "ok" and _fence_in(op.value) is not None for op in history)


def _fence_in(value: Any) -> Any:
    """In Jepsen's files the name is a keyword."""
    return value.get("fence", value.get(":fence")) if isinstance(value, dict) else None


def _fence(acquire: OpPair) -> int | None:
    """HistoryError if it is no whole number."""
    fence = _fence_in(acquire.value)
    return None if fence is None else integer(fence, f"event {acquire.end}: a fencing token")
