"""The timeout and the clocks of a service's test, which differ from those of the store and of old plans."""

import json

import pytest

from stormcellar import Service
from stormcellar.harness.core.plan.plan_file import read_plan_file
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.search.fuzz.services import first_round, settings_of_run
from stormcellar.nemesis.targets import Target

SERVICE = Definition(Service(["app", "{port}"]), {"read": print, "write": print, "delete": print})


def amounts(fault: str, definition: Definition, **given) -> list[int]:
    plan = complete({"faults": (fault,), "cluster": "sim", "workload": "kv", **given}, (), definition)
    (made,) = catalog.assemble(plan, definition).nemesis.faults
    values = [made.aim("", Target("one", ["n1"]), seed).value for seed in range(300)]
    return [abs(part["n1"]) for value in values for part in value.values() if isinstance(part, dict)]


@pytest.mark.parametrize(("fault", "most"), [("clock", 500), ("strobe", 500), ("drift", 5120)])
def test_only_services_get_small_skews(fault, most):
    assert max(amounts(fault, SERVICE)) == most
    assert max(amounts(fault, Definition())) > 80_000
    assert max(amounts(fault, SERVICE, max_skew_s=3600.0)) > 80_000


def test_amount_beats_max_skew():
    assert set(amounts("clock:one=+86400000", SERVICE)) == {86_400_000}


def test_random_mix_keeps_to_max_skew():
    stages, mix = first_round([], SERVICE), ["clock:one=+86400000", "reset:request=0.5"]
    faults = settings_of_run(len(stages) + 1, 0, stages, lambda: mix, {})["faults"]
    assert faults == ("clock:one", "reset:request=0.5")


def test_only_services_wait_longer():
    assert complete({}, (), SERVICE).op_timeout_s == 10
    assert complete({}, ()).op_timeout_s == 1


def test_old_plan_keeps_its_settings(tmp_path):
    (tmp_path / "plan.json").write_text(json.dumps({"versions": {}, "op_timeout_s": 1.0}))
    plan = complete(read_plan_file(str(tmp_path)).settings, (), SERVICE)
    assert (plan.op_timeout_s, plan.max_skew_s) == (1, 262.144)
