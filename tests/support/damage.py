"""Valid histories of every kind and format, with missing, repeated and exchanged parts."""

from __future__ import annotations

import gzip
import io
import json
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any, Final

import msgspec
from rich.console import Console

from stormcellar.checkers.formats.edn import edn
from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.model_names import EXPECTED
from stormcellar.checkers.models import MODELS
from stormcellar.checkers.registry import CHECKERS
from stormcellar.checkers.verdict import Status
from stormcellar.harness.commands.check import as_json
from stormcellar.harness.one_run.analysis.history_file import FileCheck
from stormcellar.harness.one_run.report.checked_file import render_check
from tests.support.recorded import recorded

Event = dict[str, Any]

OTHERS: Final = [
    None,
    True,
    False,
    0,
    1,
    -1,
    2,
    1.5,
    10**40,
    "",
    "x",
    ":r",
    "append",
    [],
    {},
    [[]],
    [None],
    "1",
]
OTHERS += [
    [1, 2],
    {"a": 1},
    float("nan"),
    float("inf"),
    [["r", 1, None]],
    [["w", 1, 1]],
    {"n1": 1},
    "\ud83d",
    "nemesis",
]
"""Values of other types."""


FAULTS: Final[list[Event]] = [
    {"f": "kill", "value": {"nodes": ["n1"]}},
    {"f": "start", "value": {"nodes": ["n1"]}},
    {"f": "partition", "value": {"grudge": {"n1": ["n2"]}}},
    {"f": "heal-partition", "value": None},
    {"f": "clock-bump", "value": {"offsets_ms": {"n1": -2500}}},
    {"f": "packets", "value": {"nodes": ["n1"], "kind": "loss", "begun": 0, "ended": ["n1"]}},
    {"f": "leave", "value": {"target": "one", "seed": 1, "situation": "n1 left"}},
]


def damaged(random: Random, value: Any) -> Any:
    """The value with one part missing, repeated, exchanged or replaced, at any depth."""
    if not isinstance(value, (list, dict)) or not value or random.random() < 0.1:
        return random.choice(OTHERS)
    places = list(value) if isinstance(value, dict) else list(range(len(value)))
    place, other = random.choice(places), random.choice(places)
    changed = value.copy()
    match random.randrange(8):
        case 0:
            del changed[place]
        case 1 if isinstance(changed, list):
            changed.insert(other, changed[place])
        case 1:
            changed[random.choice(["a", "x", "value", "type"])] = changed[place]
        case 2:
            changed[place], changed[other] = changed[other], changed[place]
        case _:
            changed[place] = damaged(random, changed[place])
    return changed


def as_edn(event: Event) -> str:
    names = {f":{name}": f":{each}" if name in ("type", "f") else each for name, each in event.items()}
    return edn(names) + "\n"


def as_log(event: Event) -> str:
    process = event.get("process")
    process = f":{process}" if isinstance(process, str) else process
    fields = [process, f":{event.get('type')}", f":{event.get('f')}", edn(event.get("value"))]
    return "\t".join(map(str, fields)) + "\n"


def as_calls(events: list[Event]) -> str:
    """Porcupine's records, of pairs of events."""
    lines = []
    for one, other in zip(events[::2], events[1::2], strict=False):
        value = other.get("value")
        asked = {"Type": one.get("f"), "Key": one.get("key"), "Value": one.get("value")}
        if isinstance(one.get("value"), dict):
            asked = {"Type": one.get("f"), **one["value"]}
            value = value.get("Answer") if isinstance(value, dict) else value
        output = value if isinstance(value, dict) else {"Value": value}
        call = {"ClientId": one.get("process"), "Input": asked, "Call": one.get("time")}
        lines.append(json.dumps({**call, "Output": output, "Return": other.get("time")}) + "\n")
    return "".join(lines)


def as_sessions(events: list[Event]) -> str:
    """Plume's text, of the transactions."""
    lines = []
    for number, event in enumerate(events):
        accesses = event.get("value") if event.get("type") == "ok" else None
        for access in accesses if isinstance(accesses, list) else ():
            fields = access[1:] if isinstance(access, list) else [access]
            text = ",".join(str(0 if each is None else each) for each in fields)
            verb = access[0] if isinstance(access, list) and access else "r"
            lines.append(f"{verb}({text},{event.get('process')},{number})\n")
    return "".join(lines)


def as_dbcop(events: list[Event]) -> str:
    """dbcop's JSON, with a session for each transaction."""
    sessions = []
    for event in events:
        if event.get("type") != "invoke":
            accesses = event.get("value")
            sessions.append([{"events": accesses, "committed": event.get("type") == "ok"}])
    return json.dumps({"data": sessions})


def lines_of(line: Callable[[Event], str]) -> Callable[[list[Event]], str]:
    return lambda events: "".join(map(line, events))


WRITTEN: Final[dict[str, Callable[[list[Event]], str]]] = {
    "jsonl": lines_of(lambda event: json.dumps(event) + "\n"),
    "array": lambda events: json.dumps(events, indent=1),
    "edn": lines_of(as_edn),
    "vector": lambda events: "[" + "".join(map(as_edn, events)) + "]",
    "log": lines_of(as_log),
    "porcupine": as_calls,
    "plume": as_sessions,
    "dbcop": as_dbcop,
}


def _write(random: Random, events: list[Event], run: Path) -> Path:
    """Writes the events in any format, as a file, or in the directory of a run."""
    form = random.choice(["jsonl", "jsonl", *WRITTEN])
    if any(event.get("f") == "range" for event in events):
        form = "porcupine"
    text = WRITTEN[form](events)
    if random.random() < 0.05 and text:
        lines = text.splitlines(keepends=True)
        lines[random.randrange(len(lines))] = random.choice(lines)[: random.randrange(40)]
        text = "".join(lines)
    name = "history.edn" if form == "edn" else "history.jsonl"
    for old in run.iterdir():
        old.unlink()
    data = text.encode(errors="replace")
    is_packed = random.random() < 0.05
    path = run / f"{name}{'.gz' * is_packed}"
    path.write_bytes(gzip.compress(data) if is_packed else data)
    return run if random.random() < 0.1 else path


def _options(random: Random, kind: str, drawings: Path) -> dict[str, Any]:
    """Mostly none, except that `harness check` never chooses the checker of dumps by itself."""
    if random.random() < 0.6:
        return {"checker": kind} if kind == "dumps" else {}
    found: dict[str, Any] = random.choice(
        [
            {"model": random.choice(list(MODELS))},
            {"checker": random.choice(list(CHECKERS))},
            {"checker": kind} if kind in CHECKERS else {},
            {"expect": random.choice(EXPECTED)},
            {"initial": random.choice([0, 1, "x", None, [], {}])},
            {"nil_is_unknown": True},
            {"failed_cas": "observe"},
            {"independent": random.choice([True, False])},
            {"html": drawings / "h.html", "svg": drawings / "h.svg"},
        ]
    )
    return found


def _check(file: Path, chosen: dict[str, Any]) -> Status | None:
    """The status of the printed verdict; None if the file was refused."""
    try:
        verdict = FileCheck(**chosen).run(str(file))
    except HistoryError:
        return None
    render_check(Console(file=io.StringIO(), width=100), str(file), verdict)
    msgspec.json.encode(as_json(str(file), verdict), enc_hook=str)
    return verdict.status


def judged(kind: str, seed: int, directory: Path) -> Status | None:
    """The status that `harness check` prints for a damaged history, or None if it refuses the file."""
    random = Random(f"{kind} {seed}")
    events: Any = [msgspec.to_builtins(event) for event in recorded(kind)]
    events = [{"type": "invoke", **event} for event in events]
    if random.random() < 0.3:
        for fault in random.sample(FAULTS, 3):
            place = random.randrange(len(events))
            events[place:place] = [{**fault, "process": "nemesis", "type": "info", "time": place}] * 2
    if random.random() < 0.1:  # a known order of the transactions
        events = [{**event, "position": place} for place, event in enumerate(events)]
    for _ in range(random.choice([0, 1, 1, 1, 2, 3])):
        event = random.choice(events) if events else {}
        if "value" in event and random.random() < 0.6:
            event["value"] = damaged(random, event["value"])
            continue
        events = damaged(random, events)
        events = [each for each in events if isinstance(each, dict)] if isinstance(events, list) else []
    run = directory / "run"
    run.mkdir(exist_ok=True)
    return _check(_write(random, events, run), _options(random, kind, directory))
