"""A fault of a description may have the name of an operation."""

import pytest

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.workloads.by_name import WORKLOADS, Expected

NAMES = ("read", "write", "cas", "add", "put", "txn", "send", "watch", "change", "compact", "broadcast")
EXPECTED = Expected("linearizable", 3, 10.0, "serializable", keeps=True, keeps_writes=True, quorums=True)


@pytest.mark.parametrize("name", WORKLOADS)
def test_final_reads_ignore_faults(name):
    kind = WORKLOADS[name]
    workload = kind.make(EXPECTED, kind.ways[0])
    faults = [Op(process=NEMESIS, type="info", f=f, value={"nodes": ["n1"]}) for f in NAMES for _ in range(2)]
    assert type(workload.final_generator(faults)) is type(workload.final_generator([]))
