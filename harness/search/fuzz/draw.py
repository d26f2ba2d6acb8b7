"""The plan of one seed of a search. The system's `Space` proposes its settings."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.harness.core.generators.seeded import fork, uniform_int
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.plan.plan import SEARCHED, Plan, PlanError
from stormcellar.harness.core.runner.run import Pieces
from stormcellar.harness.one_run.analysis.promises import check_expectation
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.assembly.survival import check_survives
from stormcellar.harness.search.fuzz.data_sizes import data_sizes
from stormcellar.harness.search.fuzz.rules import Rule, conflicts, yielded
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.search.fuzz.services import ProgramSpace
from stormcellar.harness.search.fuzz.space import Space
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
    if usual.situation:
        given.setdefault("faults", usual.faults)
    if definition.given:  # a program has chosen what to test
        given |= {"workload": usual.workload, "level": usual.level, "nodes": usual.nodes}
    cluster = catalog.cluster_for(usual, definition)
    displaced = catalog.displaced(usual.own_faults)
    supported = [
        name for name, fault in catalog.FAULTS.items() if fault.applies(cluster) and name not in displaced
    ]
    known = catalog.known_faults(usual.own_faults)
    own = [fault.name for fault in usual.own_faults if not fault.only_if_asked]
    supported += [name for name in own if not known[name].why_unsupported(cluster)]
    system = definition.create_system(usual.system, usual.set)
    kind: type[Space] = system.search_space() if hasattr(system, "search_space") else ProgramSpace
    if usual.cluster not in SEARCHED:
        kind = ServerSpace
    check_survives(system, usual.own_faults)
    survives = kind(usual, given, supported, definition).survives
    allowed = [name for name in supported if name not in definition.skip_faults and survives(name)]
    return kind(usual, given, allowed, definition)


def drawn(
    given: Mapping[str, Any], seed: int, like: Plan | None = None, definition: Definition = NAMES_ONLY
) -> tuple[Plan, Pieces]:
    """The plan of the run with this seed, in a search that begins at the seed in `given`. It has most of its
    random settings in common with the one that it is to be `like`.

    The finished plan keeps the rules of the system's `Space`. If the given settings leave no way to do that,
    it breaks as few as possible. Raises `PlanError` if no plan fits the given settings."""
    number = max(0, seed - given.get("seed", seed))
    space = space_of({**given, "seed": seed}, definition)
    rules = space.rules()
    best: tuple[Plan, Pieces] | None = None
    fewest = len(rules) + 1
    for attempt in range(ATTEMPTS):
        options = _proposal(space, number, attempt, fork(seed, f"plan {attempt}"), like)
        try:
            plan = _completed(space, _adjusted(space, rules, options), fork(seed, "settings"))
            broken = conflicts(rules, plan, options)
            if len(broken) < fewest:
                best, fewest = _assembled(space, plan, broken), len(broken)
        except PlanError as error:
            reason = error
        if fewest == 0:
            break
    if best is None:
        raise reason
    return best


def _proposal(space: Space, number: int, attempt: int, seed: int, like: Plan | None) -> dict[str, Any]:
    """Random values for the settings that the user has left open."""
    options = space.proposal(number, seed, attempt)
    if "faults" in options:
        options["faults"] = _with_own_faults(options["faults"], space.usual)
    for name in options if like else ():
        group = space.related[0] if name in space.related else name
        if uniform_int(fork(seed, f"new {group}"), NEW_ONE_IN):
            options[name] = getattr(like, name)
    return {name: value for name, value in options.items() if name not in space.given}


def _with_own_faults(faults: Sequence[str], usual: Plan) -> tuple[str, ...]:
    """A fault of the user's has none of the kinds of the built-in one whose name it has taken."""
    own, displaced = {fault.name: fault for fault in usual.own_faults}, catalog.displaced(usual.own_faults)
    chosen = []
    for fault in faults:
        name = FaultSpec.parse(fault).name
        if name not in displaced:
            chosen.append(fault)
        elif name in own and not own[name].only_if_asked and name not in chosen:
            chosen.append(name)
    return tuple(chosen)


def _adjusted(space: Space, rules: Sequence[Rule], options: Mapping[str, Any]) -> dict[str, Any]:
    """The same settings, after they have yielded to the rules and to the budget of a run."""
    plan = yielded(rules, replace(space.usual, **options, **space.given), options)
    plan = replace(plan, **space.within_budget(plan))
    return {name: getattr(plan, name) for name in options}


def _completed(space: Space, options: Mapping[str, Any], seed: int) -> Plan:
    """The plan with these options, and with the settings, behaviours and data that a search may choose."""
    settings = {**options, **space.given}
    if varied := space.varied_settings(replace(space.usual, **settings), seed):
        settings["set"] = (*settings.get("set", space.usual.set), *varied)
    if behaviours := space.varied_behaviours(replace(space.usual, **settings), fork(seed, "behaviours")):
        settings["behaviours"] = behaviours
    plan = complete(settings, (), space.definition)
    if (budget := space.data_budget(plan)) is None:
        return plan
    return replace(plan, **data_sizes(plan, budget, space.fixed, fork(seed, "data")))


def _assembled(space: Space, plan: Plan, broken: Sequence[Rule]) -> tuple[Plan, Pieces]:
    """Raises `PlanError` if the plan cannot be run, or if one of its `broken` rules refuses it."""
    pieces = catalog.assemble(plan, space.definition)
    check_expectation(plan, pieces.workload)
    for rule in broken:
        if rule.refusal:
            raise PlanError(rule.refusal.format(plan=plan))
    return space.finished(plan, pieces.workload), pieces
