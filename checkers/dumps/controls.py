"""Finds the losses in a namespace that a fault has met before it could be dumped.

Nobody knows what its commands mean, so the server itself says what they should have left. A *control* is a
fresh namespace that gets the acknowledged commands and is dumped. If one more command was under way, the
control gets that one too, and is dumped again. Data is lost if all those dumps have it.

Commands may be random, or store the time. So a value that merely differs proves nothing, and a loss only
counts if many controls agree on it, and if the namespace has nothing else in its place. The last
command may also be several requests, such as a deletion and a creation, so whatever it names may be missing.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Any, Final

from stormcellar.checkers.dumps.comparison import Mismatch
from stormcellar.checkers.dumps.records import Batch, Executed
from stormcellar.checkers.dumps.trees import TreePath

CONTROLS: Final = 10
"""The number of controls that must agree on a loss."""
_WORD: Final = re.compile(r"[^\W_]+")

Control = Sequence[Sequence[Mismatch]]
"""How the namespace differs from each dump of one control."""


def control_batches(original: str, executed: Sequence[Executed]) -> list[Batch]:
    """The batches of one control, each of which is followed by a dump."""
    answered = tuple([each.command for each in executed if each.outcome != "unknown"])
    unknown = tuple([each.command for each in executed if each.outcome == "unknown"])
    return [Batch("during", commands=part, control_of=original) for part in (answered, unknown) if part]


def renamed(dumps: dict[str, Any], control: str, original: str) -> dict[str, Any]:
    """A control's dumps with the name of the original, because keys may contain their namespace."""
    return dict(json.loads(re.sub(rf"{re.escape(control)}(?!\d)", lambda _: original, json.dumps(dumps))))


def agreed_losses(controls: Sequence[Control], unfinished: str) -> list[Mismatch]:
    """The losses that all these controls show, as differences from the first dump of the first one.
    `unfinished` is the command that was under way, if any."""
    if not controls:
        return []
    growths = [_growths(control) for control in controls]
    if any(growth > 0 for of_control in growths for growth in of_control.values()):
        return []
    names = set(_WORD.findall(unfinished))
    return [
        mismatch
        for mismatch in controls[0][0]
        if names.isdisjoint(_WORD.findall("/".join(mismatch.difference.path)))
        and all(each.get(mismatch.difference.path) == mismatch.difference.growth for each in growths)
    ]


def _growths(control: Control) -> dict[TreePath, int]:
    """Where the namespace is smaller than both dumps of a control, or larger than both."""
    first, last = (
        {each.difference.path: each.difference.growth for each in mismatches}
        for mismatches in (control[0], control[-1])
    )
    return {path: growth for path, growth in first.items() if growth * last.get(path, 0) > 0}
