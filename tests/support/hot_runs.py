"""Random runs in which all nodes change the same keys, so that changes are combined and forwarded.

A third of the seeds have no fault, and then no request may fail or stay unknown. The others have the events
of `TransactionRun`, and lose or repeat forwarded messages. Some seeds shrink all pages, so that a register
has room for few names, and an owner for few outcomes.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from stormcellar.store.core.messages import (
    Accept,
    Accepted,
    Access,
    Body,
    Forward,
    Forwarded,
    Response,
    Transact,
    Transacted,
)
from stormcellar.store.core.options import QUIET, Options
from tests.support.random_driver import RandomDriver
from tests.support.transaction_clients import TransactionClients
from tests.support.transaction_runs import TransactionRun

PATIENT_MS: Final = (60_000,)


def limited_to(count: int) -> Options:
    return replace(QUIET, page_max=count, names_max=count, outcomes_max=count)


class HotClients(TransactionClients):
    """Most requests have one key. `revisions` counts those that a write has returned, with their keys."""

    def __init__(self, cluster: RandomDriver, keys: int) -> None:
        super().__init__(cluster, keys, "consensus")
        self.revisions: Counter[tuple[str, bytes | None]] = Counter()

    def invoke(self, node: str, timeout_ms: int) -> None:
        rng = self.cluster.rng
        if rng.random() < 0.3:
            super().invoke(node, timeout_ms)
        else:
            key = self.keys[0]
            self._send(
                node, timeout_ms, [("append", key), *rng.choice(([], [("read", key)]))], self._with_stat
            )

    def _with_stat(self, accesses: Sequence[Access]) -> Body:
        return Transact((*accesses, Access("stat", accesses[0].key)))

    def _transact(self, accesses: Sequence[Access]) -> Body:
        return Transact(tuple(accesses), at_once=self.cluster.rng.random() < 0.7)

    def _completed(self, op, accesses: list[Access], response: Response | None) -> None:
        if isinstance(response, Transacted) and len(response.values) > len(accesses):
            self.revisions[accesses[0].key, response.values[-1]] += 1
            response = replace(response, values=response.values[:-1])
        super()._completed(op, accesses, response)


class HotRun(TransactionRun):
    def __init__(self, seed: int) -> None:
        draw = random.Random(f"hot keys {seed}")
        self.is_calm = seed % 3 == 0
        if self.is_calm:
            options = {"loss": 0.0, "duplicates": 0.0, "early_timers": 0.0}
        else:
            options = {
                "loss": draw.choice((0.0, 0.02)),
                "duplicates": draw.choice((0.02, 0.3)),
                "early_timers": draw.choice((0.0, 0.02, 0.1)),
                "options": limited_to(draw.choice((2, 2, 3, QUIET.page_max))),
            }
        super().__init__(seed, nodes=draw.choice((3, 3, 5)), **options)
        self.clients = HotClients(self.cluster, draw.choice((1, 1, 1, 4)))
        self.requests, self.pace = 100, draw.choice(((0, 0, 5), (0, 3, 10), (5, 20)))
        self.lossy, self.loss = draw.choice((Accept, Accepted, Forward, Forwarded)), draw.choice((0.0, 0.3))
        self.frequency = draw.choice((0.0, 0.05))
        if self.is_calm:
            self.frequency, self.loss, self.timeouts_ms = 0.0, 0.0, PATIENT_MS

    def _send_requests(self) -> None:
        super()._send_requests()
        if self.is_calm:  # the end of a run moves the clocks on, which pauses all nodes
            self.cluster.run_until(lambda: not self.cluster.waiting)

    def play(self) -> str | None:
        if violation := super().play():
            return violation
        if repeated := [revision for revision, count in self.clients.revisions.items() if count > 1]:
            return f"two writes have the revision {repeated[0]}"
        failures = self.clients.counts.keys() - {"ok", "mismatch", "locked"}
        return (
            f"without a fault, requests ended with {sorted(failures)}" if self.is_calm and failures else None
        )
