"""Reports a request that gets a server error if it is sent twice, because a unique index refuses its row.

That needs no overlap, so the serial orders have the same error, and the judge excuses it. It is no race, but
a double click or a client's retry runs into it all the same.

We report no other error of a serial order, because those often come from a mock that only expects one
call.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus

from msgspec.structs import replace as replace_fields

from stormcellar.checkers.serial.findings import Harm, about_replies
from stormcellar.harness.overlaps.diagnosis import remedies
from stormcellar.harness.overlaps.diagnosis.causes import place_of
from stormcellar.harness.overlaps.diagnosis.value import Diagnosis
from stormcellar.harness.overlaps.names import as_line
from stormcellar.harness.races.diagnosis.causes import diagnose, unhandled_duplicate
from stormcellar.harness.races.diagnosis.functions import short_stack
from stormcellar.harness.races.model.results import Finding, Symptom
from stormcellar.harness.races.setups.played import PlayedTry
from stormcellar.harness.races.setups.replays import Execution


def may_fail_twice(overlap: PlayedTry, symptoms: Sequence[Symptom]) -> bool:
    """Whether a double click has had such an error, and the judge has excused it."""
    is_excused = not any(symptom.kind == "error" for symptom in symptoms)
    return is_excused and overlap.is_double_click and any(map(_has_failed_as_duplicate, overlap.executions))


def finding_of(in_turn: PlayedTry) -> Finding | None:
    """The finding, if there is one, for a request and its repetition, which has only begun after the first
    response."""
    first, second = in_turn.executions
    if first.status >= HTTPStatus.BAD_REQUEST or not _has_failed_as_duplicate(second):
        return None
    write = unhandled_duplicate(second.steps)
    assert write is not None
    route, table = in_turn.requests[0].operation.route, write.access.name
    sentence = f"{route} gets 500 if it is sent twice, even without an overlap"
    lines = [f"one at a time: request 1 ({first.status}), then its duplicate (500)"]
    found = diagnose(about_replies("500", route, sentence, lines, Harm.SINGLE_ERROR), in_turn).explained()
    diagnosis = Diagnosis(
        "unhandled duplicate",
        f"A had ended when B began. A unique index of {table} refused B's write, and B then got 500.",
        remedies.in_users_words(remedies.REFUSE_DUPLICATE, second.steps),
        table,
        place_of(write.step),
    )
    refused = replace_fields(found.parties[1], place=diagnosis.place, stack=short_stack(write.step))
    return replace_fields(
        found,
        kind="twice",
        names=(as_line(f"twice: server error for a duplicate in {table} in {found.function}"),),
        former_names=(),
        parties=(found.parties[0], refused),
        explanation=replace(found.explanation, diagnosis=diagnosis),
    )


def _has_failed_as_duplicate(execution: Execution) -> bool:
    """Whether a request has got 500 for a duplicate. A direct call has another status, because its caller may
    well expect that error."""
    is_error = execution.status == HTTPStatus.INTERNAL_SERVER_ERROR
    return is_error and unhandled_duplicate(execution.steps) is not None
