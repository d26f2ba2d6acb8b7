"""Finds the causes of slow and of wrong answers. In one run packets are lost between
the nodes of a store, and in the other one a partition separates them. The traces of
the operations show what every node did, and which messages were missing. The
simulation is reproducible by its seed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any, Final

from rich.console import RenderableType

from stormcellar.checkers.history import OpPair, pair
from stormcellar.checkers.operations import counted
from stormcellar.checkers.stale_reads import StaleRead
from stormcellar.checkers.staleness import stale_reads
from stormcellar.harness.commands.demos.base import Claim
from stormcellar.harness.commands.demos.quorum import Writes
from stormcellar.harness.commands.demos.runs import DemoOfRuns, Part
from stormcellar.harness.commands.demos.table import Row, Rows, legend, table
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.statements.traces.exchange import Sent, Traced, exchange, read_traces
from stormcellar.harness.statements.traces.recorder import CLIENTS

NODES: Final = 5
WORST: Final = {"slow": "slowest", "wrong": "most outdated"}
SLOW_MS: Final = 100.0
"""Without faults an answer takes a few milliseconds."""
LEGEND: Final = """\
Put, Get: a client's write or read; the node that receives it is its coordinator
Store, Fetch: the coordinator asks a replica to store a value, or to return its value
sent, arrived: seconds since the start; an empty cell repeats the one above it
"""


def workload(labels: Row, plan: Plan) -> Writes:
    return Writes(plan.level, plan.analysis_limit_s, keeps_acknowledged=labels["answer"] == "slow")


def measure(labels: Row, run: RunSummary) -> list[Row]:
    """`found`: the slow or wrong ones of all `answers`; `explained`: those for which a message was missing.
    The others describe the worst."""
    answers = [
        operation
        for operation in pair(run.history)
        if operation.f in ("read", "write") and operation.outcome == "ok"
    ]
    found = _slow(answers, run) if labels["answer"] == "slow" else _wrong(run)
    worst = max(
        found, key=lambda row: row["ms"], default={"why": "", "missing": 0, "messages": [], "ms": 0.0}
    )
    effects = [entry.observed for entry in run.entries]
    counts = {
        "answers": len(answers),
        "found": len(found),
        "explained": sum(row["missing"] > 0 for row in found),
    }
    return [{**counts, **worst, "took_effect": all(effects) and bool(effects)}]


def _took_ms(answer: OpPair) -> float:
    assert answer.completion is not None
    return (answer.completion.time - answer.invoke.time) / 1e6


def _slow(answers: Sequence[OpPair], run: RunSummary) -> list[Row]:
    """The answers that took long, with the longest time in which nothing happened for them."""
    slow = [operation for operation in answers if _took_ms(operation) > SLOW_MS]
    traces = read_traces(RunDir(run.run_dir).traces, [operation.invoke.index for operation in slow])
    return [_waited(operation, _messages(operation, traces)) for operation in slow]


def _waited(answer: OpPair, messages: Sequence[Sent]) -> Row:
    times = sorted(
        {time for message in messages for time in (message.sent_ns, message.arrived_ns) if time is not None}
    )
    since, until = max(pairwise(times), key=lambda both: both[1] - both[0])
    missing = [message for message in messages if message.arrived_ns is None and message.sent_ns <= since]
    why = (
        f"a {answer.f} at {answer.invoke.node} took {_took_ms(answer):.0f} ms. Its longest wait, of "
        f"{(until - since) / 1e6:.0f} ms, came after {counted(len(missing), 'message')} had been lost"
    )
    return {"ms": _took_ms(answer), "why": why, "missing": len(missing), "messages": _rows(messages)}


def _wrong(run: RunSummary) -> list[Row]:
    """The stale reads, with the write that their replica did not have."""
    stale = stale_reads([op for op in run.history if op.f in ("read", "write")], only_acknowledged=True)
    involved = [
        operation for found in stale for operation in (found.read, found.by.write) if operation is not None
    ]
    traces = read_traces(RunDir(run.run_dir).traces, [operation.invoke.index for operation in involved])
    return [_missed(found, traces) for found in stale]


def _missed(found: StaleRead, traces: dict[int, list[Traced]]) -> Row:
    read, write = found.read, found.by.write
    assert write is not None
    node, asked = read.invoke.node, _messages(read, traces)
    replica, looked_ns = _lookup(asked)
    copies = exchange(traces[write.invoke.index], write.invoke.time, looked_ns)
    missing = [message for message in copies if message.target == replica and message.arrived_ns is None]
    why = (
        f"a read at {node} returned {read.answer}, although {write.invoke.value} had been acknowledged "
        f"{found.age_ns / 1e6:,.0f} ms earlier. It used the replica on {replica}, which had not received "
        f"{_listed(missing)}"
    )
    return {
        "ms": found.age_ns / 1e6,
        "why": why,
        "missing": len(missing),
        "messages": _rows([*copies, *asked]),
    }


def _lookup(messages: Sequence[Sent]) -> tuple[str, int]:
    """The replica whose value a read has returned, and when it looked that up. It does so when the request
    arrives, although it may only answer after its next sync."""
    (request,) = [message for message in messages if message.source == CLIENTS]
    (reply,) = [message for message in messages if message.target == CLIENTS]
    answers = [message for message in messages if message.target == reply.source and message is not request]
    used = [message for message in answers if message.arrived_ns == reply.sent_ns]
    replica = used[0].source if used else reply.source
    arrivals = [message.arrived_ns for message in messages if message.target == replica]
    return replica, min(arrived_ns for arrived_ns in arrivals if arrived_ns is not None)


def _messages(operation: OpPair, traces: dict[int, list[Traced]]) -> list[Sent]:
    assert operation.completion is not None
    return exchange(traces[operation.invoke.index], operation.invoke.time, operation.completion.time)


def _listed(missing: Sequence[Sent]) -> str:
    named = [f"the {message.name or 'answer'} from {message.source}" for message in missing]
    return " and ".join(dict.fromkeys(named)) or "nothing that the traces show"


def _rows(messages: Sequence[Sent]) -> list[dict[str, Any]]:
    ordered = sorted(messages, key=lambda each: each.sent_ns)
    return [
        {
            "sent_s": message.sent_ns / 1e9,
            "from": message.source,
            "to": message.target,
            "message": message.name or "answer",
            "arrived": "lost" if message.arrived_ns is None else f"{message.arrived_ns / 1e9:.4f}",
        }
        for message in ordered
    ]


def show(rows: Rows) -> Iterator[RenderableType]:
    for row in rows:
        yield f"The {WORST[row['answer']]} answer: {row['why']}."
        yield (
            f"{row['found']} of {row['answers']:,} answers were {row['answer']}. The traces show the missing "
            f"messages of {row['explained']} of them."
        )
        yield ""
    for row in rows:
        title = f"The messages behind the {WORST[row['answer']]} answer"
        yield table(title, row["messages"], "sent=sent_s:.4f from to message", "arrived")
    yield legend(LEGEND)


def claims(rows: Rows) -> Iterator[Claim]:
    """They hold for every seed."""
    yield rows.every("every fault took effect", "took_effect")
    for row in rows:
        kind, own = row["answer"], Rows([row])
        yield own.some(f"some answers were {kind}", "found", "answers")
        explained = f"{row['explained']} of {row['found']}"
        yield Claim(
            f"a missing message explains each {kind} one", explained, row["explained"] == row["found"] > 0
        )
        lost = sum(message["arrived"] == "lost" for message in row["messages"])
        yield Claim(f"the {WORST[kind]} one has it in its trace", f"{lost} lost", lost >= row["missing"] > 0)
    (wrong,) = rows.where(answer="wrong")
    stores = sum((each["message"], each["arrived"]) == ("Store", "lost") for each in wrong["messages"])
    yield Claim("the most outdated read is caused by a lost Store", f"{stores} lost", stores > 0)


DEMO: Final = DemoOfRuns(
    "traces",
    "the causes of a slow and of a wrong answer",
    __doc__,
    NODES,
    {
        "workload": Writes.name,
        "time_limit_s": 10.0,
        "rate": 100.0,
        "fault_interval_s": 3.0,
        "traces": True,
    },
    [
        Part("slow", {"answer": "slow"}, {"level": "quorum", "faults": ("packets:loss=0.2@all",)}),
        Part(
            "wrong",
            {"answer": "wrong"},
            {"level": "one", "faults": ("partition:halves",), "expect": "linearizable"},
        ),
    ],
    workload,
    measure,
    show,
    claims,
)
