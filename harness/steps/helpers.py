"""Tells an application's own database helpers from the lines that decide what is sent.

Many applications send all statements through one function such as `fetch_one(sql)`. Its line is the innermost
one outside the frameworks, but it is the same for every statement, and so it tells a reader nothing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from stormcellar.harness.steps.step import Origin, Step

SHAPES_MIN: Final = 3


def skip_helpers(steps: Sequence[Step]) -> None:
    """Makes the origin of each step its innermost line outside of the helpers. A function is a helper if one
    of its lines sends several kinds of statement, which depend on who has called it."""
    sent = defaultdict[Origin, defaultdict[Origin, set[str]]](lambda: defaultdict(set))
    for step in steps:
        if step.origin is not None and not step.is_chatter:
            for line, caller in zip((step.origin, *step.callers), step.callers, strict=False):
                sent[line][caller].add(step.shape)
    helpers = {
        (line.file, line.function)
        for line, by_caller in sent.items()
        if len(kinds := {frozenset(shapes) for shapes in by_caller.values()}) > 1
        if len(frozenset[str]().union(*kinds)) >= SHAPES_MIN
    }
    for step in steps:
        while step.origin and step.callers and (step.origin.file, step.origin.function) in helpers:
            step.origin, *step.callers = step.callers
