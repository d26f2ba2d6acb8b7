"""A model of a broker with Kafka's transactions and consumer groups, and the histories that Jepsen's workload
records of it. The broker is correct, unless it is given one of the `BUGS`."""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import count
from random import Random
from typing import Any

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op

CLIENTS = 5
LIVE_LOGS = 3
OPERATIONS_PER_LOG = 200
STEP_NS = 1_000_000
QUIET_NS = 60_000_000_000
"""The pause before the last polls, in which all open transactions end."""

BUGS = {
    "loses a message": "lost message",
    "loses the end": "unseen message",
    "tears a transaction": "lost message",
    "wipes a log": "lost message",
    "forgets a polled message": "lost message",
    "shows an aborted message": "unexpected message",
    "shows a transaction its own message": "precommitted read",
    "appends twice": "duplicate",
    "reports a taken offset": "reused offset",
    "skips in a batch": "skipped offset",
    "reverses a batch": "wrong order",
    "does not advance": "repeated message",
    "swaps two sends": "reordered send",
}
"""Each strikes once, and is listed with the name of its anomaly."""


@dataclass
class Transaction:
    """`state` is `open`, `committed` or `aborted`, and `outcome` is what its client has recorded."""

    state: str = "open"
    outcome: str = ""
    is_subscribed: bool = False
    entries: list[Entry] = field(default_factory=list)
    reached: dict[int, int] = field(default_factory=dict)


@dataclass
class Entry:
    """A place in a log. The marker of a transaction takes an offset, too, and has no message. `reported` is
    the answer to its send."""

    message: int | None
    transaction: Transaction
    reported: list[int] = field(default_factory=list)
    is_polled: bool = False
    is_lost: bool = False


@dataclass
class Client:
    """`positions` are those at the start of its transaction, to which an abort takes it back."""

    process: int
    positions: dict[int, int] = field(default_factory=dict)
    is_subscribed: bool = False
    asked: Op | None = None
    transaction: Transaction = field(default_factory=Transaction)
    steps: list[Any] = field(default_factory=list)
    rebalances: list[Any] = field(default_factory=list)


class Broker:
    """The steps of transactions interleave. A poll stops at the first message of an open transaction, passes
    over those of aborted ones, and returns a limited batch. A consumer begins at the offsets that its group
    has committed, and a rebalance takes it back to them. A transaction whose commit timed out stays open for
    a while, and then commits or aborts.

    At the end, a consumer polls all logs from their beginning or, if the group `continues`, from its offsets.
    Unless clients `forget`, they record their results so far when an operation crashes."""

    def __init__(
        self, rng: Random, has_transactions: bool, bug: str = "", continues: bool = False, forget: bool = True
    ) -> None:
        self._rng = rng
        self._steps_max = 4 if has_transactions else 1
        self._continues = continues
        self._forget = forget
        self._logs: dict[int, list[Entry]] = defaultdict(list)
        self._group: dict[int, int] = defaultdict(int)
        self._late: list[Transaction] = []
        self._messages = count()
        self._processes = count(CLIENTS)
        self._time_ns = 0
        self.bug = bug
        """Empty once it has struck."""
        self.happened = Counter[str]()
        self.history: list[Op] = []

    def run(self, operations: int) -> list[Op]:
        clients = [Client(process) for process in range(CLIENTS)]
        begun = 0
        while begun < operations or any(client.asked for client in clients):
            slot = self._rng.randrange(CLIENTS)
            client = clients[slot]
            if self._late and self._rng.random() < 0.05:
                self._settle(self._late.pop(0))
            elif client.asked is None and self._rng.random() < 0.02:
                self._record(Op(process=client.process, f="crash"), "invoke", "info")
                self.happened["crash"] += 1
                clients[slot] = Client(next(self._processes))
            elif client.asked is None and begun < operations:
                self._begin(client, begun // OPERATIONS_PER_LOG)
                begun += 1
            elif client.asked and len(client.steps) < len(client.asked.value):
                self._step(client, client.asked.value[len(client.steps)])
            elif client.asked and self._end(client, client.asked) == "info":
                clients[slot] = Client(next(self._processes))
        while self._late:
            self._settle(self._late.pop())
        self._restart()
        self._drain()
        return self.history

    def _record(self, op: Op, *types: Any) -> None:
        for kind in types:
            self._time_ns += STEP_NS
            self.history.append(replace(op, type=kind, time=self._time_ns))

    def _strikes(self, bug: str) -> bool:
        if self.bug != bug:
            return False
        self.bug = ""
        return True

    # Clients

    def _begin(self, client: Client, oldest: int) -> None:
        rng, live = self._rng, range(oldest, oldest + LIVE_LOGS)
        if not client.positions or rng.random() < 0.05:
            f = rng.choice(["assign", "subscribe"])
            self._assign(client, f, rng.sample(live, 2), seeks=f == "assign" and rng.random() < 0.2)
            return
        steps = [
            [":send", rng.choice(live), next(self._messages)] if rng.random() < 0.5 else [":poll"]
            for _ in range(rng.randint(1, self._steps_max))
        ]
        verbs = {step[0][1:] for step in steps}
        client.asked = Op(process=client.process, f=verbs.pop() if len(verbs) == 1 else "txn", value=steps)
        client.transaction = Transaction(is_subscribed=client.is_subscribed, reached=dict(client.positions))
        client.steps, client.rebalances = [], []
        self._record(client.asked, "invoke")

    def _assign(self, client: Client, f: str, keys: list[int], seeks: bool) -> None:
        kept = {} if client.is_subscribed or f == "subscribe" else client.positions
        client.is_subscribed = f == "subscribe"
        client.positions = {key: 0 if seeks else kept.get(key, self._group[key]) for key in keys}
        self._record(Op(process=client.process, f=f, value=keys, seeks_to_beginning=seeks), "invoke", "ok")

    def _rebalance(self, client: Client) -> None:
        """An eager rebalance revokes all logs of a consumer, and a cooperative one only some."""
        keys = list(client.positions)[: self._rng.randint(1, len(client.positions))]
        for key in keys:
            client.positions[key] = client.transaction.reached[key] = self._group[key]
        client.rebalances += [{":type": kind, ":keys": keys} for kind in (":revoked", ":assigned")]
        self.happened["rebalance"] += 1

    def _step(self, client: Client, step: list[Any]) -> None:
        if step[0] == ":send":
            _, key, message = step
            client.steps.append([":send", key, self._append(client.transaction, key, message)])
            return
        if client.is_subscribed and self._rng.random() < 0.15:
            self._rebalance(client)
        last = client.steps[-1] if client.steps else step
        if (
            not client.is_subscribed
            and last[0] == ":poll"
            and any(last[1:])
            and self._strikes("does not advance")
        ):
            client.steps.append(last)
        else:
            client.steps.append([":poll", self._poll(client.transaction, self._rng.randrange(8))])

    def _end(self, client: Client, asked: Op) -> str:
        transaction = client.transaction
        outcome = transaction.outcome or self._rng.choices(["ok", "fail", "info"], [16, 2, 2])[0]
        transaction.outcome = outcome
        if outcome == "info":
            self._late.append(transaction)
        else:
            self._finish(transaction, "committed" if outcome == "ok" else "aborted")
        if outcome == "ok":
            client.positions = dict(transaction.reached)
        is_forgotten = outcome != "ok" and self._forget and not client.rebalances and self._rng.random() < 0.5
        value = asked.value if is_forgotten else client.steps
        self._record(replace(asked, value=value, rebalance_log=client.rebalances or None), outcome)
        client.asked = None
        return outcome

    def _drain(self) -> None:
        self._time_ns += QUIET_NS
        client = Client(next(self._processes))
        self._assign(client, "assign", list(self._logs), seeks=not self._continues)
        asked, reader = Op(process=client.process, f="poll", value=[[":poll"]]), Transaction(outcome="ok")
        reader.reached = client.positions
        while True:
            found = self._poll(reader, 50)
            self._record(asked, "invoke")
            self._record(replace(asked, value=[[":poll", found]]), "ok")
            if not found:
                return

    # The broker

    def _append(self, transaction: Transaction, key: int, message: int) -> list[int]:
        """Returns the offset and the message, as the producer is told. A bug lets its transaction commit."""
        log = self._logs[key]
        offset, previous = len(log), log[-1] if log else None
        entry = Entry(message, transaction, [offset, message])
        log.append(entry)
        transaction.entries.append(entry)
        if previous is None or previous.message is None:
            return entry.reported
        is_own = previous.transaction is transaction
        if self._strikes("appends twice"):
            log.append(Entry(message, transaction))
        elif is_own and self._strikes("reports a taken offset"):
            offset -= 1
        elif is_own and self._strikes("swaps two sends"):
            log[-2:] = entry, previous
            previous.reported[0], offset = offset, offset - 1
        else:
            return entry.reported
        transaction.outcome = "ok"
        entry.reported[0] = offset
        return entry.reported

    def _finish(self, transaction: Transaction, state: str) -> None:
        transaction.state = state
        self.happened[state] += 1
        if state == "committed":
            for key, offset in transaction.reached.items():
                self._group[key] = max(self._group[key], offset)
        if self._steps_max > 1 and transaction.entries:
            self._logs[max(self._logs)].append(Entry(None, transaction))
        if state != "committed" or not transaction.entries:
            return
        if transaction.outcome == "ok" and self._strikes("loses a message"):
            transaction.entries[0].is_lost = True
        elif (
            transaction.outcome == "info" and transaction.entries[1:] and self._strikes("tears a transaction")
        ):
            transaction.entries[-1].is_lost = True

    def _settle(self, transaction: Transaction) -> None:
        commits = self._rng.random() < 0.5 or self.bug == "tears a transaction"
        self.happened["late commit"] += commits
        self._finish(transaction, "committed" if commits else "aborted")

    def _poll(self, reader: Transaction, most: int) -> dict[str, list[list[int]]]:
        """The limit is for the whole batch, so one log may leave no room for the others."""
        batch = {}
        for key in self._rng.sample(list(reader.reached), len(reader.reached)):
            if found := self._fetch(reader, key, most):
                batch[str(key)] = found
                most -= len(found)
        return batch

    def _fetch(self, reader: Transaction, key: int, most: int) -> list[list[int]]:
        log, found = self._logs[key], list[list[int]]()
        for offset in range(reader.reached[key], len(log)):
            entry = log[offset]
            if len(found) == most:
                break
            if entry.message is not None and not entry.is_lost and self._is_visible(entry, reader):
                found.append([offset, entry.message])
                entry.is_polled = True
            elif entry.transaction.state == "open":
                break
            reader.reached[key] = offset + 1
        if reader.is_subscribed:  # the checker excuses the order of a log that was rebalanced
            return found
        if len(found) > 2 and self._strikes("skips in a batch"):
            del found[1]
        elif len(found) == 2 and self._strikes("reverses a batch"):
            found.reverse()
        return found

    def _is_visible(self, entry: Entry, reader: Transaction) -> bool:
        if entry.transaction is reader and self._strikes("shows a transaction its own message"):
            return True
        if entry.transaction.outcome == "fail" and self._strikes("shows an aborted message"):
            return True
        return entry.transaction.state == "committed"

    def _restart(self) -> None:
        """The broker is killed and started. A correct one keeps everything."""
        for f in ("kill", "start"):
            self._record(Op(process=NEMESIS, f=f), "info")
        log = self._logs[min(self._logs)]
        polled = [entry for entry in log if entry.is_polled]
        if polled and self._strikes("wipes a log"):
            log.clear()
        elif len(polled) > 2 and self._strikes("forgets a polled message"):
            polled[1].is_lost = True
        elif self._strikes("loses the end"):
            key, message = min(self._logs), next(self._messages)
            asked = Op(process=next(self._processes), f="send", value=[[":send", key, message]])
            self._record(asked, "invoke")
            self._record(replace(asked, value=[[":send", key, [len(log), message]]]), "ok")


def kafka_history(seed: int, operations: int, has_transactions: bool = True) -> list[Op]:
    return Broker(Random(seed), has_transactions).run(operations)
