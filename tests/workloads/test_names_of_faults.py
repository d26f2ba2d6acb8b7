"""A fault of a description may have the name of an operation."""

import pytest

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.workloads.by_name import MESSAGES, WORKLOADS

NAMES = ("read", "write", "cas", "add", "put", "txn", "send", "watch", "change", "compact", "broadcast")
OPERATIONS = (
    *catalog.store_rules_for(Plan(), "quorums").operations_at(Plan().level),
    "stream_txn",
    *MESSAGES,
)


@pytest.mark.parametrize("name", WORKLOADS)
def test_final_reads_ignore_faults(name):
    workload = catalog.workload_of(Plan(workload=name, offers=(), operations=OPERATIONS))
    faults = [Op(process=NEMESIS, type="info", f=f, value={"nodes": ["n1"]}) for f in NAMES for _ in range(2)]
    assert type(workload.final_generator(faults)) is type(workload.final_generator([]))
