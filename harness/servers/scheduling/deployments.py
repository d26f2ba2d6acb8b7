"""Divides a search between a system and its other deployments, such as Redis with Sentinel and Redis Cluster.

A deployment is a description of its own, because its client, its nodes and its promises differ. So each gets
an ordinary search with its own folder, and its plans and findings name it as their system.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Any, Final

from stormcellar.harness.core.plan.settings import PlanError, flag
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.search.phase import Budget

FURTHER_SHARE: Final = 1 / 3
"""The part of the time that the further deployments share."""
LEAST_S: Final = 90.0
"""A shorter search of a cluster might not finish a single start."""
FOR_ANY_DEPLOYMENT: Final = frozenset({"system", "seed", "cluster", "accept", "forbid_errors"})
"""Other options, such as the settings or the number of nodes, are meant for one deployment."""
OF_ANY_SIZE: Final = ("local", "netns")
"""The clusters that have as many nodes as a deployment needs."""


def declared(system: str) -> list[str]:
    """The further deployments of this `--system`. A subclass inherits none, because those of its base would
    start another server than its own. Raises `PlanError`."""
    names = vars(lookup.find(system).kind).get("search_deployments", ())
    if not isinstance(names, list | tuple) or not all(isinstance(name, str) for name in names):
        allowed = 'a list of values of --system, such as ["mydb:Sharded"]'
        raise PlanError(f"--system: its search_deployments is {names!r}; allowed: {allowed}")
    for name in names:
        lookup.find(name)
    return list(names)


def why_not_searched(given: Mapping[str, Any], budget: Budget, count: int) -> str:
    """The reason why a search with these options leaves out its `count` further deployments, if it does."""
    if options := sorted(given.keys() - FOR_ANY_DEPLOYMENT):
        return f"your option {flag(options[0])} may not fit it"
    if given["cluster"] not in OF_ANY_SIZE:
        return f"it may need other nodes than those of the cluster {given['cluster']}"
    _, further = divided(budget, count)
    if further.seconds < LEAST_S:
        return f"that needs --time {count * LEAST_S / FURTHER_SHARE:.0f}s or more"
    if further.runs == 0:
        return f"that needs --runs {2 * count} or more"
    return ""


def divided(budget: Budget, count: int) -> tuple[Budget, Budget]:
    """The budgets of the system itself, and of each of its `count` further deployments. They divide the
    time, but their runs come on top, so that a seed gives the system the same runs with and without them."""
    own = dataclasses.replace(budget, seconds=budget.seconds * (1 - FURTHER_SHARE))
    runs = None if budget.runs is None else budget.runs // (2 * count)
    return own, dataclasses.replace(budget, runs=runs, seconds=budget.seconds * FURTHER_SHARE / count)
