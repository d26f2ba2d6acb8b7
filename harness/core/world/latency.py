"""Delays between distant nodes, and the evidence that they are in effect."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from stormcellar.harness.core.interfaces.cluster import Evidence, LateMs

Link = tuple[str, str]
"""The source and the target."""

ENOUGH: Final = 0.95
"""The required part of a delay; clocks are not read at the same moments as timers."""


def links(late_ms: LateMs) -> dict[Link, float]:
    """The delays by source and target, without those of 0."""
    return {
        (source, target): late
        for source, targets in late_ms.items()
        for target, late in targets.items()
        if late > 0
    }


def evidence(expected_ms: Mapping[Link, float], took_ms: Mapping[Link, float], measured: str) -> Evidence:
    """The delays took effect if there are any and all were measured. `measured`: "ways" or "rounds". Links
    without traffic are missing in `took_ms`."""
    if not expected_ms:
        return Evidence(False, "nothing is late")
    parts = []
    for link, expected in expected_ms.items():
        took = f"{took_ms[link]:.1f} ms" if link in took_ms else "nothing came"
        parts.append(f"{link[0]}->{link[1]} {took} (of {expected:g})")
    took_effect = all(took_ms.get(link, 0.0) >= ENOUGH * expected for link, expected in expected_ms.items())
    return Evidence(took_effect, f"{measured}: {', '.join(parts)}")
