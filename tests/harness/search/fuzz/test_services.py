"""The runs of a search of a user's programs."""

import sys

import pytest

from stormcellar import InvalidInput, Redis, Service
from stormcellar.harness.api.options import read_arguments
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.search.fuzz.draw import drawn

CALLS = {"read": lambda node, key: 0, "add": lambda node, key, amount: None}
ALWAYS = {"power", "reset", "kill", "slow", "pause", "disk", "clock", "restart", "clients", "strobe", "drift"}


class Waiting:
    async def read(self, key): ...
    async def add(self, key, amount): ...


def plans(numbers, system=None, operations=CALLS, **options):
    system = system or Service([sys.executable, "-c", "", "{port}"], nodes=options.pop("nodes", 1))
    given, definition = read_arguments(system, operations, {"model": "counter", "seed": 7, **options})
    return [drawn(given, 7 + number, None, definition)[0] for number in numbers]


@pytest.mark.parametrize(
    ("options", "more"),
    [
        ({}, {"disconnect"}),
        ({"nodes": 2}, {"disconnect", "partition", "packets", "power-stall"}),
        ({"system": Waiting, "operations": None}, {"cancel"}),
        ({"system": Service(["gunicorn", "-b", "{address}", "shop:app"], nodes=1)}, {"disconnect", "worker"}),
    ],
)
def test_every_applicable_fault_comes_early(options, more):
    tried = [{spec.name for spec in plan.fault_specs} for plan in plans(range(50), **options)]
    assert set().union(*tried[:14]) == set().union(*tried) == ALWAYS | more


def test_runs_begin_short_and_grow():
    first, later = (plan.rate * plan.time_limit_s for plan in plans([1, 60]))
    assert first < 40
    assert later > 200


def test_given_options_stay():
    for plan in plans(range(6), faults=["pause"], time_limit=3, concurrency=20):
        assert (plan.faults, plan.time_limit_s, plan.concurrency) == (("pause",), 3, 20)
        assert plan.stop_on_violation


def test_some_runs_lag():
    lagging = [plan for plan in plans(range(20), Waiting, None) if "lag=10" in plan.world]
    assert "cancel" in lagging[0].faults[0]
    assert {plan.world for plan in plans(range(20), world=["latency=1"])} == {("latency=1",)}


def test_skipped_faults_never_occur():
    tried = {spec.name for plan in plans(range(50), skip_faults="power, disk") for spec in plan.fault_specs}
    assert tried == ALWAYS - {"power", "disk"} | {"disconnect"}


def test_single_run_skips_default_fault():
    given, definition = read_arguments(Waiting, None, {"model": "counter", "skip_faults": ["kill"]})
    assert complete(given, (), definition).faults == ("pause",)


@pytest.mark.parametrize(
    "options",
    [{"skip_faults": ["disk:full"]}, {"skip_faults": 3}, {"skip_faults": ["kill"], "faults": ["pause"]}],
)
def test_unusable_skip_is_refused(options):
    with pytest.raises(InvalidInput, match="skip_faults"):
        plans([0], **options)


def test_each_database_is_killed_alone():
    service = Service({"app": Waiting, "cache": Redis(program="true"), "queue": Redis(program="true")})
    early = [plan.faults for plan in plans(range(8), service, None)]
    assert {("kill:cache",), ("kill:queue",)} <= set(early)
