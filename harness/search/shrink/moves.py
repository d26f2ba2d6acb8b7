"""Shrinks a round by deleting its moves, its data and the client's behaviours.

The rest of the round still waits for its events, so on real servers this works more often than a replay of
its operations at their recorded times. Each try is one run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from stormcellar.harness.core.interfaces.cluster import ThreadHold
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.moves import Program
from stormcellar.harness.core.interfaces.situation import parse_program, text_of
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.search.shrink.places import with_fewer_places

ALL_FAULTS: Final = "all faults"
OTHER_SITUATIONS: Final = "all situations but the suspected one"
FAULTLESS_MAX_S: Final = 8.0


def deletions(
    plan: Plan, seconds: float, holds: Sequence[ThreadHold] = (), suspect: str = ""
) -> dict[str, Plan]:
    """The smaller plans by what each lacks, the smallest first. A part keeps its name when another is
    deleted, so that none is tried twice. The round has taken `seconds`, and without faults it needs a time
    limit like that. `holds` are the last ones before its failure. A chain is split into its situations first,
    beginning with the `suspect`."""
    if plan.schedule:
        return {}
    smaller = {}
    if plan.program.moves:
        limit_s = max(plan.time_limit_s, round(min(seconds, FAULTLESS_MAX_S), 1))
        smaller[ALL_FAULTS] = replace(plan, situation="", faults=(), unpromised=(), time_limit_s=limit_s)
    splits = _splits(plan.program, suspect)
    for part, program in (*splits, *with_fewer_places(plan.program, holds), *_programs(plan.program)):
        if program.moves and _is_valid(program):
            names = {FaultSpec.parse(fault).name for fault in program.faults}
            unpromised = tuple([form for form in plan.unpromised if FaultSpec.parse(form).name in names])
            smaller[part] = replace(
                plan, situation=text_of(program), faults=program.faults, unpromised=unpromised
            )
    for name in plan.behaviours:
        smaller[f"the behaviour {name}"] = replace(
            plan, behaviours=tuple([each for each in plan.behaviours if each != name])
        )
    if plan.value_size:
        smaller["the padding"] = replace(plan, value_size=0)
    if plan.preload_keys:  # the padding goes with them, because the workload may have nothing to pad
        smaller["the preloaded keys"] = replace(plan, preload_keys=0, value_size=0)
    return smaller


def fewest_moves(
    plan: Plan, seconds: float, fails: Callable[[Plan], bool], holds: Sequence[ThreadHold] = ()
) -> Plan:
    needed = set[str]()
    while untried := [each for each in deletions(plan, seconds, holds).items() if each[0] not in needed]:
        part, smaller = untried[0]
        if fails(smaller):
            plan = smaller
        else:
            needed.add(part)
    return plan


def _splits(program: Program, suspect: str) -> Iterator[tuple[str, Program]]:
    by_text = {text_of(part): part for part in program.parts} if program.is_chain else {}
    if suspect in by_text:
        yield OTHER_SITUATIONS, by_text.pop(suspect)
    for text, part in by_text.items():
        yield f"all situations but {text}", part


def _programs(program: Program) -> Iterator[tuple[str, Program]]:
    if (arm := program.arm) is not None:
        yield "all steps", program.unarmed
        for failpoint in arm.failpoints:
            if others := tuple([each for each in arm.failpoints if each != failpoint]):
                yield (
                    f"the {failpoint.failure} at {failpoint.step}",
                    program.replacing(arm, replace(arm, strikes=others)),
                )
    seen = Counter[str]()
    for number, move in enumerate(program.injections):
        seen[move.fault.name] += 1
        yield f"{move.fault.name} {seen[move.fault.name]}", program.without(number)


def _is_valid(program: Program) -> bool:
    try:
        parse_program(text_of(program))
    except ValueError:
        return False
    return True
