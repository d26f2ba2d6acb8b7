"""Which deployments a search goes through, and with what budget."""

import math

import pytest

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.search.phase import Budget
from stormcellar.harness.servers.scheduling import deployments
from tests.support.shelves import DEPLOYED, Deployed

USUAL = {"system": DEPLOYED, "seed": 1, "cluster": "netns", "accept": ("known",)}


class Heir(Deployed):
    pass


def test_subclass_inherits_no_deployment():
    assert deployments.declared(DEPLOYED) == list(Deployed.search_deployments)
    assert deployments.declared(f"{__name__}:Heir") == []


@pytest.mark.parametrize(("names", "message"), [("redis", "a list"), (["reddis"], "'reddis'; allowed")])
def test_wrong_deployment_is_refused(monkeypatch, names, message):
    monkeypatch.setattr(Deployed, "search_deployments", names)
    with pytest.raises(PlanError, match=message):
        deployments.declared(DEPLOYED)


@pytest.mark.slow
def test_bundled_deployments_exist():
    found = {name: further for name in lookup.names() if (further := deployments.declared(name))}
    assert found == {"nats": ["nats-peers"], "postgresql": ["postgresql-logical"], "redis": ["redis-cluster"]}


@pytest.mark.parametrize(
    ("options", "budget", "reason"),
    [
        ({}, Budget(seconds=270), ""),
        ({}, Budget(runs=2), ""),
        ({}, Budget(seconds=269), "--time 270s"),
        ({}, Budget(runs=1), "--runs 2"),
        ({"set": ("wait=1",)}, Budget(runs=20), "--set"),
        ({"cluster": "containers"}, Budget(runs=20), "containers"),
    ],
)
def test_left_out_deployment_has_reason(options, budget, reason):
    why = deployments.why_not_searched(USUAL | options, budget, 1)
    assert reason in why
    assert bool(why) == bool(reason)


def test_time_is_divided_and_runs_are_added():
    own, each = deployments.divided(Budget(seconds=600), 2)
    assert (round(own.seconds), round(each.seconds)) == (400, 100)
    own, each = deployments.divided(Budget(runs=20), 2)
    assert (own.runs, each.runs, each.seconds) == (20, 5, math.inf)
