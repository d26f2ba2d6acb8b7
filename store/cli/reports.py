"""Node status as text, for pipes and as content of the tables in `views.py`."""

from __future__ import annotations

import shlex
import time
from collections import Counter
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from stormcellar.store.client.jsonform import Json, not_serving_reason
from stormcellar.store.net.address import Address


class NodeReport(NamedTuple):
    """The status of the node at `address`, or the error of the request; `name`: its name in the layout."""

    address: Address
    status: Mapping[str, Any] | None
    error: str
    name: str = "?"


def status_text(status: Mapping[str, Any]) -> str:
    """One line for each entry."""
    rows = list(entries(status))
    width = max((len(name) for name, _ in rows), default=0)
    return "".join([f"{name:<{width}}  {value}\n" for name, value in rows])


def entries(status: Mapping[str, Any]) -> Iterable[tuple[str, str]]:
    for name, value in status.items():
        match value:
            case dict() if value and all(isinstance(inner, dict) for inner in value.values()):
                for key, inner in value.items():
                    yield f"{name} {key}", _words(inner)
            case list() if value and all(isinstance(inner, dict) for inner in value):
                for inner in value:
                    yield name, _words(inner)
            case _:
                yield name, _words(value, name)


TIMES_MS: Final = ("since", "partitioned_since", "wall_ms")
"""Fields with times in ms."""


def _words(value: Json, name: str = "") -> str:
    match value:
        case int() if name in TIMES_MS:
            return f"{datetime.fromtimestamp(value / 1000, UTC):%Y-%m-%d %H:%M:%S}"
        case None:
            return "-"
        case bool():
            return "yes" if value else "no"
        case list():
            return ", ".join(map(_words, value)) or "-"
        case dict():
            return ", ".join([f"{key} {_words(inner, key)}" for key, inner in value.items()]) or "-"
    return str(value)


HEADINGS = (
    "node",
    "address",
    "state",
    "epoch",
    "sees",
    "ranges with quorum",
    "hints",
    "open",
    "served",
    "failed",
    "keys",
    "bytes",
)


def cluster_rows(reports: Iterable[NodeReport]) -> list[tuple[str, ...]]:
    """One row for each node, with the columns of `HEADINGS`."""
    rows: list[tuple[str, ...]] = []
    for address, status, error, name in reports:
        if status is None:
            why = error.removeprefix(f"node at {address} ")
            rows.append((name, str(address), why, *[""] * (len(HEADINGS) - 3)))
            continue
        rows.append(
            (
                str(status["node"]),
                str(address),
                state_of(status),
                str(status.get("epoch", "-")),
                _members(status.get("members", {})),
                str(status.get("ranges_with_quorum", "-")),
                hints_of(status.get("hints")),
                str(status["requests_open"]),
                f"{status['requests_served']:,}",
                f"{status['requests_failed']:,}",
                *map(str, amount_of(status) or ("-", "-")),
            )
        )
    return rows


def in_doubt(reports: Iterable[NodeReport]) -> list[str]:
    """A line for each transaction in doubt, with the command that decides it. The nodes end those that commit
    by consensus."""
    doubts: dict[str, Mapping[str, Any]] = {}
    for report in reports:
        for doubt in (report.status or {}).get("transactions_in_doubt", ()):
            if doubt.get("commit") != "consensus":
                doubts.setdefault(doubt["transaction"], doubt)
    return [
        f"a transaction of {doubt['coordinator']} is in doubt for "
        f"{duration_text(doubt['age_ms'] // 1000)}, and "
        f"holds {', '.join(doubt['keys'])}: kv resolve {shlex.quote(name)} commit|abort"
        for name, doubt in doubts.items()
    ]


def strangers(reports: Iterable[NodeReport]) -> list[str]:
    """A line for each node that others refuse, with the reason of the first one."""
    refused: dict[tuple[str, str], str] = {}
    for report in reports:
        for stranger in (report.status or {}).get("strangers", ()):
            refused.setdefault((stranger["node"], stranger["address"]), stranger["reason"])
    return [
        f"{node} at {address} is refused, because {reason}" for (node, address), reason in refused.items()
    ]


def outdated_addresses(reports: Iterable[NodeReport]) -> list[str]:
    """A line for each silent address that has no name, because only the user has given it."""
    return [
        f"the cluster has no owner at {report.address}; "
        "if that node has left, remove it from KV_NODE or --node"
        for report in reports
        if report.status is None and report.name == "?"
    ]


def lost_majority(reports: Iterable[NodeReport]) -> list[str]:
    """A line if so many of the layout's voters have lost their data that no change of the layout can pass."""
    statuses = [report.status for report in reports if report.status is not None]
    newest = max(statuses, key=lambda status: status.get("epoch", 0), default={})
    voters = newest.get("council", ())
    emptied = {status["node"] for status in statuses if status.get("standing") == "amnesia"}
    lost = sorted(emptied.intersection(voters))
    if not lost or 2 * len(lost) < len(voters):
        return []
    return [
        f"the data of {', '.join(lost)} are gone, and too few nodes are left to agree on a rebuild; "
        "bring the directories back, restore a backup, or save the rest with 'kv salvage'"
    ]


def blocked_moves(statuses: Iterable[Mapping[str, Any]]) -> list[str]:
    """A line for each reason for which new owners cannot get their keys."""
    return sorted({status.get("transfer", {}).get("blocked", "") for status in statuses} - {""})


def rows_text(headings: Iterable[str], rows: Iterable[tuple[str, ...]]) -> str:
    """Tab-separated rows, headings first."""
    return "".join(["\t".join(row) + "\n" for row in (tuple(headings), *rows)])


def state_of(status: Mapping[str, Any]) -> str:
    if not_serving_reason(status):
        return str(status.get("why_not") or not_serving_reason(status))
    if status.get("disk_hangs"):
        return "disk hangs: no write finishes"
    if status.get("disk_full"):
        return "disk full: only reads and deletions"
    since_ms = status.get("partitioned_since")
    if since_ms:
        return f"other nodes unreachable for {duration_text(max(0, int(time.time() - since_ms / 1000)))}"
    return "serves"


def duration_text(seconds: int) -> str:
    """In the unit that suits it, rounded down."""
    for limit, unit_s, unit in ((120, 1, "s"), (7200, 60, "min"), (172_800, 3600, "h")):
        if seconds < limit:
            return f"{seconds // unit_s} {unit}"
    return f"{seconds // 86_400} days"


def size_text(size: int) -> str:
    for unit_bytes, unit in ((10**9, "GB"), (10**6, "MB"), (10**3, "kB")):
        if size >= unit_bytes:
            return f"{size / unit_bytes:,.1f} {unit}"
    return f"{size} B"


def keys_text(keys: int, size: int) -> str:
    return f"{keys:,} {'key' if keys == 1 else 'keys'}, {size_text(size)}"


def amount_of(status: Mapping[str, Any]) -> tuple[int, int] | None:
    """The node's keys and their bytes; None if it is still counting, or runs an earlier release."""
    data = status.get("data", {})
    return (data["keys"], data["bytes"]) if data.get("counted") else None


def hints_of(hints: Mapping[str, Any] | None) -> str:
    """The number of hints for other nodes."""
    return "-" if hints is None else f"{sum(hints['held'].values()):,}"


def _members(members: Mapping[str, Any]) -> str:
    """The number of members in each state."""
    counts = Counter([member["state"] for member in members.values()])
    return ", ".join([f"{count} {state}" for state, count in counts.items()]) or "-"
