"""The stream workload on the simulated store: sound, and with one defect each."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.bundled_store.sim.cluster import SimCluster, SimOptions
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Garbled
from stormcellar.harness.core.plan.plan import Plan, node_names
from stormcellar.workloads.stream import StreamWorkload
from tests.support import broken_streams
from tests.support.judged import judged

ALL_FAULTS = (
    "partition",
    "kill",
    "pause",
    "power",
    "clock",
    "strobe",
    "drift",
    "disk:full",
    "disk:slow",
    "rot",
)


def found(
    run_dir: Path, faults: tuple[str, ...], cluster: Callable[..., SimCluster] = SimCluster, seed: int = 1
) -> Verdict:
    plan = Plan(
        workload="stream",
        nodes=node_names(3),
        faults=faults,
        time_limit_s=10,
        fault_interval_s=1,
        rate=100,
        seed=seed,
    )
    return judged(plan, run_dir, options=SimOptions(core=PACE), cluster=cluster)


@pytest.mark.slow
def test_stream_is_valid_with_all_faults(tmp_path: Path) -> None:
    verdict = found(tmp_path, ALL_FAULTS)
    assert verdict.status is Status.VALID, verdict


@pytest.mark.slow
@pytest.mark.parametrize(
    ("faults", "cluster", "spoil", "anomaly"),
    [
        ("partition,kill", SimCluster, broken_streams.skip_after_reconnect, "skipped offset"),
        ("partition,kill", broken_streams.AppendsTwice, None, "duplicate"),
        ("partition,kill", broken_streams.CommitsPositionFirst, None, "lost message"),
        ("clock", SimCluster, broken_streams.stamp_by_own_clock, "time that went back"),
    ],
)
def test_broken_stream_is_found(
    faults: str,
    cluster: Callable[..., SimCluster],
    spoil: Callable[[Any], None] | None,
    anomaly: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A defect only shows if a fault comes at the right moment, which not every run has."""
    if spoil is not None:
        spoil(monkeypatch)
    for seed in range(1, 6):
        (run_dir := tmp_path / str(seed)).mkdir()
        parts = {part.checker: part for part in found(run_dir, tuple(faults.split(",")), cluster, seed).parts}
        if parts["streams"].status is Status.INVALID:
            break
    assert anomaly in parts["streams"].details["anomalies"]


@pytest.mark.parametrize("answer", [5, [5], [["x", 1]], [[1]]])
def test_answer_without_offsets(answer: object) -> None:
    steps = StreamWorkload("", ("publish", "events")).steps(Op(f="poll", value=[["poll", "a", 0]]))
    assert next(steps) == Call("events", "a", (0,))
    with pytest.raises(Garbled):
        steps.send(answer)
