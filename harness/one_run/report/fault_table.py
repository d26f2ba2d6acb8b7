"""The fault ledger as a terminal table, and the descriptions of faults that all reports share."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

from rich.console import Group, RenderableType
from rich.table import Table

from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.terminal import Text

ROWS_MAX: Final = 8

_EFFECT_STYLES: Final = {"yes": "green", "no": "yellow", "unknown": "yellow", "failed": "red"}


def ledger_table(entries: Sequence[FaultEntry], everything: bool = False) -> RenderableType:
    """A row for each fault, with its whole target and evidence.

    Unless `everything` is asked for, a ledger of more than `ROWS_MAX` faults shows only those that need
    attention, because they had no effect or were not undone. A sentence stands for the others."""
    shown = list(entries)
    if not everything and len(entries) > ROWS_MAX:
        shown = [entry for entry in entries if not _is_sound(entry)][:ROWS_MAX]
    parts: list[RenderableType] = [_table(shown)] if shown else []
    if hidden := len(entries) - len(shown):
        are_sound = sum(map(_is_sound, entries)) == hidden
        count = f"{'The other' if shown else 'All'} {hidden:,}" if hidden > 1 else "The other"
        if are_sound:
            were = "faults took effect and were" if hidden > 1 else "fault took effect and was"
            parts.append(Text(f"{count} {were} undone. The HTML report lists them all."))
        else:
            parts.append(Text(f"The HTML report lists all {len(entries):,} faults."))
    return Group(*parts)


def _table(entries: Sequence[FaultEntry]) -> Table:
    table = Table.grid(padding=(0, 2))
    table.add_column(no_wrap=True)
    table.add_column(justify="right", no_wrap=True)
    table.add_column(justify="right", no_wrap=True)
    table.add_column(no_wrap=True)
    table.add_column(overflow="fold")
    header = ("fault", "from s", "to s", "effect", "target and evidence")
    table.add_row(*(Text.assemble((word, "dim underline")) for word in header))
    for entry in entries:
        undone, effect = undone_at(entry), effect_of(entry)
        lines = [Text(describe(entry.value)), Text(evidence_of(entry), "dim")]
        table.add_row(
            Text(entry.fault),
            _applied(entry),
            Text(undone, "red" if undone == "never" else ""),
            Text(effect, _EFFECT_STYLES[effect]),
            Group(*(line for line in lines if line.plain)),
        )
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
    amounts_last = sorted(value.items(), key=lambda item: isinstance(item[1], int | float))
    parts = [
        _parameter(name, chosen)
        for name, chosen in amounts_last
        if not (isinstance(chosen, str) or name in ("seed", "wait_s", "hold_s"))
    ]
    head, tail = ", ".join(words), "; ".join(parts)
    return tail if head.replace("+", " ") == tail else ": ".join(part for part in (head, tail) if part)


def _parameter(name: str, chosen: Any) -> str:
    if name == "grudge" and isinstance(chosen, Mapping) and all(isinstance(r, list) for r in chosen.values()):
        return _grudge(chosen)
    if isinstance(chosen, Mapping):
        return ", ".join(f"{node} {_offset(name, amount)}" for node, amount in chosen.items())
    if name == "isolated" and isinstance(chosen, (list, tuple)):
        return f"{' '.join(map(str, chosen))} cut off afterwards"
    if name == "stall_ms":
        return f"stalled for {chosen} ms"
    if name == "spared_syncs" and isinstance(chosen, int):
        return f"from sync {chosen + 1} on"
    if isinstance(chosen, (list, tuple)):
        return " ".join(map(str, chosen))
    if isinstance(chosen, (int, float)) and name in ("fraction", "delay_ms"):
        return f"{100 * chosen:.3g} %" if name == "fraction" else f"{chosen:,} ms late"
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


def _applied(entry: FaultEntry) -> str:
    return f"{entry.from_s:.1f}"
