"""The faults during a counterexample, and the network at the start of its decisive operation."""

from __future__ import annotations

from bisect import bisect_left
from math import inf
from typing import Any, Final

from stormcellar.checkers.faults import CLOCK_AMOUNTS, ENDED, STARTED
from stormcellar.checkers.linear.draw.axis import Band
from stormcellar.checkers.linear.draw.text import shortened
from stormcellar.escape import for_html
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.report.counterexample import Counterexample
from stormcellar.harness.one_run.report.fault_table import describe
from stormcellar.harness.one_run.report.html.data import nodes_of
from stormcellar.harness.one_run.report.html.network import Unheard, network

STATES: Final = {
    **dict.fromkeys(CLOCK_AMOUNTS, "wrong clock"),
    "pause": "paused",
    **dict.fromkeys(ENDED.keys() - STARTED, "down"),
}
"""The marks of nodes, by the operation that injects the fault. The last one that applies is shown."""
NAME_CHARS_MAX: Final = 40
BANDS_MAX: Final = 6


def active_faults(run: RunSummary, first: int, last: int) -> dict[Band, FaultEntry]:
    """The faults that were active between two positions in the history, except those without effect."""
    found = {}
    for entry in run.entries:
        if entry.applied_s is not None and entry.observed is not False:
            end = inf if entry.healed_s is None else _position(run, entry.healed_s)
            band = Band(_name(entry), _position(run, entry.from_s), end)
            if band.start < last and band.end > first:
                found[band] = entry
    return found


def bands(run: RunSummary, found: Counterexample) -> list[Band]:
    """The faults during its operations. If there are more than `BANDS_MAX`, the earlier ones share a band."""
    places = [place for step in found.steps for place in (step.start, step.last) if place is not None]
    faults = list(active_faults(run, min(places), max(places)))
    if earlier := faults[:-BANDS_MAX]:
        end = max(band.end for band in earlier)
        faults[:-BANDS_MAX] = [Band(f"{len(earlier)} earlier faults", earlier[0].start, end)]
    return faults


def partition(run: RunSummary, entry: FaultEntry) -> str:
    """The links that a partition leaves; empty for other faults."""
    unheard = _unheard(entry.value)
    title = "Links during the partition"
    return network(run.plan.nodes, unheard, {}, title, describe(entry.value)) if unheard else ""


def network_during(run: RunSummary, found: Counterexample) -> str:
    """The network at the start of the decisive operation; empty if no fault was active then."""
    step = next(filter(found.is_blocked, found.steps), found.steps[-1])
    faults = active_faults(run, step.start, step.start)
    if not faults:
        return ""
    entries = faults.values()
    states: dict[str, str] = {}
    for f, word in STATES.items():
        states |= {node: word for entry in entries if entry.f == f for node in nodes_of(entry.value)}
    unheard = next(filter(None, (_unheard(entry.value) for entry in entries)), {})
    title = f"Network at {step.invoked_ns / 1e9:.3f} s"
    words = "; ".join(f"{entry.fault} {describe(entry.value)}" for entry in entries)
    names = "".join(f"<br>{for_html(band.name)}" for band in faults)
    drawn = network(run.plan.nodes, unheard, states, title, words)
    return f'<figure class="moment">{drawn}<figcaption>{title}{names}</figcaption></figure>'


def _unheard(value: Any) -> Unheard:
    grudge = value.get("grudge") if isinstance(value, dict) else None
    if isinstance(grudge, dict) and all(isinstance(unheard, list) for unheard in grudge.values()):
        return grudge
    return {}


def _position(run: RunSummary, time_s: float) -> int:
    return bisect_left(run.history, round(time_s * 1e9), key=lambda op: op.time)


def _name(entry: FaultEntry) -> str:
    """The fault with its times."""
    what = describe(entry.value)
    if _unheard(entry.value):
        what = what.partition(":")[0]
    healed = "the end" if entry.healed_s is None else f"{entry.healed_s:.1f} s"
    return f"{shortened(f'{entry.fault} {what}', NAME_CHARS_MAX)}, {entry.from_s:.1f} s to {healed}"
