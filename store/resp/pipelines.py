"""Runs the jobs of one connection in their order, with as few commits as possible.

Successive jobs with the same keys wait in the queue of those keys together. Jobs with different keys must not
simply run concurrently, because another client could then see the second one before the first. They become
one transaction instead, which locks all keys at once. If that meets another client, they run one by one.
"""

from __future__ import annotations

from itertools import takewhile
from typing import Final

from stormcellar.marks import sometimes
from stormcellar.store.resp import combining
from stormcellar.store.resp.backend import Conflict
from stormcellar.store.resp.connection import Connection
from stormcellar.store.resp.errors import Refused
from stormcellar.store.resp.execution import attempt
from stormcellar.store.resp.jobs import Job, Outcome, Waiter
from stormcellar.store.resp.wire import Reply

SHARED_KEYS_MIN: Final = 4
"""A transaction takes two rounds and writes each key twice, so it does not pay for fewer keys."""
BACKOFF_JOBS_MAX: Final = 4_096


async def run_first(connection: Connection, jobs: list[Job]) -> list[Reply]:
    """Runs at least the first of `jobs`, within the time that the connection's backend has begun, and returns
    the responses."""
    outcomes = await _as_one_transaction(connection, jobs)
    if not outcomes:
        alike = list(takewhile(lambda job: job.keys == jobs[0].keys, jobs))
        outcomes = await combining.run(connection.port, Waiter(alike, connection.backend.fork()))
        connection.unshared_jobs = max(connection.unshared_jobs - len(outcomes), 0)
    for outcome in outcomes:
        connection.backend.note(outcome.effect)
    return [outcome.reply for outcome in outcomes]


async def _as_one_transaction(connection: Connection, jobs: list[Job]) -> list[Outcome]:
    """A failure wastes work, so each one doubles the number of jobs before the next attempt."""
    if connection.unshared_jobs or len({job.keys for job in jobs}) < SHARED_KEYS_MIN:
        return []
    backend = connection.backend.fork()
    try:
        outcomes = await attempt(connection.port, backend, jobs, at_once=True)
    except Conflict:
        sometimes("the commit of a pipeline met another client", *jobs[0].keys)
        outcomes = []
    except Refused as refusal:
        outcomes = [Outcome(refusal.with_traceback(None), "unavailable")] if backend.stall else []
    if 2 * len(outcomes) > len(jobs):
        sometimes("a pipeline became one transaction", *jobs[0].keys)
        connection.backoff_jobs = 0
    else:
        connection.backoff_jobs = min(2 * connection.backoff_jobs + len(jobs), BACKOFF_JOBS_MAX)
        connection.unshared_jobs = connection.backoff_jobs
    return outcomes
