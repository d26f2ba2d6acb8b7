"""The services: their answers, and the consistency that each promises."""

from __future__ import annotations

import random
from typing import Any

import msgspec
import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import CasRegister
from stormcellar.checkers.sequential import Sequential
from stormcellar.checkers.verdict import Status
from stormcellar.harness.simulator.maelstrom.services import Service, services


def made(name: str, seed: int = 1) -> Service:
    return services(lambda stream: random.Random(f"{seed}/{stream}"))[name]


def ask(service: Service, client: str = "n1", **body: Any) -> Any:
    return msgspec.json.decode(msgspec.json.encode(service.handle(client, body)))


@pytest.mark.parametrize("name", ["lin-kv", "seq-kv"])
def test_answers_of_key_value_store(name: str) -> None:
    store = made(name)
    assert ask(store, type="read", key=1)["code"] == 20
    assert ask(store, type="cas", key=1, **{"from": 1}, to=2)["code"] == 20
    assert ask(store, type="cas", key=1, **{"from": 1}, to=2, create_if_not_exists=True) == {"type": "cas_ok"}
    assert ask(store, type="write", key="1", value={"b": 1, "a": [None]}) == {"type": "write_ok"}
    assert ask(store, type="cas", key="1", **{"from": {"a": [None], "b": 1}}, to=True) == {"type": "cas_ok"}
    assert ask(store, type="cas", key="1", **{"from": 1}, to=2)["code"] == 22
    assert ask(store, type="read", key="1") == {"type": "read_ok", "value": True}
    assert ask(store, type="delete", key="1")["code"] == 10


def test_timestamps_increase() -> None:
    service = made("lin-tso")
    assert [ask(service, type="ts")["ts"] for _ in range(3)] == [0, 1, 2]


def history(name: str, seed: int) -> list[Op]:
    """Random operations of three clients, one after the other."""
    service, rng, found = made(name, seed), random.Random(seed), list[Op]()
    for number in range(60):
        client, is_read = rng.randrange(3), rng.random() < 0.6
        invoke = Op(
            process=client, f="read" if is_read else "write", key="1", value=None if is_read else number
        )
        body = {"type": invoke.f, "key": 1, "value": number}
        answer = ask(service, f"n{client}", **body)
        value = answer.get("value") if is_read else number
        found += [invoke, Op(process=client, type="ok", f=invoke.f, key="1", value=value)]
    return found


def statuses(name: str) -> list[tuple[Status, Status]]:
    """For several histories, whether each is linearizable, and whether it is sequential."""
    return [
        (Linearizable(CasRegister()).check(each).status, Sequential().check(each).status)
        for each in (history(name, seed) for seed in range(10))
    ]


def test_consistency_of_each_store() -> None:
    assert set(statuses("lin-kv")) == {(Status.VALID, Status.VALID)}
    assert set(statuses("seq-kv")) == {(Status.INVALID, Status.VALID)}
    assert (Status.INVALID, Status.INVALID) in statuses("lww-kv")
