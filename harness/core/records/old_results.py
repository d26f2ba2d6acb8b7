"""Recovers typed notes from the sentences in a `results.json` of format 3 or earlier."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from stormcellar.checkers.notes import NodeExited, RunNote

_EXITED: Final = re.compile(r"(?:node )?([\w-]+)\S* (?:ended with (?:exit )?status |was ended by SIG)")


def notes_in(failures: Sequence[str]) -> list[RunNote]:
    return [NodeExited(found[1], found.string) for found in map(_EXITED.match, failures) if found]
