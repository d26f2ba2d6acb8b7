"""The verdict in the run directory of a single node, both when it is written and for `harness analyze`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import sha256
from typing import Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.compose import title
from stormcellar.checkers.formats import read_history
from stormcellar.checkers.history import HistoryError, Op
from stormcellar.checkers.kinds import own_cause
from stormcellar.checkers.verdict import Cause, Status, Verdict, worst
from stormcellar.harness.core.interfaces.fault_ledger import ledger
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir, read_lines
from stormcellar.harness.core.records.servers import read_servers
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.one_run.analysis import node_crashes, node_errors
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.server_case import read_rounds
from stormcellar.harness.servers.executors.single_node.history import (
    LEDGER_FAULTS,
    Reading,
    as_read,
    precedes_restart,
)
from stormcellar.harness.servers.executors.single_node.judge import (
    NOT_SERVING,
    NodeJudge,
    as_incidental,
    named,
    of_anomaly,
    while_running,
    workload_for,
)

OF_PROCESS: Final = (node_crashes.NAME, node_errors.NAME, NOT_SERVING.checker)
"""The checkers that have watched the running node, so that their verdicts cannot be made again."""
NOT_RECORDED: Final = Verdict(
    "records",
    Status.UNKNOWN,
    "the operations show no violation, but this directory lacks the node's exits and dumps, as those of "
    "release 0.6.0 do; `harness replay` records them",
)


class Judged(msgspec.Struct, frozen=True):
    """The parts of a history that were judged. They are the details of its verdict."""

    readings: tuple[Reading, ...] = ()
    incidental: tuple[tuple[str, str], ...] = ()
    """The namespaces and symptoms that have also shown without any failpoint."""
    events: int = 0
    """The length of the history, or 0 if it lacks the dumps and the faults."""


def summary_of(run: RunDir, plan: Plan, verdicts: Sequence[Verdict], judged: Judged) -> RunSummary:
    """The summary of a run whose other files are written. The first of the `verdicts` names its cause."""
    history = read_lines(run.history, Op)
    parts: dict[Cause | None, Verdict] = {}
    for each in verdicts:
        parts.setdefault(each.cause, replace(each, explains_others=False))
    sentence = "; ".join(f"{title(part)}: {part.summary}" for part in parts.values()) or "no violation found"
    status = worst(part.status for part in parts.values())
    return RunSummary(
        plan=plan,
        history=history,
        verdict=Verdict("run", status, sentence, msgspec.to_builtins(judged), tuple(parts.values())),
        entries=ledger(history, LEDGER_FAULTS),
        digest=sha256(run.history.read_bytes()).hexdigest(),
        run_dir=run.path,
        servers=read_servers(run),
        masking=Masking(plan.set, is_database=True),
        is_sequential=True,
    )


def analyze_single_node(run: RunDir, plan: Plan) -> RunSummary:
    """Judges the recorded operations and dumps again. Raises `PlanError` and `HistoryError`."""
    history = read_history(run.history) if run.history.stat().st_size else []
    recorded, failpoints = run.read_verdict(), read_rounds(run.path).failpoints
    judged = msgspec.convert(recorded.details, Judged) if recorded else _last_reading(history)
    if len(history) < judged.events:
        raise HistoryError(
            f"{run.history} has lost events since it was judged; copy it from its search again"
        )
    judge = NodeJudge(plan, workload_for(plan), Masking(plan.set, is_database=True))
    again = [*_of_readings(judge, history, judged), *_of_dumps(judge, history, judged)]
    violations = [each for each in again if each.status is Status.INVALID]
    verdicts = [named(each, failpoints) for each in judge.unaccepted(violations, failpoints)]
    if recorded is not None:
        verdicts += [part for part in recorded.parts if part.checker in OF_PROCESS]
        order = {own_cause(part): position for position, part in enumerate(recorded.parts)}
        verdicts.sort(key=lambda verdict: order.get(own_cause(verdict), len(order)))
    undecided = [each for each in again if each.status is not Status.INVALID]
    return summary_of(run, plan, verdicts or (undecided if judged.events else [NOT_RECORDED]), judged)


def _last_reading(history: Sequence[Op]) -> Judged:
    finals = [position for position, op in enumerate(history) if op.final]
    return Judged((Reading(finals[0], finals[-1] + 1),) if finals else ())


def _of_readings(judge: NodeJudge, history: Sequence[Op], judged: Judged) -> Iterator[Verdict]:
    for reading in judged.readings:
        verdicts = judge.history(as_read(history, reading))
        yield from map(while_running, verdicts) if precedes_restart(history, reading.start) else verdicts


def _of_dumps(judge: NodeJudge, history: Sequence[Op], judged: Judged) -> Iterator[Verdict]:
    for each in judge.anomalies(history):
        violation = of_anomaly(each, history)
        yield as_incidental(violation) if (each.space, each.symptom) in judged.incidental else violation
