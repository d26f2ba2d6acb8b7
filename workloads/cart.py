"""The cart workload: clients read shopping carts, add items and remove items, as an application has to at its
consistency level (after the example of DeCandia et al. 2007, Dynamo, section 4.4).

A client reads a cart before it changes it, and no two clients change one cart at the same time. So a lost
item was lost by the store, not by a race that the application should have prevented. Each item is added once,
so every loss and every item that returns after its removal can be counted (`checkers/carts.py`). Returned
items are a violation in the way `cas` alone. The union of two siblings contains an item that one of them had
removed, and a removal from a convergent set does not reach an addition that its R replicas lack
(docs/design/store.md).

| way | a read | an add, or a removal |
|---|---|---|
| `cas` | get at level linearizable | cas from the value that was read to that with or without the item |
| `put` | get | blind write of the value that was read, with or without the item |
| `siblings` | get, and the union of the siblings | the same, with the context of the read |
| `set` | get of a convergent set | the element alone, added or removed |
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.carts import CartChecker
from stormcellar.checkers.history import Op, OpPair
from stormcellar.checkers.models import Value, frozen
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator
from stormcellar.harness.core.generators.seeded import mix64
from stormcellar.harness.core.interfaces.calls import Call, Siblings
from stormcellar.harness.core.interfaces.workload import Steps
from stormcellar.workloads.final_reads import final_reads_checker
from stormcellar.workloads.integers import join_ints, split_ints
from stormcellar.workloads.level_workload import ReadableWorkload, quorums_overlap

Way = Literal["cas", "put", "siblings", "set"]
CARTS: Final = 100
REMOVAL_ONE_IN: Final = 4
"""The share of removals among the changes of carts that have items."""


def cart_names(way: Way, count: int) -> tuple[str, ...]:
    """The keys of `count` carts, in the bucket that `way` needs."""
    prefix = f"{way}/" if way in ("siblings", "set") else ""
    return tuple([f"{prefix}cart{number}" for number in range(1, count + 1)])


class CartWorkload(ReadableWorkload):
    """`keys`: the carts, all in the bucket of `way`. `removes`: clients also remove items.
    `keeps_acknowledged`: no fault destroys data of which a single copy may exist."""

    name = "cart"
    operations = ("add", "remove")
    summary = (
        "fill and empty shopping carts (siblings, or cas at linearizable); counts lost and returning items"
    )

    def __init__(
        self,
        way: Way,
        level: str,
        replication: int,
        keys: tuple[str, ...],
        removes: bool = False,
        keeps_acknowledged: bool = True,
    ) -> None:
        super().__init__(level)
        self._way = way
        self._fresh = quorums_overlap(level, replication) and keeps_acknowledged
        self._keeps_acknowledged = keeps_acknowledged
        self._keys = keys
        self._removes = removes

    def generator(self, seed: int) -> Generator:
        return CartOps(self._keys, seed, self._removes)

    def change(self, op: Op) -> Steps:
        yield self._changed(op)
        return op.value

    def _changed(self, op: Op) -> Call:
        item, after = op.value["item"], op.value["after"]
        items = [held for held in after["items"] if held != item] + [item] * (op.f == "add")
        match self._way:
            case "set":
                return Call(op.f, op.key, (item,))
            case "siblings":
                return Call("write", op.key, (_packed(items), bytes.fromhex(after["context"])))
            case "put":
                return Call("write", op.key, (_packed(items),))
            case "cas":
                absent = not after["items"] and not after.get("emptied")
                expect = None if absent else _packed(after["items"])
                return Call("cas", op.key, (expect, _packed(items)))

    def show(self, value: Any) -> dict[str, Any] | str:
        match value:
            case None:
                return {"items": []}
            case b"" | "":
                return {"items": [], "emptied": True}  # a cas distinguishes it from an absent key
            case bytes() | str():
                return {"items": _union([value])}
            case Siblings(values, context):
                return {"items": _union(values), "values": len(values), "context": context.hex()}
            case tuple() | list() | set():
                return {"items": _union(value)}
        return repr(value)

    def show_copy(self, value: Any) -> Any:
        shown = self.show(value)
        return shown["items"] if isinstance(shown, dict) else shown

    def checkers(self) -> list[Checker]:
        keeps_removed = self._way == "cas"
        return [
            CartChecker(self._fresh, keeps_removed, self._keeps_acknowledged, self.convergence_s),
            final_reads_checker(self.level, _by_items, _items_of),
        ]


class CartChange(Struct, frozen=True):
    """One client's exclusive right to change `cart`. `seen`: the value that it read first, once it has."""

    cart: str
    seen: dict[str, Any] | None = None


class CartOps(Struct, frozen=True):
    """Endless: half of the reads are followed by a change, unless the read fails. `changes` are by
    process."""

    carts: tuple[str, ...]
    seed: int
    removes: bool = False
    count: int = 0
    changes: Mapping[int | str, CartChange] = {}

    def op(self, ctx: Context) -> Answer:
        if not ctx.free:
            return PENDING
        draw = mix64(self.seed, self.count)
        processes = [ctx.processes[thread] for thread in ctx.free]
        for process in processes:
            change = self.changes.get(process)
            if change is not None and change.seen is not None:
                f, item = self._next_change(change.seen["items"], draw)
                value = {"item": item, "after": change.seen}
                op = Op(time=ctx.time, process=process, f=f, key=change.cart, value=value)
                return op, replace(self, count=self.count + 1)
        process, changes = processes[0], self.changes
        taken = {change.cart for change in changes.values()}
        free = [cart for cart in self.carts if cart not in taken]
        if draw >> 63 and free:
            cart = free[draw % len(free)]
            changes = {**changes, process: CartChange(cart)}
        else:
            cart = self.carts[draw % len(self.carts)]
        op = Op(time=ctx.time, process=process, f="read", key=cart)
        return op, replace(self, count=self.count + 1, changes=changes)

    def _next_change(self, items: list[int], draw: int) -> tuple[str, int]:
        if self.removes and items and draw % REMOVAL_ONE_IN == 0:
            return "remove", items[(draw >> 32) % len(items)]
        return "add", self.count + 1

    def update(self, ctx: Context, event: Op) -> Generator:
        change = self.changes.get(event.process)
        if change is None or event.type == "invoke":
            return self
        changes = {process: other for process, other in self.changes.items() if process != event.process}
        if event.f == "read" and event.type == "ok" and isinstance(event.value, dict):
            changes[event.process] = CartChange(change.cart, event.value)
        return replace(self, changes=changes)


def _items_of(read: Any) -> Value:
    """The part of a read that final reads compare. The context also changes with writes that left nothing."""
    return frozen(read["items"] if isinstance(read, dict) else read)


def _by_items(one: Value, other: Value, changes: Sequence[OpPair]) -> bool:
    """An `Explains`. A change also writes all items that were read before it, some of them removed since."""
    if not isinstance(one, tuple) or not isinstance(other, tuple):
        return False
    values = [change.invoke.value for change in changes]
    items = {item for value in values for item in (value["item"], *value["after"]["items"])}
    return set(one) ^ set(other) <= items


def _packed(items: list[int]) -> str:
    return join_ints(sorted(items))


def _union(values: Iterable[object]) -> list[int]:
    """All items that any of the values lists."""
    return sorted({item for value in values for item in split_ints(value)})
