"""Random runs of transactions. Nodes crash, stop, are cut off, lose their disks, join and leave, while an
operator decides transactions in doubt.

The seed decides which of these events a run has, and how many keys, because one kind of event hides errors
that another causes (swarm testing: Groce et al., ISSTA 2012).
"""

from __future__ import annotations

import random
import traceback
from collections import defaultdict
from pathlib import Path
from typing import Any, Final

from stormcellar.store.core.messages import DEFINITE, Accept, ChangeId, Failed, Inquire, Prepare, Response
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.transactions.manager import DECISIONS
from tests.support.random_driver import RandomDriver
from tests.support.random_members import RandomMembers
from tests.support.transaction_clients import TransactionClients, numbers

LOSSY: Final = (Accept, Accept, Prepare, Inquire)
TIMEOUTS_MS: Final = (200, 2_000, 2_000, 10_000)
CONTENDED: Final = {"nodes": 3, "loss": 0.0, "early_timers": 0.1}
"""A cluster in which nodes propose values of a single key, and build on each other's lost proposals."""
ATTEMPTS: Final = 30
"""At the end, the most attempts to read the keys, and seconds until no transaction is in doubt."""


class TransactionRun:
    """`log` names the events. `options` are those of a `RandomDriver`."""

    def __init__(self, seed: int, **options: Any) -> None:
        draw = random.Random(f"transactions {seed}")
        keys, way = draw.choice((1, 1, 2, 3, 5)), draw.choice(("consensus", "two-phase", None))
        drawn = {
            "nodes": draw.choice((3, 4, 5)),
            "loss": draw.choice((0.0, 0.02, 0.1)),
            "early_timers": draw.choice((0.02, 0.1)),
        }
        is_contended = keys == 1 and draw.random() < 0.75
        if is_contended:
            drawn = CONTENDED
        self.cluster = RandomDriver(seed, **drawn | options)
        self.rng = self.cluster.rng
        self.members = RandomMembers(self.cluster)
        self.clients = TransactionClients(self.cluster, keys, way)
        events = (
            self._crash,
            self._stop_or_restart,
            self._cut_or_heal,
            self._lose_disk,
            self._disconnect,
            self._resolve,
            self._resolve,
            self.members.change,
        )
        self.events = draw.choices(events, k=3)
        self.frequency = 0.0 if is_contended else draw.choice((0.1, 0.2))
        self.requests, self.pace = (150, (5, 10)) if is_contended else (60, (0, 5, 20, 60))
        """The number of requests, and of steps between two of them."""
        self.timeouts_ms: tuple[int, ...] = TIMEOUTS_MS
        self.lost: set[str] = set()
        """Nodes that have lost their disks, and with these their decisions."""
        self.log: list[str] = []
        self.appended: defaultdict[str, set[int]] = defaultdict(set)
        """Numbers that two-phase transactions append, at least one of each."""
        self.overruled: set[str] = set()
        """The transactions that the operator has decided."""
        self.lossy, self.loss = (
            (Accept, 0.3) if is_contended else (draw.choice(LOSSY), draw.choice((0.0, 0.3, 0.6)))
        )
        """Many messages of one type are lost, so that a step reaches few nodes."""
        self.cluster.is_lost = self._is_lost

    def play(self) -> str | None:
        """Returns the first violation that was found."""
        cluster = self.cluster
        try:
            cluster.run_until(lambda: cluster.serving() == list(cluster.names))
            self._send_requests()
            cluster.heal()
            cluster.early_timers = self.loss = 0.0
            self.members.settle()
            return self._last_doubts() or self._last_read()
        except AssertionError as error:
            at = traceback.extract_tb(error.__traceback__)[-1]
            return (
                f"{error or 'an assertion failed'} ({at.name} in {Path(at.filename).name}, line {at.lineno})"
            )

    def _send_requests(self) -> None:
        cluster, rng = self.cluster, self.rng
        for _ in range(self.requests):
            self.clients.invoke(rng.choice(cluster.serving() or cluster.names), rng.choice(self.timeouts_ms))
            for _ in range(rng.choice(self.pace)):
                cluster.advance()
            if rng.random() < self.frequency:
                rng.choice(self.events)()

    def _last_doubts(self) -> str | None:
        """Coordinators end their transactions, and the operator those of coordinators that have lost them."""
        for _ in range(ATTEMPTS):
            self.cluster.run_for(1)
            if not (listed := self._in_doubt()):
                return None
            for transaction in listed:
                if transaction.partition("/")[0] in self.lost:
                    self._decide(transaction, "commit")
        return f"in doubt, although all nodes run: {listed}"

    def _last_read(self) -> str | None:
        for _ in range(ATTEMPTS):
            self.clients.read_all(self.rng.choice(self.cluster.newest().names), 5_000)
            self.cluster.run_until(lambda: not self.cluster.waiting)
            if self.clients.history[-1].type == "ok":
                overruled = [self.appended[transaction] for transaction in self.overruled]
                return self.clients.violation(set().union(*overruled))
            if doubts := self._last_doubts():  # after a restart, requests find the transactions in doubt
                return doubts
        return "the keys cannot be read at the end"

    # Events ------------------------------------------------------------------------------------------

    def _log(self, text: str) -> None:
        self.log.append(f"{self.cluster.now / SECOND:.3f} s: {text}")

    def _coordinator(self) -> str:
        """A running node; one that serves requests, if there is any."""
        busy = [node for node, _ in self.cluster.waiting.values()]
        return self.rng.choice(busy or self._running())

    def _deciding_coordinator(self) -> str:
        """A node that has just stored the decision of a two-phase commit, if there soon is one."""
        for _ in range(100):
            for name in self._running():
                if any(key.startswith(DECISIONS) for key in self.cluster.disks[name]):
                    return name
            self.cluster.advance()
        return self._coordinator()

    def _running(self) -> list[str]:
        return [name for name in self.cluster.names if name not in self.cluster.stopped]

    def _crash(self) -> None:
        node = self._coordinator()
        self._log(f"{node} crashes")
        self.cluster.crash(node)

    def _stop_or_restart(self) -> None:
        if stopped := sorted(self.cluster.stopped):
            self._log(f"{stopped[0]} restarts")
            self.cluster.restart(stopped[0])
        else:
            self._stop(self._coordinator())

    def _stop(self, node: str) -> None:
        self._log(f"{node} stops")
        self.cluster.stop(node)

    def _cut_or_heal(self) -> None:
        if self.cluster.cut:
            self._log("all are connected")
            self.cluster.heal()
        else:
            self._cut_off(self._coordinator())

    def _cut_off(self, node: str) -> None:
        """Cut `node` off from some others."""
        others = [name for name in self.cluster.names if name != node]
        others = self.rng.sample(others, self.rng.randint(1, len(others)))
        self._log(f"{node} is cut off from {', '.join(others)}")
        self.cluster.split([node], others)

    def _lose_disk(self) -> None:
        node = self._coordinator()
        if self.members.tolerates_a_wipe():
            self._log(f"{node} loses its disk")
            self.lost.add(node)
            self.cluster.wipe(node)

    def _disconnect(self) -> None:
        """A client does not wait any longer."""
        if self.cluster.waiting:
            self.cluster.disconnect(self.rng.choice(list(self.cluster.waiting)))

    # The operator ------------------------------------------------------------------------------------

    def _resolve(self) -> None:
        """A coordinator is cut off from some nodes, and may stop after that. Within a second, the operator
        decides its transactions."""
        cluster, rng = self.cluster, self.rng
        node = self._deciding_coordinator()
        self._cut_off(node)
        cluster.run_for(rng.choice((0.0, 0.1, 1.5)))
        if rng.random() < 0.5 and not cluster.stopped:
            self._stop(node)
        end = cluster.now + SECOND
        listed: list[str] = []
        while not listed and cluster.now < end and cluster.advance():
            cluster.run_for(0.02)
            listed = [each for each in self._in_doubt() if each.startswith(f"{node}/")]
        for transaction in listed:
            self._decide(transaction, rng.choice(("commit", "abort")))

    def _in_doubt(self) -> list[str]:
        statuses = [self.cluster.nodes[name].status() for name in self._running()]
        return sorted(
            {entry["transaction"] for status in statuses for entry in status["transactions_in_doubt"]}
        )

    def _decide(self, transaction: str, decision: str) -> None:
        """Abort it if the store refuses to commit it."""

        def done(response: Response | None) -> None:
            self._log(f"resolve {transaction} {decision}: {response}")
            if not (isinstance(response, Failed) and DEFINITE[response.code]):
                self.overruled.add(transaction.rpartition("/")[0])
            elif decision == "commit" and response.code == "bad-request":
                self._decide(transaction, "abort")

        node = self.rng.choice(self._running())
        self.cluster.ask_admin(node, "resolve", done, transaction=transaction, decision=decision)

    def _is_lost(self, source: str, peer: str, message: object) -> bool:
        """Also learns from its locks what a two-phase transaction appends."""
        lock = getattr(getattr(message, "state", None), "lock", None)
        if lock is not None and lock.way == "two-phase" and lock.writes:
            self.appended[_name(lock.transaction)].add(numbers(lock.after)[-1])
        return isinstance(message, self.lossy) and self.rng.random() < self.loss


def _name(transaction: ChangeId) -> str:
    return "/".join(map(str, transaction))
