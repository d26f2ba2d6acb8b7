"""The register workload: reads, writes and cas on many keys; at the end every key is read through every node.

Each written value is unique, so a read identifies the write that it returned.
"""

from __future__ import annotations

from collections.abc import Sequence

from stormcellar.checkers.convergence import COPIES
from stormcellar.checkers.final_reads import by_writes
from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Linearizable, Stream
from stormcellar.checkers.models import CasRegister
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.keyed import Keyed
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Steps
from stormcellar.workloads.final_reads import final_reads_checker, keys_of, read_everywhere
from stormcellar.workloads.level_workload import ReadWriteWorkload


class RegisterWorkload(ReadWriteWorkload):
    """Only level `linearizable` has a cas; at the others clients read and write."""

    name = "register"
    operations = ("write", "cas")
    renews_keys = True
    reads_between_faults = True
    summary = "read, write and cas on many keys, unique values; judged linearizable per key"

    def generator(self, seed: int) -> Generator:
        operations = ("read", "read", "write", "cas") if self._linearizable else ("read", "write")
        return Keyed(operations, seed, "r", fresh_one_in=self.fresh_one_in(seed), suffix=self.own_key(""))

    def final_generator(self, history: Sequence[Op]) -> Generator:
        return read_everywhere(keys_of(history))

    def change(self, op: Op) -> Steps:
        if op.f == "write":
            return (yield from super().change(op))
        yield Call("cas", op.key, tuple(op.value))
        return op.value

    def checkers(self) -> list[Checker]:
        linearizable = Linearizable(CasRegister(), failed_cas="mismatch", seconds=self._analysis_limit_s)
        return [linearizable, final_reads_checker(self.level, by_writes, needed=False)]

    def stream(self) -> Stream:
        return Stream(CasRegister(), failed_cas="mismatch", of_others=[COPIES])
