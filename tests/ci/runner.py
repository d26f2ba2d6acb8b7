"""Runs the steps of some parts, and lists how long each took."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass

from tests.ci.parts import Part, Step
from tests.ci.settings import ROOT, minutes


@dataclass(frozen=True)
class Outcome:
    step: str
    duration_s: float
    exit_code: int


def run(parts: Sequence[Part]) -> list[str]:
    """Continues after a failure, so that one command shows them all. Returns the parts that have failed."""
    outcomes: list[Outcome] = []
    failed: dict[str, None] = {}
    try:
        for part in parts:
            print(f"==== {part.name}: {part.description}", flush=True)
            for step in part.steps:
                outcomes.append(_run_step(step))
                if outcomes[-1].exit_code:
                    failed[part.name] = None
    finally:
        _print_outcomes(outcomes)
    return list(failed)


def _run_step(step: Step) -> Outcome:
    print(f"== {step.name}", flush=True)
    began_s = time.monotonic()
    try:
        exit_code = subprocess.call(step.command, cwd=ROOT, env={**os.environ, **step.variables})
    except FileNotFoundError as error:  # An earlier step has failed to install the program.
        print(error, flush=True)
        exit_code = 127
    return Outcome(step.name, time.monotonic() - began_s, exit_code)


def _print_outcomes(outcomes: Sequence[Outcome]) -> None:
    print("\nMinutes and seconds of each step:")
    for outcome in outcomes:
        failure = f" FAILED with exit code {outcome.exit_code}" if outcome.exit_code else ""
        print(f"{minutes(outcome.duration_s):>7}  {outcome.step}{failure}")
    print(f"{minutes(sum(outcome.duration_s for outcome in outcomes)):>7}  in all")
