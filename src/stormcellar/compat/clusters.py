"""The entries of `CLUSTERS` as programs made them before a cluster had to say whose nodes and data it has."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from stormcellar.harness.core.interfaces.cluster import Cluster
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly.catalog import ClusterKind, never
from stormcellar.harness.one_run.assembly.definition import Definition


class Place(ClusterKind):
    """It has the answers that the guards assumed for every cluster that they did not know."""

    __slots__ = ()

    def __new__(
        cls,
        summary: str,
        fits: Callable[[Any], bool],
        place: Callable[[Plan, Any, Definition], Cluster],
        run: Mapping[str, Any] = {},
    ) -> Place:
        return cls._make((summary, fits, place, True, never, never, run))
