"""Reads and writes eight keys during partitions and kills, for 15 combinations of
R, W and N, and shows where R + W > N prevents stale reads and lost writes, and
where it does not. The simulation is reproducible by its seed.

If read and write quorums overlap, a read sees every write that was acknowledged
before it (Gifford 1979). Outside of this guarantee are sloppy quorums, failed
writes that reached some replicas, and clock skew, which affects the order of
writes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from rich.console import RenderableType

from stormcellar.checkers.convergence import Convergence
from stormcellar.checkers.final_reads import FinalReads
from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import CasRegister
from stormcellar.checkers.staleness import stale_reads
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.commands.demos.base import Claim
from stormcellar.harness.commands.demos.runs import DemoOfRuns, Part, details_of, holds
from stormcellar.harness.commands.demos.table import Row, Rows, legend, served, table
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.workloads.final_reads import AwaitConvergence, keys_of
from stormcellar.workloads.kv import KvWorkload
from stormcellar.workloads.level_workload import quorums_overlap

NODES: Final = 7
KEYS: Final = 8
"""Few keys, so that clients access the same ones."""
FAULTS_S: Final = 15.0
LINEARIZABLE_LIMIT_S: Final = 10.0
STRICT: Final = "R + W > N"
SLOPPY: Final = ", but sloppy quorums"
SKEWED: Final = ", but clock skew"
DISJOINT: Final = "R + W <= N"


def quorums(n: int, r: int, w: int, sloppy: bool = False, skewed: bool = False) -> Part:
    """`skewed`: the nodes' clocks differ."""
    labels = {
        "n": n,
        "r": r,
        "w": w,
        "sloppy": sloppy,
        "bent": skewed,
        "overlap": r + w > n,
        "quorums": f"R={r} W={w}" + ", sloppy" * sloppy + ", clocks" * skewed,
        "kind": STRICT + SLOPPY * sloppy + SKEWED * skewed if r + w > n else DISJOINT,
    }
    settings = {
        "level": f"r={r},w={w}" + ",sloppy" * sloppy,
        "replication": n,
        "faults": ("partition:halves", "kill", *["clock"] * skewed),
    }
    return Part(f"n{n}-r{r}-w{w}" + "-sloppy" * sloppy + "-clocks" * skewed, labels, settings)


PARTS: Final = [
    *[quorums(3, r, w) for r, w in ((1, 1), (1, 2), (2, 1), (1, 3), (2, 2), (3, 1))],
    quorums(3, 2, 2, sloppy=True),
    quorums(3, 2, 2, skewed=True),
    *[quorums(5, r, w) for r, w in ((1, 1), (2, 2), (1, 5), (3, 3), (5, 1))],
    quorums(5, 3, 3, sloppy=True),
    quorums(5, 3, 3, skewed=True),
]

LEGEND: Final = """\
lost: acknowledged writes whose key has an earlier value at the end
stale: reads that began after the acknowledgement of a newer write
took back: reads that returned an older value than an earlier read had, without being stale
surfaced: writes that were read although they failed
"""


class Writes(KvWorkload):
    """The workload `kv` without deletes and with unique values, which identify the write that a read saw."""

    def operation(self, i: int, draw: int) -> Op:
        key = f"k{draw % KEYS}"
        return Op(f="write", key=key, value=i + 1) if draw >> 63 else Op(f="read", key=key)

    def final_generator(self, history: Sequence[Op]) -> Generator:
        """Reads the copies only, as the figures are of reads during the faults."""
        return AwaitConvergence(keys_of(history))

    def checkers(self) -> list[Checker]:
        return [checker for checker in super().checkers() if checker.name != FinalReads.name]


def workload(labels: Row, plan: Plan) -> Writes:
    keeps_acknowledged = quorums_overlap(plan.level, plan.replication) and not labels["bent"]
    return Writes(plan.level, plan.analysis_limit_s, keeps_acknowledged)


def measure(labels: Row, run: RunSummary) -> list[Row]:
    """See `LEGEND`. `equal`: all copies were, at the end. `bitten`: how often each fault took effect."""
    history = [op for op in run.history if op.f in ("read", "write")]
    reads, writes = (
        [operation for operation in pair(history) if operation.f == f] for f in ("read", "write")
    )
    convergence = details_of(run, Convergence)
    stale = len(stale_reads(history, only_acknowledged=True))
    seen = {(read.key, read.answer) for read in reads if read.outcome == "ok"}
    effects = Counter(entry.fault for entry in run.entries if entry.observed)
    row = {
        "reads": served(reads),
        "writes": served(writes),
        "acknowledged": sum(write.outcome == "ok" for write in writes),
        "lost": len(convergence.get("lost", ())),
        "stale": stale,
        "took_back": len(stale_reads(history)) - stale,
        "surfaced": sum(op.outcome == "info" and (op.key, op.invoke.value) in seen for op in writes),
        "equal": convergence.get("converged_s") is not None,
        "linearizable": holds(Linearizable(CasRegister(), seconds=LINEARIZABLE_LIMIT_S).check(history)),
        "bitten": {fault.name: effects[fault.name] for fault in run.plan.fault_specs},
    }
    return [row]


def show(rows: Rows) -> Iterator[RenderableType]:
    for kind, own in rows.by("kind").items():
        stale, lost = own.ratio("stale", "reads.served"), own.ratio("lost", "writes.served")
        yield f"{kind}: {stale} reads stale, {lost} acknowledged writes lost."
    strict = rows.where(kind=STRICT)
    broken, surfaced = len(strict.where(linearizable=False)), strict.ratio("surfaced", "writes.asked")
    yield (
        f"{STRICT} is not linearizability: {broken} of {len(strict)} histories violate it, and {surfaced} "
        "writes were read although they failed."
    )
    yield ""
    labels, latency = "n quorums overlap", "{0}={0}.percent p50_ms={0}.p50_ms:.1f p99_ms={0}.p99_ms:.0f"
    title = f"{NODES} nodes and {KEYS} keys during {FAULTS_S:g} s of partitions and kills"
    yield table(title, rows, labels, f"{latency.format('reads')} {latency.format('writes')}")
    yield table("Consistency", rows, labels, "lost stale took_back surfaced linearizable")
    yield legend(LEGEND)


def claims(rows: Rows) -> Iterator[Claim]:
    """They hold for every seed."""
    kinds = rows.by("kind")
    strict = kinds[STRICT]
    least = min(min(row["bitten"].values(), default=0) for row in rows)
    yield Claim("each fault took effect in every row", f"at least {least} times", least > 0)
    yield strict.none(f"{STRICT}: no stale reads", "stale", "reads.served")
    yield strict.none(f"{STRICT}: no lost writes", "lost", "writes.served")
    yield strict.some(f"{STRICT}: failed writes that were read", "surfaced", "writes.asked")
    yield strict.some(f"{STRICT}: reads that reverted an unacknowledged write", "took_back", "reads.served")
    broken = len(strict.where(linearizable=False))
    yield Claim(f"{STRICT}: some histories are not linearizable", f"{broken} of {len(strict)}", broken > 0)
    for kind in (DISJOINT, STRICT + SLOPPY, STRICT + SKEWED):
        yield kinds[kind].some(f"{kind}: stale reads", "stale", "reads.served")
    for n, own in rows.by("n").items():
        majority = f"R={n // 2 + 1} W={n // 2 + 1}"
        for text, kind, more, less in (
            ("sloppy quorums serve more writes than strict ones", "writes", f"{majority}, sloppy", majority),
            ("fewer reads are served with all replicas than with one", "reads", "R=1 W=1", f"R={n} W=1"),
            ("fewer writes are served with all replicas than with one", "writes", "R=1 W=1", f"R=1 W={n}"),
        ):
            high, low = (own.where(quorums=name)[0][kind].fraction for name in (more, less))
            yield Claim(f"N={n}: {text}", f"{high:.1%} against {low:.1%}", high > low)
    yield rows.every("all replicas become equal after the faults", "equal")


DEMO: Final = DemoOfRuns(
    "quorum",
    "the guarantees of R + W > N and their limits",
    __doc__,
    NODES,
    {
        "workload": KvWorkload.name,
        "time_limit_s": FAULTS_S,
        "concurrency": 14,
        "rate": 120.0,
        "op_timeout_s": 0.5,
        "fault_interval_s": 4.0,
    },
    PARTS,
    workload,
    measure,
    show,
    claims,
)
