"""The fault ledger as a terminal table, and the descriptions of faults that all reports share."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

from rich.console import Group, RenderableType
from rich.table import Table

from stormcellar.harness.fault_ledger import FaultEntry
from stormcellar.terminal import Text

ROWS_MAX: Final = 24
TEXT_CHARS_MIN: Final = 12
GAP: Final = 2

_EFFECT_STYLES: Final = {"yes": "green", "no": "yellow", "unknown": "yellow", "failed": "red"}


def ledger_table(entries: Sequence[FaultEntry], width: int) -> RenderableType:
    """A line per fault. Long text is cut for faults that took effect and were undone, and wrapped for the
    others, which also take precedence if there are more than `ROWS_MAX`. Narrow tables omit the evidence."""
    shown = _selected(entries)
    figures = [(entry.fault, _applied(entry), undone_at(entry), effect_of(entry)) for entry in shown]
    headers = ("fault", "from s", "to s", "effect")
    taken = sum(max(map(len, column)) + GAP for column in zip(headers, *figures, strict=True)) + GAP
    targets = [describe(entry.value) for entry in shown]
    room = max(TEXT_CHARS_MIN, width - taken)
    has_evidence = room >= 2 * TEXT_CHARS_MIN
    target_chars = min(max(len("target"), *map(len, targets)), room // 2 if has_evidence else room + GAP)
    table = Table.grid(padding=(0, GAP))
    table.add_column(no_wrap=True)
    table.add_column(width=target_chars)
    table.add_column(justify="right", no_wrap=True)
    table.add_column(justify="right", no_wrap=True)
    table.add_column(no_wrap=True)
    header = ["fault", "target", "from s", "to s", "effect"]
    if has_evidence:
        table.add_column(width=room - target_chars)
        header.append("evidence")
    table.add_row(*(Text(word, "dim underline") for word in header))
    for entry, (fault, applied, undone, effect), target in zip(shown, figures, targets, strict=True):
        evidence = evidence_of(entry)
        if _is_sound(entry) or not has_evidence:
            target, evidence = shorten(target, target_chars), shorten(evidence, room - target_chars)
        effect_cell = Text(effect, _EFFECT_STYLES[effect])
        undone_cell = Text(undone, "red" if undone == "never" else "")
        cells = (fault, target, applied, undone_cell, effect_cell, Text(evidence, "dim"))
        table.add_row(*cells[: len(header)])
    hidden = len(entries) - len(shown)
    if hidden:
        return Group(table, Text(f"and {hidden} more in faults.json", "dim"))
    return table


def effect_of(entry: FaultEntry) -> str:
    """`failed` if the fault could not be applied; else whether it took effect: `yes`, `no` or `unknown`."""
    if entry.applied_s is None:
        return "failed"
    return {True: "yes", False: "no", None: "unknown"}[entry.observed]


def undone_at(entry: FaultEntry, decimals: int = 1) -> str:
    """Seconds, or `never`, or a hyphen for a fault that was not applied."""
    if entry.healed_s is not None:
        return f"{entry.healed_s:.{decimals}f}"
    return "-" if entry.applied_s is None else "never"


def evidence_of(entry: FaultEntry) -> str:
    return "; ".join(part for part in (entry.error, entry.evidence) if part)


def describe(value: Any) -> str:
    """The parameters of a fault in words: targets, links that are cut, clock offsets."""
    if not isinstance(value, Mapping):
        return "" if value is None else str(value)
    words = [chosen for chosen in value.values() if isinstance(chosen, str)]
    parts = [
        _parameter(name, chosen)
        for name, chosen in value.items()
        if not (isinstance(chosen, str) or name == "seed")
    ]
    head, tail = ", ".join(words), "; ".join(parts)
    return tail if head.replace("+", " ") == tail else ": ".join(part for part in (head, tail) if part)


def shorten(text: str, chars: int) -> str:
    return text if len(text) <= chars else text[: chars - 3] + "..."


def _parameter(name: str, chosen: Any) -> str:
    if name == "grudge" and isinstance(chosen, Mapping) and all(isinstance(r, list) for r in chosen.values()):
        return _grudge(chosen)
    if isinstance(chosen, Mapping):
        return ", ".join(f"{node} {_offset(name, amount)}" for node, amount in chosen.items())
    if isinstance(chosen, (list, tuple)):
        return " ".join(map(str, chosen))
    return str(chosen)


def _offset(name: str, amount: Any) -> str:
    if not isinstance(amount, (int, float)):
        return str(amount)
    if name.endswith("_ms"):
        return f"{amount:+} ms" if abs(amount) < 1000 else f"{amount / 1000:+,.1f} s"
    return f"{amount:+,}"


def _grudge(grudge: Mapping[str, Collection[str]]) -> str:
    """Two complete sides as `n1 n2 | n3`, and any other grudge as the messages that each node drops."""
    groups: dict[tuple[str, ...], list[str]] = {}
    for node, refused in grudge.items():
        groups.setdefault(tuple(sorted(refused)), []).append(node)
    sides = {tuple(sorted(nodes)): refused for refused, nodes in groups.items()}
    if len(sides) == 2 and all(sides.get(refused) == side for side, refused in sides.items()):
        return " | ".join(" ".join(side) for side in sorted(sides, key=lambda side: (len(side), side)))
    return "; ".join(
        f"{' '.join(side)} {'ignore' if len(side) > 1 else 'ignores'} {' '.join(refused)}"
        for side, refused in sides.items()
    )


def _is_sound(entry: FaultEntry) -> bool:
    return entry.observed is True and entry.healed_s is not None and entry.error is None


def _selected(entries: Sequence[FaultEntry]) -> list[FaultEntry]:
    if len(entries) <= ROWS_MAX:
        return list(entries)
    return sorted(sorted(entries, key=_is_sound)[:ROWS_MAX], key=lambda entry: entry.intended_s)


def _applied(entry: FaultEntry) -> str:
    return f"{entry.intended_s if entry.applied_s is None else entry.applied_s:.1f}"
