"""The kv workload: reads, writes and deletes (writes of None) on a few keys; at the end every key is read
through every node.

At level `linearizable` it is judged like the register workload. At the others copies must converge. Where
quorums overlap and no fault skews the clocks, no acknowledged write may be lost, and no read may return a
value older than the last acknowledged write.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.convergence import COPIES, Convergence
from stormcellar.checkers.final_reads import by_writes
from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Linearizable, Stream
from stormcellar.checkers.models import CasRegister
from stormcellar.checkers.staleness import Staleness
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import numbered
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import mix64
from stormcellar.workloads.final_reads import final_reads_checker
from stormcellar.workloads.level_workload import RandomOperations, ReadWriteWorkload

KEYS: Final = 20
RESTING_KEYS: Final = 10
RESTING_AFTER: Final = 100
"""The first operations have keys of their own, so that some deletions get old enough to be dropped."""
DELETED_AFTER: Final = 20
"""The operations between the write of a fresh key and its deletion."""


class KvWorkload(RandomOperations, ReadWriteWorkload):
    name = "kv"
    renews_keys = True
    reads_between_faults = True
    summary = "read, write and delete; judged by convergence, stale reads and lost writes"

    def __init__(self, level: str, analysis_limit_s: float, keeps_acknowledged: bool) -> None:
        super().__init__(level, analysis_limit_s)
        self.keeps_acknowledged = keeps_acknowledged

    def operation(self, i: int, draw: int) -> Op:
        """Half of the operations are reads, and one in eight changes is a delete."""
        key = self.own_key(f"k{draw % KEYS}" if i >= RESTING_AFTER else f"r{draw % RESTING_KEYS}")
        if not draw >> 63:
            return Op(f="read", key=key)
        return Op(f="write", key=key, value=i + 1 if (draw >> 40) % 8 else None)

    def generator(self, seed: int) -> Generator:
        if not (one_in := self.fresh_one_in(seed)):
            return super().generator(seed)
        return numbered(lambda i: self._with_fresh_keys(i, seed, one_in))

    def _with_fresh_keys(self, i: int, seed: int, one_in: int) -> Op:
        """One write in `one_in` gets a key of its own. Half of these keys are deleted a little later, and
        nothing hides the loss of that deletion either."""

        def is_fresh(number: int) -> bool:
            is_write = self.operation(number, mix64(seed, number)).value is not None
            return is_write and (mix64(seed, number) >> 20) % one_in == 0

        earlier = i - DELETED_AFTER
        if earlier >= 0 and earlier % 2 == 0 and is_fresh(earlier):
            return Op(f="write", key=self.own_key(f"f{earlier}"))
        op = self.operation(i, mix64(seed, i))
        return replace(op, key=self.own_key(f"f{i}")) if is_fresh(i) else op

    def checkers(self) -> list[Checker]:
        final = final_reads_checker(self.level, by_writes)
        if self._linearizable:
            return [Linearizable(CasRegister(), failed_cas="mismatch", seconds=self._analysis_limit_s), final]
        convergence = Convergence(self.keeps_acknowledged, self.convergence_s)
        return [convergence, Staleness(fresh=self.keeps_acknowledged), final]

    def stream(self) -> Stream | None:
        return (
            Stream(CasRegister(), failed_cas="mismatch", of_others=[COPIES]) if self._linearizable else None
        )
