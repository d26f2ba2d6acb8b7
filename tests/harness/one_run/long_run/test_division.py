"""Which runs have rounds, and what those are like."""

from __future__ import annotations

from typing import Any

import pytest

from stormcellar.harness.core.plan.plan import ROUNDS_MAX, PlanError
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.long_run.division import Division, OneHistory, divide

NIGHT = {"time_limit_s": 8 * 3600.0}


def divided(**given: Any) -> Division | OneHistory:
    plan = complete({"cluster": "local", **given}, ())
    return divide(plan, catalog.asked_for(plan)[0])


@pytest.mark.parametrize(
    "given",
    [
        {},
        {"time_limit_s": 600.0},
        {"workload": "set-full", "time_limit_s": 600.0, "rate": 5000.0},
        {"cluster": "sim", **NIGHT},
        {"one_history": True, **NIGHT},
    ],
)
def test_ordinary_run_stays_as_it_is(given: dict[str, Any]) -> None:
    assert divided(**given) == OneHistory()


@pytest.mark.parametrize(
    ("given", "round_s"),
    [
        (NIGHT, 60),
        ({"fault_interval_s": 150.0, "time_limit_s": 660.0}, 330),
        ({"workload": "set-full", "rate": 1200.0, "faults": (), "time_limit_s": 900.0}, 10),
        ({"fault_interval_s": 300.0, **NIGHT}, 600),
        ({"rate": 1e6, "faults": (), "time_limit_s": 86_400.0}, 86_400 / ROUNDS_MAX),
        ({"round_time_s": 5.0}, 5),
        ({"system": "etcd", "level": "serializable", "stop_on_violation": True, "time_limit_s": 300.0}, 60),
    ],
)
def test_length_of_a_round(given: dict[str, Any], round_s: float) -> None:
    division = divided(**given)
    assert isinstance(division, Division)
    assert division.round_s == round_s
    assert divide(division.plan_of(2, 0), division.workload) == OneHistory()


@pytest.mark.parametrize(
    "given",
    [
        {"workload": "cart"},
        {"faults": ("membership",)},
        {"faults": ("files",)},
        {"traces": True},
        {"round": 3},
    ],
)
def test_run_says_why_it_has_no_rounds(given: dict[str, Any]) -> None:
    division = divided(**given, **NIGHT)
    assert isinstance(division, OneHistory)
    assert "because" in division.note
    with pytest.raises(PlanError, match="--round-time"):
        divided(**given, round_time_s=60.0, **NIGHT)


@pytest.mark.parametrize("given", [{"cluster": "sim"}, {"one_history": True}, {"time_limit_s": 86_400.0}])
def test_round_time_is_never_ignored(given: dict[str, Any]) -> None:
    with pytest.raises(PlanError, match="--round-time"):
        divided(round_time_s=5.0, **given)


def test_only_first_round_preloads() -> None:
    division = divided(preload_keys=100, **NIGHT)
    assert isinstance(division, Division)
    plans = [division.plan_of(number, 0) for number in (1, 2, 3)]
    assert [(plan.round, plan.preload_keys) for plan in plans] == [(0, 100), (2, 0), (3, 0)]
    assert len({plan.seed for plan in plans}) == 3
