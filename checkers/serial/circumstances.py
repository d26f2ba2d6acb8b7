"""Names a finding after the fault that it needs, so that a team can accept one fault without the others."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.serial.facts import Facts, Stall
from stormcellar.checkers.serial.findings import Harm, SerialAnomaly, Undecided

USUAL_STALL_S: Final = 12.0
"""Production sees stalls of about ten seconds, so a lease up to this length must not be all that protects
the data."""
_AFTER: Final = {
    "shutdown": "after SIGTERM in the middle of a job",
    "failed start": "after a program has lost one statement of its start",
}


def with_circumstances(found: SerialAnomaly, facts: Facts) -> SerialAnomaly:
    if facts.stall is not None:
        return _of_stall(found, facts.stall)
    if facts.crash is None or facts.crash.cause == "kill":
        return found
    found = replace(found, sentence=f"{_AFTER[facts.crash.cause]}, {found.sentence}")
    return _renamed(found, facts.crash.cause) if found.family == "crash" and found.kind != "other" else found


def unjudged_stall(doubt: Undecided, stall: Stall) -> SerialAnomaly:
    """A stall is meant to outlast timeouts, so the user cannot be asked to raise them until it can be
    judged."""
    sentence = f"{_condition(stall)}, the outcome cannot be judged: {doubt.reason}"
    return SerialAnomaly("other", "stall: not judged", sentence, family="stall")


def _of_stall(found: SerialAnomaly, stall: Stall) -> SerialAnomaly:
    """A server error is a lesser difference, because a request that has lost its lease does well to give
    up."""
    if found.name in stall.known:
        return found
    found = replace(found, sentence=f"{_condition(stall)}, {found.sentence}")
    if found.kind == "other":
        return found
    found = _renamed(found, "stall")
    if stall.lease_s > USUAL_STALL_S or found.kind == "error":
        return replace(found, kind="other", harm=Harm.LESSER)
    return found


def _condition(stall: Stall) -> str:
    return f"if a {'job' if stall.is_in_job else 'request'} stalls for more than {stall.lease_s:g} s"


def _renamed(found: SerialAnomaly, family: str) -> SerialAnomaly:
    return replace(found, family=family, name=f"{family}: {', '.join(found.columns) or found.name}")
