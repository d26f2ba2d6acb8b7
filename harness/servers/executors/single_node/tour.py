"""A *tour* is a run in which one filling of namespaces meets several events, with a dump after each.

Filling costs more than an event and its dump, so that is several times as cheap as a run for each event. Its
plan is an ordinary one, whose situation has the events one after the other.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interfaces.moves import SAME, Inject, Program
from stormcellar.harness.core.interfaces.situation import text_of
from stormcellar.harness.core.plan.plan import Plan

RECORDS_PER_FAULT: Final = 4
"""The beginning and the end of an injection, and of its healing."""


def events_of(program: Program) -> list[Program]:
    """The events of a program whose faults come one after the other. A fault at the `same` node belongs to
    the event before it, as does the restart after which a node reads what its task has written."""
    events: list[Program] = []
    for move in program.injections:
        if move.relative == SAME and events:
            events[-1] = Program.of([*events[-1].outline, move])
        else:
            events.append(Program.of([Inject(move.fault)]))
    return events


def with_events(plan: Plan, events: Sequence[Program]) -> Plan:
    """The plan in which the namespaces meet these events."""
    program = Program.of([move for event in events for move in event.outline])
    if program.injections == plan.program.injections:
        return plan
    return replace(plan, situation=text_of(program), faults=program.faults)


def events_before(plan: Plan, history: Sequence[Op], position: int) -> list[Program]:
    """Those that had begun at this position in the history of a single node."""
    records, begun = sum(op.process == NEMESIS for op in history[:position]), []
    for event in events_of(plan.program):
        if records > 0:
            begun.append(event)
        records -= RECORDS_PER_FAULT * len(event.injections)
    return begun
