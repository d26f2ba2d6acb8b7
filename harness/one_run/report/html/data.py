"""The data of the page's script: a history as compressed columns, in base64 so that HTML cannot alter it.

Each operation has a number in every column. Columns of text contain indexes into a table of distinct strings.
Start times are differences to the previous operation, which compress well: 100,000 operations take one to two
megabytes.
"""

from __future__ import annotations

import zlib
from base64 import b64encode
from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

from stormcellar.checkers.history import OpPair, pair
from stormcellar.escape import printable
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.runner.node_status import StatusSample
from stormcellar.harness.one_run.analysis.performance import OUTCOMES
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.report.counterexample import counterexamples
from stormcellar.harness.one_run.report.fault_table import describe, evidence_of
from stormcellar.json_text import json_text

TEXT_CHARS_MAX: Final = 400
"""Longer values and errors are cut in the page, not in the history."""
OPERATIONS_MAX: Final = 500_000
"""Only the first ones are drawn, as browsers take too long to open a larger page."""
NONE: Final = -1
"""No string in a column of text; no completion in `took`."""


class StringTable:
    """Distinct strings by index."""

    def __init__(self) -> None:
        self._numbers: dict[str, int] = {}

    def index(self, text: str | None) -> int:
        return NONE if text is None else self._numbers.setdefault(text, len(self._numbers))

    def all(self) -> list[str]:
        return list(self._numbers)


def packed(value: Any) -> str:
    """JSON, deflated, in base64."""
    return b64encode(zlib.compress(json_text(value).encode(), 6)).decode()


def page_data(run: RunSummary, status_samples: Sequence[StatusSample]) -> dict[str, Any]:
    """The script's input as JSON values. Times are nanoseconds in `ops`, seconds elsewhere."""
    if "status" not in run.plan.offers:  # old runs have samples of silent nodes
        status_samples = ()
    operations = [operation for operation in pair(run.history) if operation.invoke.time >= 0]
    operations.sort(key=lambda operation: operation.invoke.time)
    marked = frozenset(step.start for example in counterexamples(run.verdict) for step in example.steps)
    span_s = max([run.duration_s, *(seen.time_s for seen in status_samples), 0.0])
    return {
        "span_s": span_s,
        "nodes": list(run.plan.clients or run.plan.nodes),  # those that the clients ask in turn
        "concurrency": run.plan.concurrency,
        "outcomes": list(OUTCOMES),
        "of": len(operations),
        "ops": columns(operations[:OPERATIONS_MAX], marked),
        "faults": [_fault(entry) for entry in run.entries],
        "samples": msgspec.to_builtins(list(status_samples)),
    }


def columns(operations: Sequence[OpPair], marked: frozenset[int] = frozenset()) -> dict[str, Any]:
    """Columns by name. `marked` are the positions of invocations that are part of a counterexample."""
    tables = {name: StringTable() for name in ("processes", "fs", "keys", "values", "errors", "servers")}
    processes, fs, keys, values, errors, servers = tables.values()
    rows: list[tuple[int, ...]] = []
    before = 0
    for operation in operations:
        invoke, done = operation.invoke, operation.completion
        rows.append(
            (
                invoke.time - before,
                NONE if done is None or done.time < 0 else max(0, done.time - invoke.time),
                processes.index(printable(str(invoke.process))),
                fs.index(shown(invoke.f)),
                OUTCOMES.index(operation.outcome),
                keys.index(None if invoke.key is None else shown(invoke.key)),
                values.index(_text(invoke.value)),
                values.index(None if done is None or done.type != "ok" else _text(done.value)),
                errors.index(_text(operation.error)),
                servers.index(None if done is None or done.via is None else shown(done.via)),
                operation.start,
            )
        )
        before = invoke.time
    names = ("start", "took", "process", "f", "outcome", "key", "asked", "answered", "error", "via", "event")
    made: dict[str, Any] = {
        name: list(column) for name, column in zip(names, zip(*rows, strict=True), strict=False)
    }
    return {name: made.get(name, []) for name in names} | {
        "marked": [number for number, operation in enumerate(operations) if operation.start in marked],
        **{name: table.all() for name, table in tables.items()},
    }


def nodes_of(value: Any) -> list[str]:
    """The nodes in a fault's parameters: its targets, or the keys of offsets or of a grudge."""
    found: list[str] = []
    if isinstance(value, dict):
        for chosen in value.values():
            if isinstance(chosen, (dict, list, tuple)):
                found += [str(node) for node in chosen]
    return found


def shown(text: str) -> str:
    """Printable text of at most about `TEXT_CHARS_MAX` characters."""
    if len(text) > TEXT_CHARS_MAX:
        text = f"{text[:TEXT_CHARS_MAX]}… ({len(text):,} characters)"
    return printable(text)


def _text(value: Any) -> str | None:
    if value is None:
        return None
    if isinstance(value, str):
        return shown(value)
    try:
        return shown(msgspec.json.encode(value, enc_hook=str).decode())
    except (TypeError, ValueError):
        return shown(repr(value))


def _fault(entry: FaultEntry) -> dict[str, Any]:
    return {
        "fault": shown(entry.fault),
        "f": shown(entry.f),
        "what": shown(describe(entry.value)),
        "nodes": [shown(node) for node in nodes_of(entry.value)],
        "from_s": entry.from_s,
        "to_s": entry.healed_s,
        "applied": entry.applied_s is not None,
        "observed": entry.observed,
        "evidence": shown(evidence_of(entry)),
    }


def clock_moves(status_samples: Iterable[StatusSample]) -> dict[str, list[tuple[float, float]]]:
    """The clock offsets of each node as (seconds, offset in ms), in order of time."""
    moves: dict[str, list[tuple[float, float]]] = {}
    for seen in status_samples:
        if seen.clock_ms is not None:
            moves.setdefault(seen.node, []).append((seen.time_s, seen.clock_ms))
    return moves
