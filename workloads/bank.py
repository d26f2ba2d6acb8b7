"""The bank workload: clients move money between a few accounts, and read all balances in one transaction. The
total must stay the same.

A transfer is a read-modify-write of the application: it reads both balances, and then writes the new ones on
condition that the old ones are still there. If they are not, it begins again.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from stormcellar.checkers.bank import Bank, TransfersKept
from stormcellar.checkers.history import Op, OpPair
from stormcellar.checkers.unread import Key, Unread, find_unread
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import each_node
from stormcellar.harness.core.generators.final import AskAll
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.calls import Refused
from stormcellar.harness.core.interfaces.workload import Steps
from stormcellar.workloads.integers import parse_int
from stormcellar.workloads.level_workload import LINEARIZABLE, RandomOperations
from stormcellar.workloads.transactions import APART, transacted

ACCOUNTS: Final = tuple([f"account{number}" for number in range(1, 9)])
BALANCE: Final = 20
"""Of an account that has no value yet."""
TRANSFER_MAX: Final = 5
ATTEMPTS: Final = 5


class BankWorkload(RandomOperations):
    """`way`: see `workloads/transactions.py`."""

    name = "bank"
    renews_keys = True
    reads_between_faults = True
    operations = ("transfer", "read")
    summary = "transactions that move money between accounts; judged by the balances"

    def __init__(self, level: str = LINEARIZABLE, way: str = "") -> None:
        super().__init__(level)
        self._way = way
        self.keeps_acknowledged = way != APART

    @property
    def _accounts(self) -> tuple[str, ...]:
        return tuple(map(self.own_key, ACCOUNTS))

    def operation(self, i: int, draw: int) -> Op:
        """Half of the operations are reads."""
        if draw >> 63:
            return Op(f="read")
        source = draw % len(ACCOUNTS)
        target = (source + 1 + (draw >> 16) % (len(ACCOUNTS) - 1)) % len(ACCOUNTS)
        amount = 1 + (draw >> 32) % TRANSFER_MAX
        value = {"from": self._accounts[source], "to": self._accounts[target], "amount": amount}
        return Op(f="transfer", value=value)

    def final_generator(self, history: Sequence[Op]) -> Generator:
        return each_node(AskAll([Op(f="read")]))

    def unread(self, history: Sequence[Op]) -> Unread | None:
        def shows(operation: OpPair, keys: Collection[Key]) -> Collection[Key]:
            return keys if operation.f == "read" else ()

        return find_unread(history, lambda op: self.keys(op) if op.f == "transfer" else (), shows, "account")

    def change(self, op: Op) -> Steps:
        if op.f == "read":
            found = yield from transacted([["r", account, None] for account in self._accounts], self._way)
            return {account: _balance(value) for _, account, value in found}
        for left in reversed(range(ATTEMPTS)):
            try:
                return (yield from self._transfer(op.value["from"], op.value["to"], op.value["amount"]))
            except Refused:
                if not left:
                    raise
        return None

    def _transfer(self, source: str, target: str, wanted: int) -> Steps:
        """Moves at most what the account has."""
        found = yield from transacted([["r", source, None], ["r", target, None]], self._way)
        held, other = [value for *_, value in found]
        amount = min(wanted, _balance(held))
        yield from transacted(
            [
                ["expect", source, held],
                ["expect", target, other],
                ["w", source, _balance(held) - amount],
                ["w", target, _balance(other) + amount],
            ],
            self._way,
        )
        return {"from": source, "to": target, "amount": amount}

    def keys(self, op: Op) -> tuple[str, ...]:
        return self._accounts if op.f == "read" else (op.value["from"], op.value["to"])

    def checkers(self) -> list[Checker]:
        return [Bank(total=BALANCE * len(ACCOUNTS)), *[TransfersKept(BALANCE)] * self.keeps_acknowledged]


def _balance(value: object) -> int:
    return BALANCE if value is None else parse_int(value)
