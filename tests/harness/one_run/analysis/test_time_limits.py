"""`--failover-limit` and `--outage-limit`, on the model of a replicated system."""

from dataclasses import replace

import pytest

from tests.support.command import call_harness
from tests.support.replicated.design import NEVER, Design
from tests.support.replicated.playing import play

SAFE = Design(timeout_s=6, waits_s=NEVER)
ONCE = {"time_limit_s": 0.1, "fault_interval_s": 0.4}
ISOLATED = "partition:isolate@primary"


def verdict_on(design, folder, situation="kill:primary", **options):
    run = play(design, folder, situation=situation, **{**ONCE, **options}).run
    name = "outage" if "outage_limit_s" in options else "failover"
    return next(part for part in run.verdict.parts if part.checker == name)


@pytest.mark.parametrize("option", ["failover_limit_s", "outage_limit_s"])
@pytest.mark.parametrize(("limit_s", "status"), [(4.0, "invalid"), (8.0, "valid")])
def test_waiting_write_is_unserved(tmp_path, option, limit_s, status):
    design = replace(SAFE, holds_s=15, names_server=False)
    assert verdict_on(design, tmp_path, op_timeout_s=20.0, **{option: limit_s}).status.value == status


def test_late_description_changes_nothing(tmp_path):
    design = Design(
        timeout_s=2, waits_s=NEVER, holds_s=0.3, names_server=False, primaries="winner", stale_s=9
    )
    assert verdict_on(design, tmp_path, failover_limit_s=7.0).status.value == "valid"


def test_situation_without_failover_is_vacuous(tmp_path):
    assert verdict_on(SAFE, tmp_path, "kill:replica", failover_limit_s=2.0).status.value == "vacuous"


def test_round_may_spare_the_leader(tmp_path):
    verdict = verdict_on(SAFE, tmp_path, "kill:replica", failover_limit_s=2.0, prepared_for=("kill",))
    assert verdict.status.value == "valid"


@pytest.mark.parametrize("names_server", [False, True])
def test_deposed_leader_proves_nothing(tmp_path, names_server):
    design = Design(timeout_s=1, warm_up_s=20, clients="shared cache", names_server=names_server)
    assert verdict_on(design, tmp_path, ISOLATED, failover_limit_s=5.0).status.value == "vacuous"


def test_unasked_successor_is_not_late(tmp_path):
    design = replace(SAFE, timeout_s=1)
    assert verdict_on(design, tmp_path, failover_limit_s=3.0, concurrency=1).status.value == "vacuous"


def test_outage_without_majority_is_excused(tmp_path):
    verdict = verdict_on(
        replace(SAFE, timeout_s=1), tmp_path, "kill:all", outage_limit_s=3.0, fault_interval_s=10.0
    )
    assert verdict.status.value == "valid"


def test_early_healing_leaves_limit_untested(tmp_path):
    options = {"outage_limit_s": 20.0, "fixed_timing": True}
    assert verdict_on(replace(SAFE, timeout_s=30), tmp_path, **options).status.value == "vacuous"


def test_fault_outlasts_the_outage_limit(tmp_path):
    options = {"outage_limit_s": 60.0, "rate": 2.0}
    assert verdict_on(replace(SAFE, timeout_s=100), tmp_path, **options).status.value == "invalid"


@pytest.mark.slow
@pytest.mark.parametrize(("workload", "faults"), [("lock", "none"), ("set", "clients:all")])
def test_working_store_has_no_outage(tmp_path, workload, faults):
    words = ["--workload", workload, "--faults", faults, "--rate", "5", "--time-limit", "20", "--seed", "1"]
    assert call_harness(tmp_path, "run", *words, "--outage-limit", "1s").returncode in (0, 3)
