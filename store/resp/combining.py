"""Lets the jobs of a key wait for each other, and commits all that have waited together.

The oldest waiter leads. It makes the attempts for itself and for those behind it, with its own deadline. If
other nodes change the key too, it sends them all to the key's owner instead, where they join the queue.
"""

from __future__ import annotations

import random
from collections import deque
from typing import Final

import trio

from stormcellar.marks import sometimes
from stormcellar.store.resp import forwarding
from stormcellar.store.resp.backend import Conflict, Effect
from stormcellar.store.resp.connection import Port
from stormcellar.store.resp.draft import PAUSE_S
from stormcellar.store.resp.errors import Refused
from stormcellar.store.resp.execution import attempt
from stormcellar.store.resp.jobs import Outcome, Waiter

JOBS_MAX: Final = 256
"""No further waiter joins a commit that has so many jobs."""


async def run(port: Port, waiter: Waiter) -> list[Outcome]:
    """The outcomes of the waiter's first jobs. Only a forwarded waiter may get none."""
    keys = waiter.jobs[0].keys
    if not keys:
        return await _lead(port, deque([waiter]))
    queue = port.waiters.setdefault(keys[0], deque())
    queue.append(waiter)
    if len(queue) > 1:
        await waiter.woken.wait()
    if waiter.outcomes is not None:
        sometimes("commands of Redis shared another client's commit", *keys)
        return waiter.outcomes
    try:
        return await _lead(port, queue)
    finally:
        queue.popleft()
        while queue and queue[0].outcomes is not None:
            queue.popleft().woken.set()
        if queue:
            queue[0].woken.set()
        else:
            del port.waiters[keys[0]]


async def _lead(port: Port, queue: deque[Waiter]) -> list[Outcome]:
    leader, is_alone = queue[0], False
    while leader.outcomes is None:
        batch = _batch(queue)
        jobs = leader.jobs[:1] if is_alone else [job for waiter in batch for job in waiter.jobs]
        try:
            outcomes = None
            if not any(waiter.is_forwarded for waiter in batch):
                outcomes = await forwarding.forward(port, leader.backend, jobs)
            _distribute(outcomes or await attempt(port, leader.backend, jobs), batch)
        except Conflict:
            if port.owners is not None and jobs[0].keys:
                port.owners.note_conflict(jobs[0].keys[0])
            await trio.sleep(random.uniform(0, PAUSE_S))
        except Refused as refusal:
            if len(jobs) == 1 or leader.backend.stall:
                effect: Effect = "unavailable" if leader.backend.has_failed else "none"
                return [Outcome(refusal.with_traceback(None), effect)]
            is_alone = True  # another job may be the reason
    return leader.outcomes


def _batch(queue: deque[Waiter]) -> list[Waiter]:
    """The first waiters that have the same keys. Further keys would make the commit slower for all."""
    leader = queue[0]
    batch: list[Waiter] = []
    count = 0
    for waiter in queue:
        if count >= JOBS_MAX or waiter.jobs[0].keys != leader.jobs[0].keys:
            break
        batch.append(waiter)
        count += len(waiter.jobs)
    return batch


def _distribute(outcomes: list[Outcome], batch: list[Waiter]) -> None:
    """The leader is done in any case, and each other waiter if one of its jobs has run."""
    for waiter in batch:
        waiter.outcomes, outcomes = outcomes[: len(waiter.jobs)], outcomes[len(waiter.jobs) :]
        if not outcomes:
            return
