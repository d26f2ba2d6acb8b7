"""A journey as a workload, with the checker that reads its findings from the history."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op, OpPair, pair
from stormcellar.checkers.notes import Remark
from stormcellar.checkers.operations import operation_details
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.generators import once, phases
from stormcellar.harness.generators.generator import Generator
from stormcellar.harness.journey.declaration import OWN_PARAMETERS, Journey
from stormcellar.harness.journey.judge import Finding
from stormcellar.harness.journey.recording import Survey
from stormcellar.harness.scenario.workload import ScenarioWorkload

NAME: Final = "journey"
LESSER: Final = "a lesser difference, which does not fail the test: "
UNCOMPARED: Final = "not compared, because "
UNSTEADY: Final = f"{UNCOMPARED}the same requests changed different rows each time: "
OF_RESTART: Final = (
    f"{UNCOMPARED}they only changed after a crash, and the request does not write them: rows of "
)
OWN: Final = ("survey", "restore", "request", "settle", "recover", "compare")
"""The operations of `Journey`."""
SURVEY: Final = Op(process=0, f="survey", key="0")


class _Compared(msgspec.Struct):
    finding: Finding | None
    unsteady: list[str]
    of_restart: list[str] = []


class JourneyWorkload(ScenarioWorkload):
    """Without a schedule, a run only records the journey. The aimed search makes the schedules."""

    result_bytes_max = 1_000_000
    how_to_read = ""
    compares_contents = True
    bookkeeping = tuple(f for f in OWN if f != "request")

    def __init__(self, journey: Journey, concurrency: int, nodes: Sequence[str]) -> None:
        super().__init__(journey, concurrency, nodes)
        self.journey = journey

    def check_names(self, of_service: Collection[str]) -> None:
        super().check_names(of_service)
        for name in self.journey.of_service:
            if name not in of_service:
                offered = ", ".join((*OWN_PARAMETERS, *of_service))
                raise ValueError(f"{self.name} asks for {name!r}; it can ask for {offered}")

    def close(self) -> None:
        self.journey.disconnect()

    def generator(self, seed: int) -> Generator:
        return once(SURVEY)

    def final_generator(self, history: Sequence[Op]) -> Generator:
        """The comparison comes last, because it changes the databases."""
        wait = Op(
            f="recover" if any(op.process == NEMESIS for op in history) else "settle", key="0w", final=True
        )
        return phases(wait, super().final_generator(history), Op(f="compare", key="0c", final=True))

    def completed(self, op: Op) -> Op:
        """A server error is only a finding if no serial order has it, which the comparison decides."""
        op = super().completed(op)
        return replace(op, incidents=()) if op.f in OWN else op

    def steps_end_ns(self, history: Sequence[Op]) -> int | None:
        return next((op.time for op in history if op.f == "compare"), None)

    def reads_everything(self, op: Op) -> bool:
        return op.f == "compare" or super().reads_everything(op)

    def checkers(self) -> list[Checker]:
        return [LikeOneAtATime(self.journey.options.strict), *super().checkers()]


@dataclass(frozen=True)
class LikeOneAtATime:
    """A `Checker`. Invalid: the comparison has found wrong data or a new server error, or with `strict` any
    difference. Vacuous: the journey changes nothing. Unknown: the comparison could not be made."""

    strict: bool

    name = NAME

    def check(self, history: list[Op]) -> Verdict:
        operations = pair(history)
        for each in operations:
            if each.f in OWN and each.f != "request" and each.outcome != "ok":
                return Verdict(NAME, Status.UNKNOWN, f"the databases could not be compared: {each.error}")
        if (survey := survey_in(history)) is not None and (gap := _gap(survey)):
            return Verdict(NAME, Status.VACUOUS, gap, explains_others=True)
        if (last := next((each for each in operations if each.f == "compare"), None)) is None:
            return Verdict(NAME, Status.VACUOUS, "the run was stopped before its outcome was compared")
        compared = msgspec.convert(_result(last), _Compared)
        found, remarks = compared.finding, [f"{UNSTEADY}{table}" for table in compared.unsteady]
        remarks += [f"{OF_RESTART}{table}" for table in compared.of_restart]
        if found is not None and found.kind == "unjudged":
            return Verdict(
                NAME, Status.UNKNOWN, found.sentence, notes=_notes([f"{UNCOMPARED}{found.sentence}"])
            )
        if found is not None and (found.kind != "other" or self.strict):
            return self._violation(found, operations)
        remarks += [f"{LESSER}{found.sentence}"] if found else []
        return Verdict(
            NAME, Status.VALID, "the requests did what they do one at a time", notes=_notes(remarks)
        )

    def _violation(self, found: Finding, operations: Sequence[OpPair]) -> Verdict:
        requests = [each for each in operations if each.f == "request"]
        details = {
            "finding": msgspec.to_builtins(found),
            "explanation": [found.sentence, *found.lines],
            "operations": [
                operation_details(each) | {"value": None, "text": f"request {each.key}"} for each in requests
            ],
        }
        return Verdict(NAME, Status.INVALID, found.sentence, details, kinds=(found.name,))


def _notes(remarks: Sequence[str]) -> tuple[Remark, ...]:
    return tuple(Remark(remark, remark) for remark in remarks)


def survey_in(history: Sequence[Op]) -> Survey | None:
    surveys = [each for each in pair(history) if each.f == "survey" and each.outcome == "ok"]
    return msgspec.convert(_result(surveys[0]), Survey) if surveys else None


def finding_in(history: Sequence[Op]) -> Finding | None:
    compared = [each for each in pair(history) if each.f == "compare" and each.outcome == "ok"]
    return msgspec.convert(_result(compared[0]), _Compared).finding if compared else None


def _result(operation: OpPair) -> Any:
    assert operation.completion is not None
    return operation.completion.value["result"]


def _gap(survey: Survey) -> str:
    """Why the journey can show nothing; empty if it can."""
    requests = survey.requests
    if not requests:
        return "the journey sent no request to node.url outside of its set-up"
    if all(each.status >= 400 for each in requests):
        first = f"beginning with {requests[0].status} for {requests[0].title}"
        return f"every request of the journey failed, {first}"
    if not any(each.writes for each in requests):
        return (
            "the journey changed nothing in the databases that are compared; check that the application uses "
            "the run's database, and not SQLite or a file"
        )
    if not any(each.writes and each.repeats for each in requests):
        return (
            "the journey's changes got another status when they were sent again after a restore of the "
            "databases, so the application keeps state elsewhere, such as in its memory"
        )
    return ""
