"""Finds the request that queued a job.

A worker's statements carry no trace of that request. We know it only if the worker received exactly what one
request had put into the queue: the element of a Redis list, or the id that an `INSERT` had returned.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from stormcellar.harness.datastores.redis.wire import words_of
from stormcellar.harness.steps.accesses import EVERYTHING
from stormcellar.harness.steps.footprints import footprint
from stormcellar.harness.steps.step import Step

_PUSHES: Final = ("LPUSH ", "RPUSH ", "XADD ")
_TAKES: Final = re.compile(r"B?[LR]POP(LPUSH)? |B?LM(OVE|POP) |LINDEX |XREAD(GROUP)? |XAUTOCLAIM ")
_CLAIMS: Final = re.compile(r"\bFOR (NO KEY )?UPDATE\b|^(UPDATE|DELETE|WITH)\b.*\bRETURNING\b", re.IGNORECASE)
_FIRST_VALUES: Final = re.compile(r"(?:^|\), )\(('[^']*'|\d+)[,)]")
_ID: Final = re.compile(r"[0-9a-f]{8}(?:-?[0-9a-f]{4}){3}-?[0-9a-f]{12}")


class Job(NamedTuple):
    """`pushes` are all steps that may have queued what `take` received. There are several after a retry."""

    take: Step
    pushes: Sequence[Step]

    def is_acknowledged_by(self, step: Step) -> bool:
        """Whether the worker removes the job from those in progress, by one of the UUIDs in its message."""
        is_removal = step.protocol == "redis" and step.shape.startswith(("ZREM ", "LREM "))
        is_later = step.sender == self.take.sender and step.sent_ns >= (self.take.answered_ns or 0)
        return is_removal and is_later and any(id in self.take.result for id in _ID.findall(step.text))


def jobs_in(steps: Sequence[Step]) -> list[Job]:
    """`steps` are in the order of time."""
    pushes: dict[tuple[str, str], list[Step]] = {}
    answered = [
        step for step in steps if step.answered_ns is not None and not (step.has_failed or step.is_empty)
    ]
    for step in answered:
        for payload in () if step.operation is None else _payloads(step):
            pushes.setdefault((step.receiver, payload), []).append(step)
    jobs = []
    for step in answered:
        received = _received(step) if step.operation is None and pushes else ()
        found = [push for payload in received for push in pushes.get((step.receiver, payload), ())]
        if earlier := [push for push in found if (push.arrived_ns or 0) <= (step.answered_ns or 0)]:
            jobs.append(Job(step, earlier))
    return sorted(jobs, key=lambda job: job.take.answered_ns or 0)


def _payloads(step: Step) -> list[str]:
    if step.protocol == "redis" and step.shape.startswith(_PUSHES):
        return [step.result] if step.shape.startswith("XADD") else words_of(step.text)[2:]
    if step.protocol == "sql" and step.shape[:6].upper() == "INSERT" and step.result.startswith("("):
        return _rows(step)
    return []


def _received(step: Step) -> list[str]:
    if step.protocol == "sql":
        return _rows(step) if _CLAIMS.search(step.shape) else []
    if step.protocol != "redis" or not _TAKES.match(step.shape):
        return []
    if step.shape.startswith("X"):
        return re.findall(r"\[(\d+-\d+), ", step.result)
    is_with_key = step.shape.startswith(("BLPOP ", "BRPOP "))
    return [step.result.partition(", ")[2].removesuffix("]") if is_with_key else step.result]


def _rows(step: Step) -> list[str]:
    """The table and the first value of each row that a statement has returned."""
    tables = {access.name for access in footprint(step).writes} - {EVERYTHING}
    return [f"{table} {value}" for table in tables for value in _FIRST_VALUES.findall(step.result)]
