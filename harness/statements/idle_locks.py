"""The short locks that a worker takes in Redis although it has no job, as a scheduler does for each poll.

Such a lock is a part of the running worker, and not of the data. If a restore removed it, the worker would
fail to release it, and if a restore brought it back, nobody would. A lock that is not released in time is
data like any other key, because it may be what a crash has left.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final, NamedTuple

from stormcellar.harness.statements.datastores.base import Role
from stormcellar.harness.statements.step import Step

SHORT_NS: Final = 1_000_000_000
"""A short lock is released within this time. A journey waits longer than that after a crash."""
JUST_RELEASED_NS: Final = 30_000_000
"""Whoever asks for the held locks has read the keys a moment earlier."""


class Lock(NamedTuple):
    holder: str
    server: str
    key: str


@dataclass
class _Claim:
    """An attempt to take a lock."""

    lock: Lock
    step: Step
    is_idle: bool
    release: Step | None = None

    @property
    def has_succeeded(self) -> bool:
        return self.step.result in ("OK", "1")

    def is_held(self, now_ns: int) -> bool:
        released_ns = self.release.answered_ns if self.release else None
        is_released = released_ns is not None and now_ns - released_ns > JUST_RELEASED_NS
        return (self.has_succeeded or self.step.answered_ns is None) and not is_released


class IdleLocks:
    """Learns a lock once an idle node has taken and released it twice. Once is not enough, because a script
    that seems to release a lock may only have renewed it."""

    def __init__(self) -> None:
        self._claims: deque[_Claim] = deque()
        """Those of the last `SHORT_NS`."""
        self._released_once: set[Lock] = set()
        self._known: set[Lock] = set()

    def note(self, step: Step, is_idle: bool) -> None:
        """Takes a step when it is sent. Its sender `is_idle` if it should have no job."""
        if step.store is None or not step.uses_keys:
            return
        self._forget_until(step.sent_ns - SHORT_NS)
        if Role.LOCKS in step.roles:
            self._claims += [_Claim(lock, step, is_idle) for lock in _locks_in(step)]
        elif Role.UNLOCKS in step.roles and self._claims:
            locks = _locks_in(step)
            for claim in self._claims:
                if claim.lock in locks and claim.has_succeeded and claim.release is None:
                    self._release(claim, step)

    def held(self, holders: Collection[str], server: str, now_ns: int) -> list[str]:
        """The keys of the known locks that these nodes hold at present."""
        self._forget_until(now_ns - SHORT_NS)
        locks = [claim.lock for claim in self._claims if claim.lock in self._known and claim.is_held(now_ns)]
        return [lock.key for lock in locks if lock.holder in holders and lock.server == server]

    def _release(self, claim: _Claim, step: Step) -> None:
        claim.release = step
        if claim.is_idle:
            if claim.lock in self._released_once:
                self._known.add(claim.lock)
            self._released_once.add(claim.lock)

    def _forget_until(self, time_ns: int) -> None:
        while self._claims and self._claims[0].step.sent_ns < time_ns:
            self._claims.popleft()


def _locks_in(step: Step) -> list[Lock]:
    assert step.store is not None
    return [Lock(step.sender, step.receiver, access.name) for access in step.store.accesses(step.text)]
