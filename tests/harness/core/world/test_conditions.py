from __future__ import annotations

from pathlib import Path

import pytest

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.world.conditions import ALLOWED, Conditions, parse_conditions
from stormcellar.harness.core.world.network import NetworkOptions
from stormcellar.harness.core.world.world import ShuffledWorld
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.trial import play
from stormcellar.harness.simulator.inside.durable import keep_all, lose_unsynced

VALUES = {
    "latency": "5",
    "jitter": "0.5",
    "loss": "0.1",
    "duplicate": "0.5",
    "order": "drawn",
    "unsynced": "lost",
}


def digest(*world: str) -> str:
    given = {"time_limit_s": 1.0, "fault_interval_s": 0.5, "faults": ("kill:all",), "rate": 500.0, "seed": 2}
    plan = complete({**given, "world": world}, ())
    return play(plan, catalog.assemble(plan)).digest


@pytest.mark.slow
def test_each_condition_changes_history_by_seed() -> None:
    assert VALUES.keys() == ALLOWED.keys() - {"lag", "preemption"}  # which only programs have
    digests = {name: digest(f"{name}={value}") for name, value in VALUES.items()}
    assert len({digest(), *digests.values()}) == 1 + len(VALUES)
    assert digest("order=drawn") == digests["order"]


def test_conditions_replace_usual_network() -> None:
    usual = NetworkOptions(loss_fraction=0.03)
    assert Conditions().network(usual) == usual
    network = parse_conditions(("latency=0", "jitter=1.5", "duplicate=1")).network(usual)
    assert network == NetworkOptions(0, 1500, loss_fraction=0.03, duplicate_fraction=1.0)
    assert isinstance(network.delay_min_us, int)  # all times are


@pytest.mark.parametrize("wrong", ["latency=-1", "loss=0.6", "loss=much", "order=any", "rain=1", "latency"])
def test_wrong_condition_is_named(wrong: str) -> None:
    with pytest.raises(PlanError, match=f"--world is {wrong}; allowed: "):
        parse_conditions((wrong,))


def test_conditions_need_simulated_network() -> None:
    with pytest.raises(PlanError, match="--world is only for"):
        catalog.assemble(complete({"cluster": "local", "faults": (), "world": ("loss=0.1",)}, ()))


def test_simultaneous_events_in_drawn_order() -> None:
    orders = []
    for seed in (1, 1, 2):
        world, order = ShuffledWorld(seed), list[int]()
        for number in range(20):
            world.at(5, order.append, number)
        world.at(4, order.append, -1)
        world.run_until(5)
        assert order[0] == -1
        assert sorted(order) == list(range(-1, 20))
        orders.append(order)
    assert orders[0] == orders[1] != orders[2]


def test_part_of_appended_bytes_survives(tmp_path: Path) -> None:
    home, kept = tmp_path / "home", tmp_path / "kept"
    home.mkdir()
    for name in ("appended", "replaced"):
        (home / name).write_bytes(b"old")
    keep_all(home, kept)
    (home / "appended").write_bytes(b"old".ljust(5_000, b"n"))
    (home / "replaced").write_bytes(b"new")
    assert lose_unsynced(home, kept, lambda length: 10) == 5_000 - 4_096
    assert (home / "appended").read_bytes() == b"old".ljust(4_096, b"n")
    assert (home / "replaced").read_bytes() == b"old"


def test_store_refuses_lag() -> None:
    with pytest.raises(PlanError, match="lag is only for your own Python programs"):
        catalog.assemble(complete({"cluster": "sim", "world": ("lag=5",)}, ()))
