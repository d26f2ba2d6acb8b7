"""The locks that this node's replicas hold: lists old ones, ends abandoned transactions, and carries out the
decisions of operators."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.caspaxos import change_state, owners, read_state
from stormcellar.store.core.component import Component, NodeContext, RequestContext, no_layout
from stormcellar.store.core.messages import ChangeId, Done, Failed, Lock, Register, Response
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.layout import union
from stormcellar.store.core.procedure import Procedure, run_all
from stormcellar.store.core.replica import Replica
from stormcellar.store.core.transactions.ending import (
    STEP_NANOS,
    decide,
    end,
    end_allowance_nanos,
    holders,
    inquire,
    is_held,
)
from stormcellar.store.core.windows import all_succeed, first_window, within

ABANDONED_NANOS: Final = 500 * MS
"""The age at which a lock counts as abandoned, and the interval of the search for such locks."""
RECOVERY_NANOS: Final = 2 * SECOND
KEYS_MAX: Final = 10_000
"""The most locked keys that are remembered. Others are found by requests, and by the search for deleted
registers."""
BATCH: Final = 64
LISTED_MAX: Final = 100


class _Held(NamedTuple):
    """To save memory, `lock` only names its first key. `allowance_nanos` is the time for the others."""

    since: int
    lock: Lock
    allowance_nanos: int


class Locks(Component):
    def __init__(self, node: NodeContext, replica: Replica) -> None:
        self._node = node
        self._held: dict[str, _Held] = {}
        """By key, the transaction that holds it and since when. Keys that were tried to free are last."""
        self._recovers = False
        self._recovered = 0
        replica.transaction_watcher = self._changed

    def status(self) -> dict[str, Any]:
        """`keys` are those of this node's replicas. The name `transaction` has all that `resolve` needs."""
        old: dict[tuple[ChangeId, str, str], list[tuple[int, str]]] = {}
        for key, (since, lock, _) in self._held.items():
            if self._node.now - since >= ABANDONED_NANOS:
                old.setdefault((lock.transaction, lock.keys[0], lock.way), []).append((since, key))
        listed = [
            {
                "transaction": f"{coordinator}/{number}/{first}",
                "coordinator": coordinator,
                "commit": way,
                "keys": sorted([key for _, key in held]),
                "age_ms": (self._node.now - min(held)[0]) // MS,
            }
            for ((coordinator, number), first, way), held in islice(old.items(), LISTED_MAX)
        ]
        return {
            "transactions_in_doubt": listed,
            "locks": {"held": len(self._held), "recovered": self._recovered},
        }

    def _changed(self, key: str, state: Register) -> None:
        """A replica has accepted, or found, `state`."""
        locks = holders(key, state)
        if not locks:
            self._held.pop(key, None)
            return
        before, lock = self._held.get(key), locks[0]
        if before is not None or len(self._held) < KEYS_MAX:
            since = before.since if before and before.lock.transaction == lock.transaction else self._node.now
            self._held[key] = _Held(since, replace(lock, keys=lock.keys[:1]), end_allowance_nanos(lock))
        if not self._recovers:
            self._recovers = True
            self._node.after(ABANDONED_NANOS, self._recover)

    def _recover(self, is_advancing: bool = False) -> None:
        """Try to end the transactions that hold keys for long, some at a time. All have a turn before one has
        another. `is_advancing`: the previous turn has ended a transaction."""
        due, allowance = first_window(self._node, islice(self._due(), self._node.page(BATCH)))
        # There are two inquiries, and the reads themselves.
        timeout_nanos = (
            RECOVERY_NANOS + 3 * allowance + max([self._held[key].allowance_nanos for key in due], default=0)
        )
        for key in due:
            self._held[key] = self._held.pop(key)
        transactions = {key: self._held[key].lock.transaction for key in due}

        def recover(key: str) -> Procedure[bool]:
            # Reading large values would slow down a transaction that is only slow because of them.
            asks_first = allowance and not is_advancing
            if asks_first and (yield from inquire(c, transactions[key], allowance)) == "undecided":
                return False
            return (yield from _end_all(c, key))

        def ended(done: list[bool]) -> None:
            self._recovered += sum(done)
            self._recovers = bool(self._held)
            if self._recovers:
                pause_nanos = 0 if any(done) else ABANDONED_NANOS + allowance
                self._node.after(pause_nanos, lambda: self._recover(any(done)))

        c = RequestContext(self._node, 0, self._node.now + timeout_nanos)
        self._node.run(run_all(map(recover, due)), timeout_nanos, ended)

    def _due(self) -> Iterator[str]:
        """The first replica of a key begins. The others follow later, in case it does not."""
        for key, (since, _, _) in list(self._held.items()):
            peers = union(self._node.placement.replicas(key))
            if self._node.name not in peers:
                del self._held[key]
            elif self._node.now - since >= ABANDONED_NANOS * (1 + peers.index(self._node.name)):
                yield key


def _end_all(c: RequestContext, key: str) -> Procedure[bool]:
    """End the transactions that `key` holds or names."""
    state = yield from within(c, STEP_NANOS, lambda c: read_state(c, key, owners(c, key)))
    if isinstance(state, Failed):
        return False
    locks = holders(key, state)
    if not locks:  # this replica has missed the end
        sometimes("a replica had missed the end of a transaction", key)
        return (yield from change_state(c, key, owners(c, key), lambda same: (same, None), True)) is None
    sometimes("an abandoned lock was found", key)
    for lock in locks:
        if not (yield from end(c, lock, lock.keys[1:] or [key])):
            return False
    return True


def resolve(c: RequestContext, arguments: Mapping[str, str]) -> Procedure[Response]:
    """Carry out an operator's decision on a two-phase transaction whose coordinator does not answer. If that
    has decided otherwise, it may have answered its client so, but the keys follow the operator."""

    def refused(text: str) -> Failed:
        return Failed(c.request_id, "bad-request", text)

    name, decision = arguments.get("transaction", ""), arguments.get("decision", "")
    parts = re.fullmatch(r"([^/]+)/([0-9]{1,19})/(.+)", name, re.DOTALL)
    if parts is None:
        return refused(
            f"transaction {name!r:.100} is not one of transactions_in_doubt, as 'kv status' lists them"
        )
    if decision not in ("commit", "abort"):
        return refused(f"decision {decision!r:.100} is not commit or abort")
    if not c.node.epoch:
        return no_layout(c.request_id)
    transaction, first = (parts[1], int(parts[2])), parts[3]
    if (yield from inquire(c, transaction)) is not None:
        return refused(f"{transaction[0]} runs, and ends its transactions itself")
    state = yield from read_state(c, first, owners(c, first))
    if isinstance(state, Failed):
        return state
    lock = state.lock
    if lock is None or lock.transaction != transaction:
        return Done(c.request_id, "the transaction had ended")
    if lock.way == "consensus":
        return refused("the transaction commits by consensus, so the nodes end it without an operator")

    def holds(c: RequestContext, key: str) -> Procedure[bool]:
        other = yield from read_state(c, key, owners(c, key))
        return isinstance(other, Register) and is_held(other, transaction)

    if decision == "commit" and not (
        yield from all_succeed(c, lock.keys[1:], c.deadline - c.node.now, holds)
    ):
        return refused("the transaction cannot commit, as it does not hold all of its keys; abort it")
    ended = yield from decide(c, lock, decision == "commit")
    if isinstance(ended, Failed):
        return ended
    has_ended = "committed" if ended == "committed" else "aborted"
    return Done(c.request_id, f"the transaction is {has_ended}; its other keys follow")
