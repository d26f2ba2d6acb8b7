"""Transactions on lists and registers, judged by their isolation and by acknowledged writes that are lost.

| way | the calls of a transaction |
|---|---|
| `consensus`, `two-phase` | one transaction of the bundled store, committed in this way |
| `apart` | a read or write for each access, as the store has no transactions below level `linearizable` |
| none | one transaction of any other database |
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, Final

from stormcellar.checkers.durability import Durability
from stormcellar.checkers.history import Op, OpPair
from stormcellar.checkers.transactions.check import Transactions
from stormcellar.checkers.transactions.models import MODELS, SESSIONS
from stormcellar.checkers.unread import Key, Unread, find_unread, keys_in_steps
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import each_node
from stormcellar.harness.core.generators.final import AskAll
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.calls import Call, Refused
from stormcellar.harness.core.interfaces.workload import Garbled, Steps
from stormcellar.workloads.integers import as_data, int_or_text
from stormcellar.workloads.level_workload import LINEARIZABLE, RandomOperations

APART: Final = "apart"
STRICT: Final = "strict-serializable"
SLOTS: Final = 8
"""The keys in use at any time. Each is used half as often as the one before, and twice as long, as hot keys
show conflicts soon, and only a key from before a fault shows lost data after it."""
TRANSACTIONS_PER_KEY: Final = 16
"""Of the hottest key; then a new one replaces it."""
KEYS_PER_ROUND: Final = 1_000_000
READS_AT_END: Final = 8
"""Of one transaction."""


def within_sessions(isolation: str) -> str:
    """The model without real time, which a level below linearizability does not keep."""
    model = MODELS[isolation]
    return str(model._replace(order=min(model.order, SESSIONS)))


def key_in_use(i: int, draw: int) -> int:
    """One of the keys of the i-th transaction."""
    bits = draw | 1 << SLOTS - 1
    slot = (bits & -bits).bit_length() - 1
    return i // (TRANSACTIONS_PER_KEY << slot) * SLOTS + slot


def transacted(accesses: Sequence[Sequence[Any]], way: str = "") -> Steps:
    """Carries out the accesses, and returns them with the values that were read. Raises `Garbled`."""
    if way == APART:
        return (yield from _apart(accesses))
    done = yield Call("txn", None, (accesses, *[way] * bool(way)))
    asked = [[verb, key, value if verb != "r" else None] for verb, key, value in accesses]
    try:
        if [[verb, key, value if verb != "r" else None] for verb, key, value in done] == asked:
            return done
    except (TypeError, ValueError):
        pass
    raise Garbled(f"{done!r:.200}, which does not have the accesses of the transaction")


def _apart(accesses: Sequence[Sequence[Any]]) -> Steps:
    done = []
    for verb, key, value in accesses:
        held = None if verb == "w" else (yield Call("read", str(key)))
        if verb == "expect" and held != (None if value is None else as_data(value)):
            raise Refused("mismatch")
        if verb in ("w", "append"):
            yield Call("write", str(key), ((held or b"") + element(value) if verb == "append" else value,))
        done.append([verb, key, held if verb == "r" else value])
    return done


def element(value: object) -> bytes:
    """An element of a list whose text is the value of a key of the bundled store."""
    return as_data(value) + b","


class TxnWorkload(RandomOperations):
    """Transactions of 1 to 4 accesses, each a read or a `write`. `promised`: the isolation model."""

    operations = ("txn",)
    renews_keys = True
    operations_per_round = 24_000
    reads_between_faults = True
    write: str

    def __init__(
        self, promised: str, analysis_limit_s: float, level: str = LINEARIZABLE, way: str = ""
    ) -> None:
        super().__init__(level, analysis_limit_s)
        self._promised = promised
        self._way = way

    def operation(self, i: int, draw: int) -> Op:
        def access(number: int) -> list[Any]:
            bits = draw >> (12 * number)
            key = self.round * KEYS_PER_ROUND + key_in_use(i, bits >> 1)
            return [self.write, key, 4 * i + number + 1] if bits & 1 else ["r", key, None]

        return Op(f="txn", value=[access(number) for number in range(1 + (draw >> 48) % 4)])

    def final_generator(self, history: Sequence[Op]) -> Generator:
        """Reads every key through every node."""
        begun = [op.value for op in history if op.f == "txn" and op.type == "invoke"]
        keys = list(dict.fromkeys([access[1] for accesses in begun for access in accesses]))
        several = [keys[at : at + READS_AT_END] for at in range(0, len(keys), READS_AT_END)]
        return each_node(AskAll([Op(f="txn", value=[["r", key, None] for key in some]) for some in several]))

    def unread(self, history: Sequence[Op]) -> Unread | None:
        return find_unread(history, lambda op: keys_in_steps(op, self.write), self._shown)

    def _shown(self, operation: OpPair, keys: Collection[Key]) -> Collection[Key]:
        return self.keys(operation.invoke) if self.is_read_only(operation.invoke) else ()

    def change(self, op: Op) -> Steps:
        done = yield from transacted(op.value, self._way)
        return [[verb, key, self.show(value) if verb == "r" else value] for verb, key, value in done]

    def show(self, value: Any) -> Any:
        """The value that was read, in the history."""
        return int_or_text(value) if isinstance(value, bytes | str) else value

    def keys(self, op: Op) -> tuple[str, ...]:
        return tuple([str(key) for _, key, _ in op.value])

    def is_read_only(self, op: Op) -> bool:
        return all(access[0] == "r" for access in op.value)

    def checkers(self) -> list[Checker]:
        return [Transactions(self._promised), Durability()]


class ListAppendWorkload(TxnWorkload):
    name = "list-append"
    write = "append"
    summary = "transactions that read lists and append to them; judged by isolation and lost appends"

    def show(self, value: Any) -> Any:
        if not isinstance(value, bytes | str):
            return value
        return [int_or_text(number) for number in as_data(value).removesuffix(b",").split(b",")]


class RwRegisterWorkload(TxnWorkload):
    name = "rw-register"
    write = "w"
    summary = "transactions that read and write registers; judged by isolation and lost writes"
