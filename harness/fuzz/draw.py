"""The plan of one seed of a search. The system's `Space` proposes its settings."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.harness.analysis.promises import check_expectation
from stormcellar.harness.assembly import catalog
from stormcellar.harness.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.assembly.plan_defaults import complete
from stormcellar.harness.fuzz.services import ProgramSpace
from stormcellar.harness.fuzz.space import Space
from stormcellar.harness.generators.seeded import fork, uniform_int
from stormcellar.harness.planning.plan import SEARCHED, Plan, PlanError
from stormcellar.harness.runner.run import Pieces
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

ATTEMPTS: Final = 200
NEW_ONE_IN: Final = 4
"""Of the settings of a plan that is like another one."""


def space_of(given: Mapping[str, Any], definition: Definition = NAMES_ONLY) -> Space:
    """Asks the system what a search may try. One that does not say consists of programs. `given` has the
    settings that stay fixed, by the field of `Plan`. Raises `PlanError`."""
    given = {"cluster": "maelstrom" if given.get("system") == "maelstrom" else "sim", **given}
    usual = complete(given, (), definition)
    if usual.cluster not in SEARCHED:
        raise PlanError(f"--cluster is {usual.cluster}; harness fuzz is only for {' and '.join(SEARCHED)}")
    if definition.given:  # a program has chosen what to test
        given |= {"workload": usual.workload, "level": usual.level, "nodes": usual.nodes}
    cluster = catalog.cluster_for(usual, definition)
    supported = [name for name, fault in catalog.FAULTS.items() if fault.applies(cluster)]
    supported += [own.name for own in usual.own_faults if not own.only_if_asked]
    system = definition.create_system(usual.system, usual.set)
    kind: type[Space] = system.search_space() if hasattr(system, "search_space") else ProgramSpace
    return kind(usual, given, [name for name in supported if name not in definition.skip_faults], definition)


def drawn(
    given: Mapping[str, Any], seed: int, like: Plan | None = None, definition: Definition = NAMES_ONLY
) -> tuple[Plan, Pieces]:
    """The plan of the run with this seed, in a search that begins at the seed in `given`. It has most of its
    random settings in common with the one that it is to be `like`. Raises `PlanError` if no plan fits the
    given settings."""
    number = max(0, seed - given.get("seed", seed))
    space = space_of({**given, "seed": seed}, definition)
    for attempt in range(ATTEMPTS):
        draw = fork(seed, f"plan {attempt}")
        options = space.proposal(number, draw)
        for name in options if like else ():
            if uniform_int(fork(draw, f"new {name}"), NEW_ONE_IN):
                options[name] = getattr(like, name)
        fitting = space.fitting(replace(space.usual, **{**options, **space.given}))
        options = {name: fitting.get(name, value) for name, value in options.items()}
        try:
            plan = complete({**options, **space.given}, (), definition)
            pieces = catalog.assemble(plan, definition)
            check_expectation(plan, pieces.workload)
            if space.given.keys() >= {"level", "workload"} or space.must_pass(plan):
                return space.finished(plan, pieces.workload), pieces
            reason = PlanError(f"--workload {plan.workload} may fail at --level {plan.level}: give both")
        except PlanError as error:
            reason = error
    raise reason
