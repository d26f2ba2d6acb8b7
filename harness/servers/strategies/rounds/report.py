"""The coverage of the rounds in words."""

from __future__ import annotations

from typing import Final

from stormcellar.checkers.operations import counted
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.failovers import UNTESTED
from stormcellar.harness.servers.model.coverage import Coverage
from stormcellar.harness.servers.model.steps import StepCoverage
from stormcellar.harness.servers.strategies.rounds.planner import RoundPlanner
from stormcellar.harness.servers.strategies.strategy import MORE_TIME

SHOWN_MAX: Final = 6
UNTRIED: Final = "not tried yet"


def situations_reached(coverage: Coverage) -> str:
    reached = [name for name, reach in coverage.by_situation.items() if name and reach.reached]
    return counted(len(reached), "situation", "different situations")


def not_reached(planner: RoundPlanner, coverage: Coverage, shown_max: int = SHOWN_MAX) -> list[str]:
    """Says how many situations and single faults the search has reached, and names the other faults."""
    groups = _missed(planner, coverage)
    lines = [f"the search has reached {situations_reached(coverage)}"]
    if faults := _single_faults(planner):
        lines[0] += (
            f", with {len(faults.difference(*groups.values()))} of {counted(len(faults), 'single fault')}"
        )
    for why, names in groups.items():
        more = f"; and {len(names) - shown_max} more" if len(names) > shown_max else ""
        lines.append(f"{why}: {'; '.join(names[:shown_max])}{more}")
    return lines


def steps_struck(steps: StepCoverage) -> list[str]:
    if not steps.by_name:
        return []
    struck = sum(step.struck.total() > 0 for step in steps.by_name.values())
    kinds = counted(len(steps.by_name), "kind")
    line = f"the nodes have taken {kinds} of step, and {struck} of them had a failpoint"
    if misses := sum(step.misses for step in steps.by_name.values()):
        line += f"; in {misses} of {counted(steps.rounds, 'round')}, the armed step did not come"
    return [line]


def fault_figures(planner: RoundPlanner, coverage: Coverage) -> list[tuple[str, str]]:
    groups, text = _missed(planner, coverage), situations_reached(coverage)
    if faults := _single_faults(planner):
        text = f"{len(faults.difference(*groups.values()))} of {len(faults)}, in {text}"
    if groups.pop(UNTRIED, None):
        text += f"; {MORE_TIME}"
    return [("faults", text), *[("", f"{why}: {'; '.join(names)}") for why, names in groups.items()]]


def event_figures(usual: Plan, coverage: Coverage) -> list[tuple[str, str]]:
    if not coverage.reactions:
        return []
    return [("events", ", ".join(coverage.milestones.in_words(usual.has_failover)))]


def untested_failover(usual: Plan, coverage: Coverage) -> str:
    """The reason of the round that came closest to a failover, if the search had none."""
    if coverage.failovers:
        return ""
    reasons = sorted(coverage.reactions, key=lambda each: (not each.waited_in_vain, not each.unreached))
    reason = next((reactions.untested for reactions in reasons if reactions.untested), "")
    return reason or (f"{UNTESTED}, because no round took a leader away" if usual.failover_limit_s else "")


def step_figures(steps: StepCoverage) -> list[tuple[str, str]]:
    if not steps.by_name:
        return []
    struck = sum(step.struck.total() > 0 for step in steps.by_name.values())
    text = f"at {struck:,} of {counted(len(steps.by_name), 'kind')} of step"
    return [("failpoints", text if struck == len(steps.by_name) else f"{text}; the page lists the rest")]


def _single_faults(planner: RoundPlanner) -> set[str]:
    if not planner.grammars:
        return set()
    return {fault for fault, programs in planner.singles.items() if programs[0].moves}


def _missed(planner: RoundPlanner, coverage: Coverage) -> dict[str, list[str]]:
    """The single faults that no round has reached, by the reason."""
    singles, groups = planner.singles, dict[str, list[str]]()
    for fault, programs in singles.items():
        names = [planner.name(program) for program in programs]
        if any(coverage.of(name).reached for name in names):
            continue
        if all(name in planner.impossible for name in names):
            why = f"not possible ({planner.impossible[names[0]]})"
        elif all(map(planner.is_retired, programs)):
            why = "given up, because the fault has no effect on this system"
        else:
            why = "tried, but not reached" if any(coverage.of(name).rounds for name in names) else UNTRIED
        groups.setdefault(why, []).append(fault)
    return groups
