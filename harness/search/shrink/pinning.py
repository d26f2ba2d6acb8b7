"""Turns the chance of a simulated run into a script, as Hypothesis records the choices of a test.

In a random run, the order of two statements follows from delays, and those come from one random stream. If
one operation is removed, all later delays change, and the race is gone. A script has the order itself, and
ties each fault and each stop of a thread to the operation and the step that it affected.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators.recorded import invocations
from stormcellar.harness.core.interleaving.naming import Named, Names
from stormcellar.harness.core.interleaving.turns import Moment, Place, Turn
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.case import Case, without_chance
from stormcellar.harness.one_run.draft import START_NS, Draft
from stormcellar.harness.statements.accesses import EVERYTHING, common_rows
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.recording import Recording
from stormcellar.harness.statements.step import Step

CLIENTS: Final = "clients"
OF_STEPS: Final = ("reset", "slow")
"""The faults that strike single steps, and which are replaced by one fault for each struck step."""
KILLING: Final = ("kill", "power-off", "kill-worker")
"""The injections that happen at some moment before their completion."""
SLACK_NS: Final = 50_000_000
"""A turn is awaited for twice the time that it took in the run, and this much longer."""


class Event(NamedTuple):
    """`add` appends its turns to the draft. It gets the time since the event before it."""

    time_ns: int
    add: Callable[[int], None]


def pinned(plan: Plan, history: Sequence[Op], recording: Recording, with_stops: bool = False) -> Case:
    """The operations and faults before the final ones, in the order that they and their steps had. Each
    operation has its position in the history as its `index`.

    `with_stops` also repeats the stops of threads. It then keeps the times between the operations exactly,
    because one has to arrive while another is stopped."""
    operations = [op for op in invocations(history, plan.concurrency) if not op.final]
    end_ns = min([op.time for op in history if op.final], default=history[-1].time + 1)
    kept = [op for op in operations if not strikes_steps(op)]
    draft = Draft([replace(op, time=0) for op in kept], (), len(history))
    names = _names(operations, recording)
    ends = _ends(history)
    events = [
        *_of_operations(draft, kept, ends, 0 if with_stops else SLACK_NS),
        *_of_steps(draft, recording, names, _deaths(kept, ends)),
    ]
    before_ns = 0
    for time_ns, add in sorted(events, key=lambda event: event.time_ns):
        if time_ns <= end_ns:
            add(max(0, time_ns - before_ns))
            before_ns = time_ns
    if with_stops:
        draft.turns += _stops(recording, names)
    others = [
        text for text, spec in zip(plan.faults, plan.fault_specs, strict=True) if spec.name not in OF_STEPS
    ]
    return draft.case(replace(without_chance(plan), faults=tuple(others)))


def strikes_steps(op: Op) -> bool:
    return op.process == NEMESIS and op.f.partition("-")[0] in OF_STEPS


def _stops(recording: Recording, names: Names) -> Iterator[Turn]:
    for stop in recording.stops:
        if stop.operation is None or stop.operation in names.operations:
            place = Place(stop.node, stop.file, stop.line, stop.call)
            yield Turn("stop", stop.operation, pause_ns=stop.duration_ns, place=place)


def related(recording: Recording, suspects: set[int]) -> set[int]:
    """Adds the operations that have changed a row or a key which one of the `suspects` names. Operations are
    given by the positions of their invocations."""
    prints = [(step.operation, footprint(step)) for step in recording.steps if step.operation is not None]
    used = [access for operation, each in prints if operation in suspects for access in each.accesses]
    return suspects | {
        operation
        for operation, each in prints
        if any(
            common_rows(write, access) or (write.name == access.name != EVERYTHING and not write.rows)
            for write in each.writes
            for access in used
        )
    }


def _names(operations: Sequence[Op], recording: Recording) -> Names:
    names = Names()
    names.operations = {op.index: op.index for op in operations}
    for step in recording.steps:
        if step.sent_ns >= recording.start_ns:
            names.request(step)
    for step in sorted(recording.steps, key=lambda step: step.answered_ns or 0):
        if step.answered_ns is not None:
            names.response(step)
    return names


def _ends(history: Sequence[Op]) -> dict[int, int]:
    """The time of each completion, by the position of its invocation."""
    running: dict[int | str, int] = {}
    ends = {}
    for position, event in enumerate(history):
        if (began := running.pop(event.process, None)) is None:
            running[event.process] = position
        else:
            ends[began] = event.time
    return ends


def _deaths(operations: Sequence[Op], ends: Mapping[int, int]) -> list[tuple[int, Sequence[str]]]:
    """The times at which faults have killed processes, with their nodes."""
    killing = [op for op in operations if op.process == NEMESIS and op.f in KILLING and op.index in ends]
    return [(ends[op.index], op.value.get("nodes", ())) for op in killing]


def _of_operations(
    draft: Draft, operations: Sequence[Op], ends: Mapping[int, int], least_ns: int
) -> Iterator[Event]:
    """A pause of at least `least_ns` before an operation is kept, because a timer may fire in it."""

    def start(op: Op, gap_ns: int) -> None:
        draft.turns.append(Turn("start", op.index, pause_ns=gap_ns if gap_ns >= least_ns else 0))

    def finish(op: Op, gap_ns: int) -> None:
        draft.finish(op.index, START_NS if op.process == NEMESIS else _wait_ns(gap_ns))

    for op in operations:
        is_killing = op.process == NEMESIS and op.f in KILLING
        yield Event(ends.get(op.index, op.time) if is_killing else op.time, partial(start, op))
        if op.index in ends:
            yield Event(ends[op.index], partial(finish, op))


def _of_steps(
    draft: Draft, recording: Recording, names: Names, deaths: Sequence[tuple[int, Sequence[str]]]
) -> Iterator[Event]:
    """Only the steps whose order can matter get turns, and those that a fault has struck."""
    origin_ns = recording.start_ns
    named = {**names.of_requests, **names.of_finds}
    written = {(step.receiver, write.name) for step in named for write in footprint(step).writes}
    polls = {
        asked.name.shape
        for step, asked in names.of_requests.items()
        if step.operation is None and step.is_empty
    }
    for step, name in named.items():
        asked = names.of_requests.get(step)
        if asked is not None and asked.operation is None and asked.name.shape in polls:
            asked = None  # its number depends on how long the worker was idle
        if step.mishap is not None and step.mishap.action in OF_STEPS:
            struck = asked if step.mishap.side == "request" else asked or names.of_finds.get(step)
            at_ns = step.sent_ns if step.mishap.side == "request" else step.answered_ns or step.sent_ns
            if struck is not None:
                yield Event(at_ns - origin_ns, partial(_strike, draft, step, struck))
            continue
        if step.sender == CLIENTS or step.arrived_ns is None or not (asked or step in names.of_finds):
            continue
        each = footprint(step)
        if each.is_commit or any((step.receiver, access.name) in written for access in each.accesses):
            if asked is not None:
                yield Event(step.arrived_ns - origin_ns, partial(_reach, draft, "request", asked))
            if step.answered_ns is not None:
                yield Event(step.answered_ns - origin_ns, partial(_reach, draft, "answered", asked or name))
    for died_ns, nodes in deaths:
        for step in _last_before(list(named), origin_ns + died_ns, nodes):
            yield Event(died_ns, partial(_reach, draft, "response", named[step]))


def _last_before(steps: Sequence[Step], died_ns: int, nodes: Sequence[str]) -> list[Step]:
    """The last step of each request or job that was under way when its node died. Holding its response keeps
    the work from getting further than it did."""
    last: dict[tuple[str, int | None], Step] = {}
    over: set[int | None] = set()
    for step in sorted(steps, key=lambda step: step.sent_ns):
        if step.sender in nodes and step.answered_ns is not None and step.answered_ns <= died_ns:
            last[step.sender, step.operation] = step
        if step.sender == CLIENTS and step.answered_ns is not None and step.answered_ns <= died_ns:
            over.add(step.operation)
    recent = [step for step in last.values() if (step.answered_ns or 0) > died_ns - 4 * SLACK_NS]
    return [step for step in recent if step.operation is None or step.operation not in over]


def _reach(draft: Draft, moment: Moment, step: Named, gap_ns: int) -> None:
    draft.reach(moment, step, _wait_ns(gap_ns))


def _strike(draft: Draft, step: Step, name: Named, gap_ns: int) -> None:
    assert step.mishap is not None
    side, action, seconds = step.mishap
    if action == "reset":
        draft.lose(name, side, _wait_ns(gap_ns))
    else:
        draft.delay(name, side, round(seconds * 1e9), _wait_ns(gap_ns))


def _wait_ns(gap_ns: int) -> int:
    return 2 * gap_ns + SLACK_NS
