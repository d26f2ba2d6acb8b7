"""Rules about the combinations of settings in a search.

Some settings keep their promise only in certain company. Two-phase commit, for example, blocks by design if
its coordinator stays away. A search that combined the two would report a bug where there is none. So whenever
a plan breaks a rule, a setting that the search has chosen yields, and never one that the user has given. If
the user has given all settings of the rule, the plan is run as it is.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, NamedTuple

from msgspec.structs import replace

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.world.conditions import parse_conditions

Remedy = Callable[[Plan], Any]
"""Returns a value of one setting with which a plan keeps the rule."""


class Rule(NamedTuple):
    """`is_broken` recognizes a combination that a search must not bring about.

    `remedies` has the settings that could avoid it, by the field of `Plan`. The first one that the search has
    chosen yields. If its remedy is None, the search chooses all its settings again.

    If no plan keeps the rule, the closest one is run. But a rule with a `refusal` ends the search with that
    message, in which `{plan}` stands for the plan."""

    is_broken: Callable[[Plan], bool]
    remedies: Mapping[str, Remedy | None]
    refusal: str = ""


def conflicts(rules: Iterable[Rule], plan: Plan, chosen: Collection[str]) -> list[Rule]:
    """The rules that the plan breaks with one of the settings that the search has `chosen`."""
    return [rule for rule in rules if not rule.remedies.keys().isdisjoint(chosen) and rule.is_broken(plan)]


def yielded(rules: Iterable[Rule], plan: Plan, chosen: Collection[str]) -> Plan:
    """Applies a remedy for each conflict of the plan. Conflicts may remain, because not every setting has a
    remedy, and because one remedy can break another rule."""
    for rule in conflicts(rules, plan, chosen):
        name = next(name for name in rule.remedies if name in chosen)
        if (remedy := rule.remedies[name]) is not None:
            plan = replace(plan, **{name: remedy(plan)})
    return plan


def without(name: str, is_unfit: Callable[[Plan, str], bool], *others: str) -> Rule:
    """A rule against some items of the list `name`, which yields by leaving them out. `others` are the
    settings that could make room for those items instead."""

    def remaining(plan: Plan) -> tuple[str, ...]:
        return tuple([item for item in getattr(plan, name) if not is_unfit(plan, item)])

    return Rule(
        lambda plan: remaining(plan) != getattr(plan, name), {name: remaining, **dict.fromkeys(others)}
    )


def delay_ms(condition: str) -> float:
    """The delay that one condition of `--world` adds to messages or to programs."""
    parsed = parse_conditions([condition])
    return parsed.latency or parsed.jitter or parsed.lag
