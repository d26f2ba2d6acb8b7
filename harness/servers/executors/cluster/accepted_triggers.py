"""Decides by an experiment whether a failed round has an accepted bug.

Suppose that the user accepts `set: lost after a kill`, and that a round with a kill and a partition has lost
an element. The round is played again with its kill alone. Only if that loses an element, too, is the failure
accepted. Otherwise it becomes a finding, whose shrinking shows what it needs.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from msgspec.structs import replace

from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.moves import Arm, Program
from stormcellar.harness.core.interfaces.situation import parse_program, text_of
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.signals import Overdue, abandonment
from stormcellar.harness.one_run.analysis.acceptance import accepted_texts
from stormcellar.harness.one_run.analysis.signature import (
    EVENTS,
    KILL,
    Signature,
    Trigger,
    failpoint_event,
    fault_event,
)
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.rounds import PlayedRound, play_rounds
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.examination import REPEATS
from stormcellar.harness.servers.executors.acceptances import Acceptances, without_failures
from stormcellar.harness.servers.model.result import CaseResult

KILLS: Final = ("kill:one", "kill:all")
"""They stand in for a fault that includes a kill, such as a power failure."""


def without_accepted(result: CaseResult, failed: PlayedRound, definition: Definition) -> CaseResult:
    """Takes off each failure of the case's last round that also shows under an accepted trigger alone. The
    others stay if the time runs out."""
    if failed.summary is None:
        return result
    acceptances, accepted, shown = Acceptances(), set[str](), set[str]()
    with suppress(Overdue, ClusterError):
        for failure in result.failures:
            for text, trigger in _accepted_triggers(failure.signature, failed.plan.accept):
                for plan in plans_with(trigger, failed.rounds):
                    if text not in shown:
                        shown.update(_accepted_in(plan, definition))
                if text in shown:
                    acceptances.add(text, text)
                    accepted.add(failure.name)
                    break
    return acceptances.added_to(without_failures(result, failed.summary, accepted))


def plans_with(trigger: Trigger, case: ServerCase) -> list[Plan]:
    """The tries of the failed round with only these faults. In a second reading, they may be those of a
    later round."""
    plan, situations = replace(case.own_plan, round=0, schedule=""), list[str]()
    for each in case.plans[case.own :]:
        if (program := _restricted(each.program, trigger)) is not None:
            situations = [text_of(program)]
    if not situations and trigger.faults == {KILL}:
        situations = list(KILLS)
    plans = [replace(plan, situation=each, faults=parse_program(each).faults) for each in situations]
    own = tuple([each for each in plan.faults if fault_event(FaultSpec.parse(each).name) in trigger.faults])
    if own and not plan.situation:
        plans = [replace(plan, faults=own)]
    return [replace(each, unpromised=()) for each in (plans * REPEATS)[:REPEATS]]


def _accepted_triggers(signature: Signature | None, texts: Sequence[str]) -> Iterator[tuple[str, Trigger]]:
    for trigger in signature.trigger.parts() if signature else ():
        if signature and (text := signature.with_trigger(trigger).named_by(texts)):
            yield text, trigger


def _restricted(program: Program, trigger: Trigger) -> Program | None:
    """None if the program lacks one of the trigger's faults."""
    if program.arm is not None and not _events_of(program.arm) <= trigger.faults:
        program = program.unarmed
    for number in reversed(range(len(program.injections))):
        if fault_event(program.injections[number].fault.name) not in trigger.faults:
            program = program.without(number)
    events = {fault_event(move.fault.name) for move in program.injections}
    if program.arm is not None:
        events |= _events_of(program.arm)
    with suppress(ValueError):  # what is left may refer to a deleted move
        return parse_program(text_of(program)) if events == trigger.faults else None
    return None


def _events_of(arm: Arm) -> set[str]:
    return {EVENTS.get(arm.name) or failpoint_event(*failpoint) for failpoint in arm.failpoints}


def _accepted_in(plan: Plan, definition: Definition) -> list[str]:
    abandonment.check_time()
    with TemporaryDirectory(prefix="stormcellar-") as folder, Tries(definition) as tries:
        (played,) = play_rounds(ServerCase((plan,)), tries, Path(folder, "run"))
    return accepted_texts(played.summary.verdict.parts) if played.summary else []
