"""Finds money that a bank lost or created (Jepsen's `bank`), and acknowledged transfers that are lost.

Transfers move money between accounts, so all balances always add up to the same total. A read with another
one saw half of a transfer (read skew), or an update was lost: both are cases of G-single. The total does not
show a transfer that is lost as a whole, but the balances at the end do.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from fractions import Fraction
from typing import Any, NamedTuple

from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.history import NEMESIS, Op, OpPair, pair
from stormcellar.checkers.operations import counterexample, last_end, refuse_others, succeeded
from stormcellar.checkers.remedies import FINAL_READS
from stormcellar.checkers.shapes import (
    AMOUNT,
    AMOUNT_MAX,
    ANYTHING,
    TEXT,
    WHOLE,
    Either,
    Fields,
    ListOf,
    MapOf,
    Simple,
    demand_answer,
    demand_value,
)
from stormcellar.checkers.transactions.probe import AnomalyWitness, invalid
from stormcellar.checkers.verdict import Status, Verdict

_OPERATIONS = ("transfer", "read")


class _Read(NamedTuple):
    """`total` is the sum of the balances that it has."""

    operation: OpPair
    balances: list[int | Fraction | None]
    total: int | Fraction


class _Expected(NamedTuple):
    """The total of a bank, and a read that shows it, unless the user has given it. It `is_disputed` if just
    as many reads found another total."""

    total: int | Fraction
    shown_by: OpPair | None = None
    is_disputed: bool = False


class Bank:
    """A `Checker` of the operations `transfer`, and `read`, which returns the balances of all accounts, as a
    map or a list. Each key is a bank of its own.

    `overdrafts`: balances may be negative. `total`: the money of a bank. By default it is the total that
    most of its reads found, so money that is lost before the first read then goes unnoticed.

    Invalid: a read with another total, an account without a balance, or an overdraft. Vacuous: no read.

    `details`: `reads`, `wrong` (their number) and `totals`, the sum of each read. If invalid also `total` of
    the bank with the first wrong read, and those of `probe.invalid`; the `operations` are the wrong read,
    and the first one with the usual total.
    """

    name = "bank"
    scope = Scope(_OPERATIONS)

    def __init__(self, *, overdrafts: bool = False, total: int | float | None = None) -> None:
        self._overdrafts = overdrafts
        self._total = None if total is None else _amount(total)

    def check(self, history: list[Op]) -> Verdict:
        operations = pair(history)
        refuse_others(operations, (), "a bank", _OPERATIONS)
        reads = [_read(operation) for operation in succeeded(operations, "read")]
        banks: dict[str | None, list[_Read]] = defaultdict(list)
        for read in reads:
            banks[read.operation.key].append(read)
        expected = {key: self._expected(of_bank) for key, of_bank in banks.items()}
        wrong = [found for read in reads if (found := self._defect(read, expected[read.operation.key]))]
        totals = [_plain(read.total) for read in reads]
        details: dict[str, Any] = {"reads": len(reads), "wrong": len(wrong), "totals": totals}
        if not reads:
            return Verdict(self.name, Status.VACUOUS, "no client read the balances", details)
        if not wrong:
            total = "the same" if self._total is None else f"{_plain(self._total):,}"
            summary = f"the total was {total} in all {len(reads):,} reads"
            return Verdict(self.name, Status.VALID, summary, details)
        details["total"] = _plain(expected[wrong[0].operations[-1].key].total)
        return invalid(self.name, wrong, details)

    def _expected(self, reads: Sequence[_Read]) -> _Expected:
        if self._total is not None:
            return _Expected(self._total)
        whole = [read for read in reads if None not in read.balances] or reads
        (total, count), *others = Counter(read.total for read in whole).most_common(2)
        first = next(read for read in whole if read.total == total)
        return _Expected(total, first.operation, is_disputed=bool(others) and others[0][1] == count)

    def _defect(self, read: _Read, expected: _Expected) -> AnomalyWitness | None:
        """The reason why a read is wrong, if it is."""
        known = [balance for balance in read.balances if balance is not None]
        if len(known) < len(read.balances):
            reason = "an account has no balance"
        elif read.total != expected.total and expected.is_disputed and expected.shown_by is not None:
            reason = f"the total is {_plain(read.total):,}, but at event {expected.shown_by.end} it is "
            reason += f"{_plain(expected.total):,}, and the reads do not show which is right"
        elif read.total != expected.total:
            reason = f"the total is {_plain(read.total):,}, not {_plain(expected.total):,}"
        elif min(known, default=0) < 0 and not self._overdrafts:
            reason = f"a balance is {_plain(min(known)):,} (--checker bank-overdrafts allows that)"
        else:
            return None
        shown = [*filter(None, [expected.shown_by]), read.operation]
        return AnomalyWitness("G-single", f"at event {read.operation.end} {reason}", shown)


class TransfersKept:
    """A `Checker` of the same operations: transfers of {"from", "to", "amount"}, and reads that return a map.
    `balance`: that of each account at the beginning; by default, an equal share of the total.

    Judges the last reads, which began after all transfers and faults had ended. A transfer of unknown outcome
    may have moved any part of its amount.

    Invalid: the acknowledged transfers explain none of the last reads. Unknown: the same, but not all nodes
    answered. Vacuous: no last read, or no transfer.

    `details`: the numbers of `acknowledged` transfers and last `reads`, and the accounts that are `wrong`
    {account: [balance, least, most]}, with the `operations` that show it.
    """

    name = "transfers"
    scope = Scope(_OPERATIONS)

    def __init__(self, balance: int | None = None) -> None:
        self._balance = balance

    def check(self, history: list[Op]) -> Verdict:
        operations = pair(history)
        refuse_others(operations, (), "a bank", _OPERATIONS)
        transfers = [
            operation for operation in operations if operation.f == "transfer" and operation.outcome != "fail"
        ]
        faults_end = max([place for place, op in enumerate(history) if op.process == NEMESIS], default=-1)
        over = max(last_end(transfers), faults_end)
        reads = [
            operation
            for operation in operations
            if operation.f == "read" and operation.outcome == "ok" and operation.start > over
        ]
        acknowledged = sum(transfer.outcome == "ok" for transfer in transfers)
        details: dict[str, Any] = {"acknowledged": acknowledged, "reads": len(reads), "wrong": {}}
        if not acknowledged:
            return Verdict(self.name, Status.VACUOUS, "no transfer succeeded", details)
        if not reads:
            text = "no client read the balances after the last transfer"
            return Verdict(self.name, Status.VACUOUS, text, details)
        _demand_accounts(transfers, reads)
        bounds = self._bounds(transfers, reads[0].answer)
        wrong = [_outside(read.answer, bounds) for read in reads]
        if not all(wrong):
            text = f"the final balances include all {acknowledged:,} acknowledged transfers"
            return Verdict(self.name, Status.VALID, text, details)
        details |= {"wrong": wrong[-1], "operations": counterexample(reads[-1:])}
        account, (found, least, most) = next(iter(wrong[-1].items()))
        expected = f"{least:,}" if least == most else f"{least:,} to {most:,}"
        text = f"acknowledged transfers are lost: {account} has {found:,} at the end, not {expected}"
        if {operation.node for operation in operations} != {read.node for read in reads}:
            text += f", but not every node answered; {FINAL_READS}"
            return Verdict(self.name, Status.UNKNOWN, text, details)
        return Verdict(self.name, Status.INVALID, text, details, explains_others=True)

    def _bounds(self, transfers: Iterable[OpPair], read: dict[str, int]) -> dict[str, tuple[int, int]]:
        """The least and the highest balance of each account that took part."""
        balance = sum(read.values()) // max(len(read), 1) if self._balance is None else self._balance
        least: dict[str, int] = defaultdict(lambda: balance)
        most: dict[str, int] = defaultdict(lambda: balance)
        for transfer in transfers:
            source, target, amount = (transfer.value[name] for name in ("from", "to", "amount"))
            least[source] -= amount
            most[target] += amount
            if transfer.outcome == "ok":
                most[source] -= amount
                least[target] += amount
        return {account: (least[account], most[account]) for account in {**least, **most}}


def _demand_accounts(transfers: list[OpPair], reads: list[OpPair]) -> None:
    """Refuses malformed transfers, and reads that lack the balance of an account that took part."""
    for transfer in transfers:
        demand_value(transfer, _TRANSFER)
    accounts = Fields({transfer.value[side]: ANYTHING for transfer in transfers for side in ("from", "to")})
    for read in reads:
        demand_answer(read, MapOf("balance", AMOUNT))
        demand_answer(read, accounts)


def _outside(balances: dict[str, int], bounds: dict[str, tuple[int, int]]) -> dict[str, list[int]]:
    return {
        account: [balances[account], least, most]
        for account, (least, most) in bounds.items()
        if not least <= balances[account] <= most
    }


_EXACT = re.compile(r"-?\d+(\.\d+)?(E[+-]?\d{1,3})?M", re.ASCII)
_ACCOUNT = Either(TEXT, WHOLE)
_TRANSFER = Fields({"from": _ACCOUNT, "to": _ACCOUNT, "amount": AMOUNT})


def _is_balance(value: Any) -> bool:
    if isinstance(value, str):
        return _EXACT.fullmatch(value) is not None and abs(float(value[:-1])) < AMOUNT_MAX
    return value is None or AMOUNT.accepts(value)


_BALANCE = Simple(AMOUNT.words, _is_balance)
_BALANCES_BY_NAME = MapOf("balance", _BALANCE)
_BALANCES_IN_ORDER = ListOf("balance", _BALANCE)


def _read(operation: OpPair) -> _Read:
    balances = _balances(operation)
    return _Read(operation, balances, sum(balance for balance in balances if balance is not None))


def _balances(read: OpPair) -> list[int | Fraction | None]:
    value = read.answer
    demand_answer(read, _BALANCES_IN_ORDER if isinstance(value, list) else _BALANCES_BY_NAME)
    balances = value.values() if isinstance(value, dict) else value
    return [None if balance is None else _amount(balance) for balance in balances]


def _plain(sum_: int | Fraction) -> int | float:
    """For people and JSON."""
    return int(sum_) if sum_ == int(sum_) else float(sum_)


def _amount(balance: int | float | str) -> int | Fraction:
    """Exact, also for cents, which are doubles or, in EDN, numbers like 10.25M."""
    if isinstance(balance, int):
        return balance
    return Fraction(balance[:-1] if isinstance(balance, str) else repr(balance))
