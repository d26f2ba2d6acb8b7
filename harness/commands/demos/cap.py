"""Separates two of five nodes from the others, once for each of six settings of a
shopping cart, and shows which settings chose consistency, which availability,
and the price of each.

A partitioned store cannot be both linearizable and available (Gilbert and Lynch
2002). Each side has clients of its own. Every cart has three replicas, two of them
on the larger side, so that the majority is the same side for all keys. There are
no other faults, and no two clients change a cart at the same time.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace
from rich.console import RenderableType
from rich.text import Text

from stormcellar.checkers.carts import CartAnalysis, analyze_carts, cart_figures, out_of_order
from stormcellar.checkers.convergence import COPIES, CopiesAgree
from stormcellar.checkers.final_reads import FinalReads
from stormcellar.checkers.history import NEMESIS, Op, OpPair, pair
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import Set
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.commands.demos.base import Claim, DemoError
from stormcellar.harness.commands.demos.runs import DemoOfRuns, OnSchedule, Part, holds
from stormcellar.harness.commands.demos.table import Row, Rows, Served, legend, served, table
from stormcellar.harness.core.generators import (
    delay,
    each_thread,
    numbered,
    repeat,
    reserve,
    sequence,
    sleep,
    stagger,
)
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import fork, shuffled
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Steps
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.report.timeline import UNICODE, sparkline
from stormcellar.nemesis.base import nemesis_op
from stormcellar.nemesis.grudge import complete, to_json
from stormcellar.nemesis.partition import PartitionFault
from stormcellar.store.core.ownership.layout import Placement, first_layout
from stormcellar.systems.store import Store
from stormcellar.workloads.cart import CartWorkload, Way, cart_names

COPIES_OF_CART: Final = 3
CARTS: Final = 12
CANDIDATES: Final = 400
RATE: Final = 60.0
"""Of the clients, per second. The plan's is for all threads together, and far higher."""
BEFORE_S: Final = 4.0
PARTITION_S: Final = 8.0
AFTER_S: Final = 4.0
STATUS: Final = "status"
STATUS_INTERVAL_S: Final = 0.1
COPIES_INTERVAL_S: Final = 0.01


def minority_of(plan: Plan) -> tuple[str, ...]:
    return tuple(sorted(shuffled(fork(plan.seed, "sides"), plan.nodes)[: len(plan.nodes) // 2]))


def carts_of(way: Way, nodes: tuple[str, ...], minority: tuple[str, ...]) -> tuple[str, ...]:
    """Carts with one copy on the minority side."""
    place = Placement(first_layout(nodes, COPIES_OF_CART))
    fitting = [
        key
        for key in cart_names(way, CANDIDATES)
        if sum(replica in minority for replica in place.replicas(key)[0]) == 1
    ]
    if len(fitting) < CARTS:
        raise DemoError(f"of {CANDIDATES} carts only {len(fitting)} have one copy on {', '.join(minority)}")
    return tuple(fitting[:CARTS])


def one_partition(plan: Plan) -> OnSchedule:
    minority = minority_of(plan)
    majority = tuple([node for node in plan.nodes if node not in minority])
    cut = nemesis_op("partition", {"shape": "halves", "grudge": to_json(complete((minority, majority)))})
    times = sequence(sleep(BEFORE_S), cut, sleep(PARTITION_S), nemesis_op("heal-partition"))
    return OnSchedule(PartitionFault(plan.nodes), times)


class MonitoredCarts(CartWorkload):
    """Threads 0 to n-1 poll the status of their node. The next one compares the copies of each cart after the
    partition. The others are the workload's clients, whose operations alone are checked."""

    def __init__(self, way: Way, plan: Plan) -> None:
        super().__init__(way, plan.level, plan.replication, carts_of(way, plan.nodes, minority_of(plan)))
        self._nodes = len(plan.nodes)

    def generator(self, seed: int) -> Generator:
        keys = () if self._way == "cas" else self._keys  # copies of registers are not readable
        watch = each_thread(delay(STATUS_INTERVAL_S, repeat(Op(f=STATUS))))
        looks = numbered(lambda i: Op(f=COPIES, key=keys[i % len(keys)]) if keys else None)
        compare = sequence(sleep(BEFORE_S + PARTITION_S), delay(COPIES_INTERVAL_S, looks))
        asking = stagger(1 / RATE, super().generator(seed), fork(seed, "rate"))
        return reserve((self._nodes, watch), (1, compare), default=asking)

    def checkers(self) -> list[Checker]:
        """Without the one of final reads, which would judge the questions for the status, too."""
        return [checker for checker in super().checkers() if checker.name != FinalReads.name]

    def steps(self, op: Op) -> Steps:
        if op.f != STATUS:
            return (yield from super().steps(op))
        status = yield Call(STATUS, None)
        return {"partitioned_since": status.get("partitioned_since")}

    def is_read_only(self, op: Op) -> bool:
        return op.f == STATUS or super().is_read_only(op)


ANOMALIES: Final = {
    "phantoms": "phantom read",
    "lost": "lost update",
    "read_your_writes": "own write not read",
    "monotonic_reads": "non-monotonic read",
    "out_of_order": "cart out of order",
    "stale_reads": "stale read",
}
"""By count, from the worst."""
LINEARIZABLE_LIMIT_S: Final = 20.0
COLUMNS: Final = 50
"""Of the timeline."""
NEVER: Final = 1 << 62


def measure(labels: Row, run: RunSummary) -> list[Row]:
    """`served` is by phase and side. `counts` are those of `checkers.carts`; `counts_by_side` are limited to
    the clients of a side. `bit`: the partition took effect. `detect_s` is the time until all nodes of a side
    detected it, or None if some did not. `converge_s` is the time from the healing until all copies agreed on
    earlier acknowledged items, or None if they never did or cannot be read. `rungs` maps each level, from the
    strongest, to whether it held (None: undecided); `strongest` ignores undecided ones."""
    history, nodes, minority = run.history, run.plan.nodes, minority_of(run.plan)
    sides = {"majority": tuple([node for node in nodes if node not in minority]), "minority": minority}
    cut, applied, heal, healed, end = [op.time for op in history if op.process == NEMESIS][:5]
    """The second healing, after the time limit, precedes the final reads."""
    operations = [op for op in pair(history) if op.f in ("read", "add") and op.invoke.time < end]
    reports = [op for op in history if op.f == STATUS and op.type == "ok"]
    detected = [op for op in reports if op.value["partitioned_since"] is not None]
    phases = {"before": (-1, cut), "during": (applied, heal), "after": (healed, NEVER - 1)}
    carts = analyze_carts(history)
    carts = carts._replace(reads=[read for read in carts.reads if read.read.invoke.time < end])
    unordered = [read for read in out_of_order(history) if read.invoke.time < end]

    def counted(own: Sequence[str]) -> Row:
        return cart_figures(carts, own) | {"out_of_order": sum(read.node in own for read in unordered)}

    counts = counted(nodes)
    answered = _served(operations, minority, applied, heal)
    levels = _levels(history, carts, counts)
    anomaly = next((name for count, name in ANOMALIES.items() if counts[count]), "")
    row = {
        **sides,
        "bit": any(entry.observed for entry in run.entries),
        "cut_at_s": applied / 1e9,
        "healed_at_s": healed / 1e9,
        "end_s": end / 1e9,
        "choice": "availability (AP)" if answered.served else "consistency (CP)",
        "served": {
            phase: {side: _served(operations, own, *times) for side, own in sides.items()}
            for phase, times in phases.items()
        },
        "counts": counts,
        "counts_by_side": {side: counted(own) for side, own in sides.items()},
        "detect_s": {side: _detect_s(detected, own, applied, heal) for side, own in sides.items()},
        "converge_s": None if carts.divergent else _converge_s(history, operations, heal, healed),
        "rungs": levels,
        "strongest": next((level for level, held in levels.items() if held), "none"),
        "anomaly": anomaly or "not linearizable" * (levels["linearizable"] is False),
        "timeline": _timeline(operations, detected, carts, sides, end),
    }
    return [row]


def _ended(operation: OpPair) -> int:
    return NEVER if operation.completion is None else operation.completion.time


def _served(operations: Sequence[OpPair], nodes: Sequence[str], first: int, last: int) -> Served:
    """Of the operations of these nodes' clients that started and ended between the times."""
    return served(
        [op for op in operations if op.node in nodes and first < op.invoke.time and _ended(op) <= last]
    )


def _detect_s(detected: Sequence[Op], nodes: Sequence[str], cut: int, heal: int) -> float | None:
    """The time until the last of the nodes detected the partition, or None if one did not."""
    first = {op.node: op.time for op in reversed(detected) if cut < op.time < heal and op.node in nodes}
    return round((max(first.values()) - cut) / 1e9, 3) if len(first) == len(nodes) else None


def _timeline(
    operations: Sequence[OpPair],
    detected: Sequence[Op],
    carts: CartAnalysis,
    sides: Mapping[str, Sequence[str]],
    end: int,
) -> dict[str, list[int]]:
    """For each side and result the number of operations that ended in each column, and how often its nodes
    reported a partition."""
    defects = {
        read.read.start: "stale" if read.missing else "lacks lost"
        for read in carts.reads
        if read.missing or read.lost
    }
    events = [(op.node, "partition seen", op.time) for op in detected]
    events += [
        (op.node, defects.get(op.start, "served") if op.outcome == "ok" else "refused", _ended(op))
        for op in operations
    ]
    counts: dict[str, list[int]] = defaultdict(lambda: [0] * COLUMNS)
    for side, own in sides.items():
        for node, result, time in events:
            if node in own and time < end:
                counts[f"{side}: {result}"][time * COLUMNS // end] += 1
    return dict(counts)


def _converge_s(history: Sequence[Op], operations: Sequence[OpPair], heal: int, healed: int) -> float | None:
    """Compares the copies without newer items."""
    early = {
        (add.key, add.invoke.value["item"])
        for add in operations
        if add.f == "add" and add.outcome == "ok" and _ended(add) <= heal
    }

    def older(op: Op) -> Op:
        held = (op.value or {}).items()
        value = {node: [item for item in items if (op.key, item) in early] for node, items in held}
        return replace(op, value=value)

    copies = [older(op) for op in history if op.f == COPIES]
    converged_s = CopiesAgree().check(copies).details.get("converged_s")
    return None if converged_s is None else round(max(0.0, converged_s - healed / 1e9), 3)


def _levels(history: Sequence[Op], carts: CartAnalysis, counts: Row) -> dict[str, bool | None]:
    as_set = [
        replace(op, value=op.value and op.value["item" if op.f == "add" else "items"])
        for op in history
        if op.f in ("read", "add")
    ]
    linearizable = holds(Linearizable(Set(), seconds=LINEARIZABLE_LIMIT_S).check(as_set))
    eventual = None if carts.lost is None else not (carts.lost or carts.divergent or carts.phantoms)
    broken = [counts[guarantee] for guarantee in ("read_your_writes", "monotonic_reads", "out_of_order")]
    return {
        "linearizable": False if eventual is False else linearizable,
        "sessions": eventual and not any(broken),
        "eventual": eventual,
        "convergent": not carts.divergent,
    }


NODES: Final = 5
CLIENTS: Final = 5
"""One on each node."""
PARTS: Final = [
    Part("linearizable", {"setting": "linearizable", "way": "cas"}, {"level": "linearizable"}),
    Part("quorum", {"setting": "quorum", "way": "put"}, {"level": "quorum"}),
    Part("quorum-sloppy", {"setting": "quorum,sloppy", "way": "put"}, {"level": "quorum,sloppy"}),
    Part("one-lww", {"setting": "one, lww", "way": "put"}, {"level": "one"}),
    Part("one-siblings", {"setting": "one, siblings", "way": "siblings"}, {"level": "one"}),
    Part("one-set", {"setting": "one, set (CRDT)", "way": "set"}, {"level": "one"}),
]
"""`way`: that of adding an item."""
CONSISTENT: Final = ("linearizable", "quorum")
LOSING_WRITES: Final = ("quorum,sloppy", "one, lww")
SERVED_MIN: Final = 0.95
"""The served share that counts as available. The rest allows for late operations on real machines."""
LEGEND: Final = """\
noticed: the time until all nodes on that side had detected the partition
stale: reads that miss items acknowledged before the read began
missing, late: the most items that a stale read missed, and the age of the oldest
lack lost: reads that miss only items that were lost for good
own, seen: reads that miss items that their own client had added, or had seen before
order: reads that show an item, but not the items that its author had added or seen before it
siblings: reads that returned several concurrent values
equal: the time after the partition until all replicas agreed on the items acknowledged earlier
strongest: linearizable, sessions (no session guarantee broken), eventual (no add lost), or
convergent (replicas become equal); each of these implies the next
"""


def show(rows: Rows) -> Iterator[RenderableType]:
    sides = [
        {
            "setting": row["setting"],
            "side": side,
            "served": {phase: served[side] for phase, served in row["served"].items()},
            "detect_s": detect_s,
            **row["counts_by_side"][side],
        }
        for row in rows
        for side, detect_s in row["detect_s"].items()
    ]
    phases = "before=served[before].percent during=served[during].percent after=served[after].percent"
    times = "p50_ms=served[during].p50_ms:.1f p99_ms=served[during].p99_ms:.1f noticed_s=detect_s:.1f"
    stale = "adds=acknowledged lost reads stale=stale_reads missing=missing_max late_s=late_max_s:.1f"
    sessions = "own=read_your_writes seen=monotonic_reads order=out_of_order"
    yield table("Served operations of each side's clients", sides, "setting side", f"{phases} {times}")
    yield table("Stale reads and lost writes", sides, "setting side", stale)
    others = f"lack_lost=bereft_reads {sessions} siblings=sibling_reads"
    yield table("Other defects of reads, and siblings", sides, "setting side", others)
    decided = "linearizable=rungs[linearizable] equal_s=converge_s:.1f"
    yield table("Guarantees that held", rows, "setting strongest worst_anomaly=anomaly", decided)
    yield legend(LEGEND)
    yield Text(f"Over time (each row has its own scale, and {UNICODE.burst} is a burst above it)", "bold")
    for row in rows:
        partition = "partition, {cut_at_s:.1f} to {healed_at_s:.1f} s".format_map(row)
        at_s = [column * row["end_s"] / COLUMNS for column in range(COLUMNS)]
        cut = [row["cut_at_s"] <= second <= row["healed_at_s"] for second in at_s]
        yield Text(f"\n  {row['setting']}", "bold")
        for label, counts in {partition: cut, **row["timeline"]}.items():
            yield Text(f"  {label:<26}{sparkline(counts, UNICODE.spark, UNICODE.burst)}", no_wrap=True)
    yield ""
    yield from _lesson(rows)


def _lesson(rows: Rows) -> Iterator[RenderableType]:
    """It comes last, so that it stays on the screen."""
    yield table(
        "The choice during the partition, and its price",
        rows,
        "setting choice",
        "served=served[during][minority] stale=counts[stale_reads] reads=counts[reads] "
        "lost=counts[lost] adds=counts[acknowledged]",
    )
    yield (
        f"The partition separates {', '.join(rows[0]['minority'])} from {', '.join(rows[0]['majority'])}. "
        f"Each of {CARTS} carts has {COPIES_OF_CART} replicas, two of them on the larger side. "
        "The column `served` counts operations on the smaller side during the partition. "
        "The tables above add details, and the runs are in runs/demo-cap."
    )
    yield ""


def claims(rows: Rows) -> Iterator[Claim]:
    """The two choices that the CAP theorem leaves, and their prices. They hold for every seed; the numbers of
    stale reads, lost writes and broken sessions depend on it."""
    yield rows.every("every partition took effect", "bit")
    for phase in ("before", "after"):
        least = min(side.fraction for row in rows for side in row["served"][phase].values())
        text = f"{phase} the partition both sides are served"
        yield Claim(text, f"at least {least:.1%}", least >= SERVED_MIN)
    for name, (row,) in rows.by("setting").items():
        own = Rows([row])
        for side, answered in row["served"]["during"].items():
            refused = side == "minority" and name in CONSISTENT
            is_so = answered.served == 0 < answered.asked if refused else answered.fraction >= SERVED_MIN
            text = f"{name}: the {side} side is {'refused' if refused else 'served'} during the partition"
            yield Claim(text, str(answered), is_so)
        for some, text, figure, of in (
            (name not in CONSISTENT, "reads are stale", "counts[stale_reads]", "counts[reads]"),
            (name in LOSING_WRITES, "acknowledged adds are lost", "counts[lost]", "counts[acknowledged]"),
        ):
            claim = own.some if some else own.none
            yield claim(f"{name}: {'some' if some else 'no'} {text}", figure, of)
        if name == "linearizable":
            yield Claim(f"{name}: the history is linearizable", row["strongest"], row["strongest"] == name)
        else:
            time = "never" if row["converge_s"] is None else f"{row['converge_s']:.1f} s after the partition"
            yield Claim(f"{name}: all replicas become equal", time, row["converge_s"] is not None)


DEMO: Final = DemoOfRuns(
    "cap",
    "the choice between consistency and availability in a partition",
    __doc__,
    NODES,
    {
        "workload": MonitoredCarts.name,
        "replication": COPIES_OF_CART,
        "faults": ("partition",),
        "time_limit_s": BEFORE_S + PARTITION_S + AFTER_S,
        "concurrency": CLIENTS + NODES + 1,
        "rate": 10_000.0,
        "op_timeout_s": 0.5,
        "fault_interval_s": BEFORE_S + PARTITION_S + AFTER_S,
    },
    PARTS,
    lambda labels, plan: MonitoredCarts(labels["way"], plan),
    measure,
    show,
    claims,
    lambda labels, plan: one_partition(plan),
    catalog.places_of(Store()),
    lambda rows: {"majority": rows[0]["majority"], "minority": rows[0]["minority"], "settings": rows},
)
