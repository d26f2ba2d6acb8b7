"""Clients that append unique numbers to lists and read them, in transactions, on a `RandomDriver`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.history import Op, OpPair, Type, pair
from stormcellar.checkers.transactions.check import Transactions
from stormcellar.checkers.verdict import Status
from stormcellar.store.core.messages import (
    DEFINITE,
    Access,
    Body,
    Cas,
    CommitWay,
    Done,
    Failed,
    Found,
    Get,
    Response,
    Transact,
    Transacted,
)
from tests.support.random_driver import RandomDriver

LIN: Final = "linearizable"
VERBS: Final = ("read", "read", "read", "expect", "append", "append", "append", "append")
STEPS_MAX: Final = 4
OUTSIDE: Final = 0.15
"""The proportion of requests that are no transactions, but a read or a cas."""


class TransactionClients:
    """Each request has a client of its own. `counts`: the responses by failure code, "ok" or "gone"."""

    def __init__(self, cluster: RandomDriver, keys: int, way: CommitWay | None = None) -> None:
        """`way` None: a random one for each transaction."""
        self.cluster, self.way = cluster, way
        self.keys = [f"k{number}" for number in range(keys)]
        self.history: list[Op] = []
        self.counts: Counter[str] = Counter()
        self._latest: dict[str, bytes | None] = {}
        """The value of each key that was read last."""
        self._clients = 0

    def invoke(self, node: str, timeout_ms: int) -> None:
        """One client sends a random request to `node`."""
        rng = self.cluster.rng
        if rng.random() < OUTSIDE:
            key = rng.choice(self.keys)
            self._send(
                node,
                timeout_ms,
                [(verb, key) for verb in rng.choice((("read",), ("expect", "append")))],
                _plain,
            )
        else:
            steps = [(rng.choice(VERBS), rng.choice(self.keys)) for _ in range(rng.randint(1, STEPS_MAX))]
            self._send(node, timeout_ms, steps, self._transact)

    def read_all(self, node: str, timeout_ms: int) -> None:
        self._send(node, timeout_ms, [("read", key) for key in self.keys], self._transact)

    def _transact(self, accesses: Sequence[Access]) -> Body:
        return Transact(tuple(accesses), self.way or self.cluster.rng.choice(("consensus", "two-phase")))

    def _send(
        self, node: str, timeout_ms: int, steps: list[tuple[str, str]], make: Callable[[list[Access]], Body]
    ) -> None:
        """A condition is a read in the history, as its value is known if it holds."""
        self._clients += 1
        accesses: list[Access] = []
        value: list[list[Any]] = []
        for position, (verb, key) in enumerate(steps):
            number = self._clients * STEPS_MAX + position
            given = {"append": b"%d " % number, "expect": self._latest.get(key)}.get(verb)
            accesses.append(Access(verb, key, given))  # type: ignore[arg-type]
            value.append(["append", key, number] if verb == "append" else ["r", key, None])
        op = Op(len(self.history), self.cluster.now, self._clients, f="txn", value=value)
        self.history.append(op)
        done = lambda response: self._completed(op, accesses, response)  # noqa: E731
        self.cluster.ask(node, make(accesses), done, timeout_ms)

    def _completed(self, op: Op, accesses: list[Access], response: Response | None) -> None:
        outcome: Type = "ok"
        code, value = "ok", op.value
        match response:
            case Transacted(values=values):
                value = self._seen(op.value, accesses, values)
            case Found(value=found):
                value = self._seen(op.value, accesses, [found])
            case Done():
                value = self._seen(op.value, accesses, [None] * len(accesses))
            case Failed():
                code, outcome = response.code, "fail" if DEFINITE[response.code] else "info"
            case _:
                code, outcome = "gone", "info"
        self.counts[code] += 1
        self.history.append(
            replace(op, index=len(self.history), time=self.cluster.now, type=outcome, value=value)
        )

    def _seen(self, steps: list[list[Any]], accesses: list[Access], values: Sequence[Any]) -> list[list[Any]]:
        """The steps with the lists that were read."""
        filled = []
        for step, access, read in zip(steps, accesses, values, strict=True):
            if access.verb == "append":
                filled.append(step)
            else:
                found = self._latest[access.key] = access.value if access.verb == "expect" else read
                filled.append(["r", access.key, numbers(found)])
        return filled

    # Judgement ---------------------------------------------------------------------------------------

    def violation(self, overruled: set[int]) -> str | None:
        """How the responses contradict strictly serializable transactions. The last one was to `read_all`. An
        operator has decided about those that append a number in `overruled`: their responses may be wrong."""
        operations = pair(self.history)
        history = list(self.history)
        for each in operations:
            if each.end is not None and not overruled.isdisjoint(_appended(each)):
                history[each.end] = replace(history[each.end], type="info", value=each.invoke.value)
        final = {key: numbers(value) for key, value in self._latest.items()}
        return _wrong_values(pair(history), final) or _wrong_order(history)


def numbers(value: bytes | None) -> list[int]:
    return [int(each) for each in (value or b"").split()]


def _plain(accesses: list[Access]) -> Body:
    """The same accesses as a request for one key."""
    if len(accesses) == 1:
        return Get(accesses[0].key, LIN)
    expect, append = accesses
    return Cas(expect.key, expect.value, (expect.value or b"") + (append.value or b""), LIN)


def _appended(operation: OpPair) -> dict[int, str]:
    """The key of each number that the operation appends."""
    return {number: key for verb, key, number in operation.invoke.value if verb == "append"}


def _wrong_values(operations: list[OpPair], final: dict[str, list[int]]) -> str | None:
    """The first transaction that `final` has twice or by half, or lacks, or has although it failed."""
    counts = Counter([number for values in final.values() for number in values])
    for each in operations:
        appended = _appended(each)
        present = [number for number in appended if counts[number]]
        wrong = None
        if any(counts[number] > 1 for number in present):
            wrong = "took effect twice"
        elif present and len(present) < len(appended):
            wrong = f"took effect by half: only {present}"
        elif appended and not present and each.outcome == "ok":
            wrong = "succeeded without effect"
        elif present and each.outcome == "fail":
            wrong = "failed and took effect"
        if wrong is not None:
            return f"{each.invoke.value} {wrong}"
    return None


def _wrong_order(history: list[Op]) -> str | None:
    verdict = Transactions("strict-serializable").check(history)
    return verdict.summary if verdict.status is Status.INVALID else None
