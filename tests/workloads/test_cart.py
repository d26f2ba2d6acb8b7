from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from stormcellar.checkers.carts import CartChecker
from stormcellar.checkers.history import Op, Type, pair
from stormcellar.checkers.verdict import Checker, Status
from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.bundled_store.sim.cluster import SimOptions
from stormcellar.harness.core.generators import clients
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Generator, Wrapper
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.store.core.messages import (
    Body,
    Cas,
    ChangeElements,
    Done,
    Found,
    FoundCopies,
    FoundElements,
    FoundSiblings,
    Get,
    Inspect,
    Put,
    Response,
)
from stormcellar.workloads.cart import CartOps, CartWorkload, Way, cart_names
from tests.support.judged import judged
from tests.support.requests import first_request, performed
from tests.support.simulate import simulate

AFTER = {"items": [3, 12], "context": "0a"}


def cart(way: Way, level: str = "one") -> CartWorkload:
    return CartWorkload(way, level, 3, cart_names(way, 3))


@pytest.mark.parametrize(
    ("way", "key", "level", "body"),
    [
        ("cas", "cart1", "linearizable", Cas("cart1", b"3,12", b"3,7,12", "linearizable")),
        ("put", "cart1", "quorum", Put("cart1", b"3,7,12", "quorum")),
        ("siblings", "siblings/cart1", "one", Put("siblings/cart1", b"3,7,12", "one", 0, b"\n")),
        ("set", "set/cart1", "one", ChangeElements("set/cart1", (b"7",), (), "one")),
    ],
)
def test_request_of_cart_add(way: Way, key: str, level: str, body: Body) -> None:
    assert cart_names(way, 1) == (key,)
    work = cart(way, level)
    assert first_request(work, Op(f="add", key=key, value={"item": 7, "after": AFTER})) == body
    assert first_request(work, Op(f="read", key=key)) == Get(key, level)
    assert first_request(work, Op(f="copies", key=key)) == Inspect(key)


@pytest.mark.parametrize(
    ("way", "key", "level", "body"),
    [
        ("cas", "cart1", "linearizable", Cas("cart1", b"3,12", b"12", "linearizable")),
        ("put", "cart1", "quorum", Put("cart1", b"12", "quorum")),
        ("siblings", "siblings/cart1", "one", Put("siblings/cart1", b"12", "one", 0, b"\n")),
        ("set", "set/cart1", "one", ChangeElements("set/cart1", (), (b"3",), "one")),
    ],
)
def test_request_of_cart_removal(way: Way, key: str, level: str, body: Body) -> None:
    assert first_request(cart(way, level), Op(f="remove", key=key, value={"item": 3, "after": AFTER})) == body


def test_cas_of_emptied_cart() -> None:
    work = cart("cas", "linearizable")
    last = {"item": 3, "after": {"items": [3]}}
    assert first_request(work, Op(f="remove", key="c", value=last)) == Cas("c", b"3", b"", "linearizable")
    looked = performed(work, Op(f="read", key="c"), Found(1, b""))[1].value
    body = first_request(work, Op(f="add", key="c", value={"item": 7, "after": looked}))
    assert body == Cas("c", b"", b"7", "linearizable")


def test_cas_of_absent_cart() -> None:
    body = first_request(
        cart("cas", "linearizable"), Op(f="add", key="c", value={"item": 7, "after": {"items": []}})
    )
    assert body == Cas("c", None, b"7", "linearizable")


@pytest.mark.parametrize(
    ("response", "told"),
    [
        (Found(1, None), {"items": []}),
        (Found(1, b"3,12"), {"items": [3, 12]}),
        (Found(1, b""), {"items": [], "emptied": True}),
        (FoundSiblings(1, (b"",), b"\n"), {"items": [], "values": 1, "context": "0a"}),
        (FoundSiblings(1, (b"3,4", b"12,4"), b"\n"), {"items": [3, 4, 12], "values": 2, "context": "0a"}),
        (FoundElements(1, (b"12", b"3")), {"items": [3, 12]}),
        (FoundCopies(1, {"n2": Found(0, b"3"), "n1": Found(0, None)}), {"n1": [], "n2": [3]}),
    ],
)
def test_read_returns_union_of_siblings(response: Response, told: dict[str, Any]) -> None:
    f = "copies" if isinstance(response, FoundCopies) else "read"
    assert performed(cart("put"), Op(f=f, key="c"), response)[1].value == told


def test_completion_of_cart_change() -> None:
    work = cart("put")
    op = Op(f="add", key="c", value={"item": 7, "after": AFTER})
    assert performed(work, op, Done(1))[1].type == "ok"
    told = [work.is_read_only(Op(f=f)) for f in ("read", "copies", "add", "remove")]
    assert told == [True, True, False, False]


@pytest.mark.parametrize("ends", [("ok",), ("fail", "ok"), ("info", "ok", "ok", "fail")])
def test_changes_follow_reads_and_are_exclusive(ends: tuple[Type, ...]) -> None:
    def fate(op: Op) -> tuple[int, Type]:
        end = ends[op.index % len(ends)]
        return 10 + op.index % 7, "fail" if op.f == "read" and end == "info" else end

    keys = ("a", "b", "c")
    history = simulate(clients(Answered(CartOps(keys, 5))), fate, concurrency=4, ops_max=600)
    operations = pair(history)
    adds = [each for each in operations if each.invoke.f == "add"]
    assert len(adds) > 20
    items = [each.invoke.value["item"] for each in adds]
    assert len(set(items)) == len(items)
    for add in adds:
        own = [each for each in operations if each.invoke.process == add.invoke.process]
        look = max((each for each in own if each.start < add.start), key=lambda each: each.start)
        assert (look.invoke.f, look.invoke.key, look.outcome) == ("read", add.invoke.key, "ok")
        others = [each for each in adds if each.invoke.key == add.invoke.key and each is not add]
        assert not any(look.start < (each.end or 0) and each.start < (add.end or 0) for each in others)


@pytest.mark.parametrize("removes", [False, True])
def test_removals_of_items_that_were_read(removes: bool) -> None:
    ops = Answered(CartOps(("a", "b"), 5, removes), (3, 12))
    history = simulate(clients(ops), lambda op: (10, "ok"), concurrency=4, ops_max=600)
    changes = [op for op in history if op.type == "invoke" and op.f != "read"]
    removals = [op for op in changes if op.f == "remove"]
    assert {op.value["item"] for op in removals} == ({3, 12} if removes else set())
    assert len(changes) / 8 < len(removals) < len(changes) / 2 or not removes


def test_no_change_follows_unfit_read() -> None:
    """As from a system with other values than texts and collections."""
    ops: Generator | None = CartOps(("a",), 5)
    for time in range(40):
        ctx = Context(time, (0,), (0,), {0: 0})
        assert ops is not None
        answer = ops.op(ctx)
        assert isinstance(answer, tuple)
        op, ops = answer
        assert op.f == "read"
        assert ops is not None
        ops = ops.update(ctx, replace(op, type="ok", value="7"))


class Answered(Wrapper, frozen=True):
    """Every successful read returns the same items."""

    items: tuple[int, ...] = ()

    def update(self, ctx: Context, event: Op) -> Generator:
        looked = event.f == "read" and event.type == "ok"
        return super().update(ctx, replace(event, value={"items": list(self.items)}) if looked else event)


def test_default_way_of_each_level() -> None:
    def first_key(level: str) -> str | None:
        answer = (
            catalog.workload_of(Plan(workload="cart", level=level))
            .generator(1)
            .op(Context(0, (0,), (0,), {0: 0}))
        )
        assert isinstance(answer, tuple)
        return answer[0].key

    keys = [first_key(level) for level in ("linearizable", "one", "quorum,sloppy")]
    assert [str(key).partition("cart")[0] for key in keys] == ["", "siblings/", "siblings/"]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("level", ["linearizable", "one", "quorum"])
def test_carts_lose_nothing_under_partitions(tmp_path: Path, level: str, seed: int) -> None:
    plan = Plan(
        workload="cart",
        level=level,
        faults=("partition",),
        time_limit_s=5,
        fault_interval_s=1,
        concurrency=5,
        seed=seed,
    )
    verdict = judged(plan, tmp_path / "run", options=SimOptions(core=PACE))
    (found,) = [part for part in verdict.parts if part.checker == "carts"]
    assert found.status is Status.VALID, found.summary
    assert found.details["acknowledged"] > 50
    assert found.details["removed"] > 10


class Demanding(CartWorkload):
    """Counts returned items as violations at every level."""

    def checkers(self) -> list[Checker]:
        return [CartChecker(False, keeps_removed=True)]


@pytest.mark.slow
@pytest.mark.parametrize(("way", "first_seed"), [("siblings", 3), ("put", 3)])
def test_items_returned_after_partitions_are_found(tmp_path: Path, way: Way, first_seed: int) -> None:
    """Not every run has that order. A set returns no item, because each add is made at one replica only."""
    for seed in range(first_seed, first_seed + 40):
        plan = Plan(
            workload="cart", level="one", faults=("partition",), time_limit_s=3, fault_interval_s=1, seed=seed
        )
        work = Demanding(way, "one", 3, cart_names(way, 100), removes=True)
        verdict = judged(plan, tmp_path / str(seed), options=SimOptions(core=PACE), workload=work)
        (found,) = [part for part in verdict.parts if part.checker == "carts"]
        if found.status is not Status.VALID:
            break
    assert found.status is Status.INVALID
    assert "removed items returned" in found.summary


@pytest.mark.slow
def test_blind_writes_lose_items(tmp_path: Path) -> None:
    plan = Plan(
        workload="cart", level="one", faults=("partition",), time_limit_s=3, fault_interval_s=1, seed=3
    )
    work = CartWorkload("put", "one", 3, cart_names("put", 5))
    verdict = judged(plan, tmp_path / "run", options=SimOptions(core=PACE), workload=work)
    (found,) = [part for part in verdict.parts if part.checker == "carts"]
    assert found.status is Status.INVALID
    assert found.details["lost"] > 0


@pytest.mark.parametrize(
    ("value", "status"),
    [
        ({"items": [7, 12], "context": "0b"}, Status.VALID),  # the same for another way
        (
            {"items": [3, 7, 12], "context": "0b"},
            Status.VALID,
        ),  # items that the indeterminate add had read, and writes again
        ({"items": [7, 8, 12], "context": "0b"}, Status.VALID),
        ({"items": [7, 9, 12], "context": "0a"}, Status.INVALID),
        ({"items": [8, 12], "context": "0a"}, Status.INVALID),
        ("unreadable", Status.INVALID),
    ],
)
def test_indeterminate_cart_change_explains_difference(value: Any, status: Status) -> None:
    def op(process: int, f: str, asked: Any, end: Type, told: Any = None) -> list[Op]:
        return [
            Op(process=process, f=f, key="siblings/cart1", value=asked),
            Op(process=process, type=end, f=f, key="siblings/cart1", value=told),
        ]

    history = [
        *op(0, "add", {"item": 7, "after": AFTER}, "ok"),
        *op(1, "add", {"item": 8, "after": AFTER}, "info"),
        *op(2, "remove", {"item": 3, "after": AFTER}, "ok"),
        *op(3, "read", None, "ok", {"items": [7, 12], "context": "0a"}),
        *op(4, "read", None, "ok", value),
    ]
    (last,) = [each for each in cart("siblings").checkers() if each.name == "last-reads"]
    assert last.check(history).status is status
