"""The lengths of time that a statement names, such as that after which a queue takes a job back."""

from __future__ import annotations

from collections.abc import Iterator

from stormcellar.checkers.serial.times import NUMBER, TIME, seconds_of
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.step import Step


def delays_s(step: Step, sent_s: float) -> Iterator[float]:
    """Its intervals and times to live, and how far each of its timestamps is from `sent_s`. A program often
    computes a deadline itself, as in `WHERE claimed_at < '2024-05-01 11:55:00'`."""
    yield from footprint(step).timeouts_s
    for text in (*TIME.findall(step.text), *NUMBER.findall(step.text)):
        if (moment_s := seconds_of(text, sent_s)) is not None:
            yield abs(moment_s - sent_s)
