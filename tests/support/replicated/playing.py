"""Plays a run on the model, with the product's own plan, runner, faults and analysis."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from math import inf
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

import trio

from stormcellar import Client, Database, fault
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner import run
from stormcellar.harness.core.runner.signals import StopRequest
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from tests.support.replicated.cluster import ModelCluster
from tests.support.replicated.design import Design
from tests.support.replicated.system import System


class Declared(Client):
    """It only tells the harness which operations there are, because the model's cluster carries them out."""

    def read(self, key): ...
    def write(self, key, value): ...
    def add(self, key, element): ...


class Bare(Database):
    client, port = Declared, 23400
    run = {"cluster": "local", "workload": "set", "rate": 10, "concurrency": 6, "op-timeout": 5}  # noqa: RUF012

    def commands(self, node, nodes):
        return {"server": "false"}

    @fault
    def compact(self, node): ...


class Described(Bare):
    def primaries(self, nodes): ...


class BareShards(Bare):
    interleaved_shards = 2


class DescribedShards(Described):
    interleaved_shards = 2


class Played(NamedTuple):
    run: RunSummary
    system: System


def description_of(design: Design) -> type[Database]:
    if design.primaries == "none":
        return Bare if design.shards == 1 else BareShards
    return Described if design.shards == 1 else DescribedShards


def play(
    design: Design,
    folder: Path,
    description: type[Database] | None = None,
    interrupted_at_s: float = inf,
    **options: Any,
) -> Played:
    """The `options` are fields of the plan, and the same arguments always give the same history."""
    description = description or description_of(design)
    given = {"system": f"{description.__module__}:{description.__name__}", "nodes": design.node_names}
    return play_plan(design, folder, complete({**given, "seed": 1, **options}, ()), interrupted_at_s)


def play_plan(design: Design, folder: Path, plan: Plan, interrupted_at_s: float = inf) -> Played:
    system, stop = System(design), StopRequest()
    cluster = ModelCluster(system, interrupted_at_s, lambda: setattr(stop, "requested", True))
    cluster.client_nodes = plan.clients or plan.nodes
    pieces = catalog.assemble(plan)._replace(cluster=cluster)
    run_dir = RunDir(folder)
    run_dir.nodes.mkdir(parents=True)
    run_dir.write_plan(plan)
    with _repeatably(plan.seed):
        recorded = run.execute(plan, pieces, run_dir, stop=stop)
    return Played(analyze(plan, pieces.workload, pieces.requested, recorded, run_dir), system)


@contextmanager
def _repeatably(seed: int) -> Iterator[None]:
    """Seeds trio's scheduler with the switch that it offers to Hypothesis. It also turns off the measurement
    of processor time, by which a run in virtual time always looks like an overloaded machine."""
    scheduling = trio._core._run
    state = scheduling._r.getstate()
    scheduling._r.seed(seed)
    try:
        with (
            patch.object(scheduling, "_ALLOW_DETERMINISTIC_SCHEDULING", True),
            patch.object(run, "own_usage", dict),
        ):
            yield
    finally:
        scheduling._r.setstate(state)
