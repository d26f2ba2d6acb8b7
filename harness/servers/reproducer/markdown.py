"""The pieces of a bug report. Whatever a server or a user has written goes into them as code."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from itertools import groupby
from textwrap import wrap
from typing import Final, NamedTuple

from stormcellar.escape import brief, printable
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


COMMENT_COLUMNS: Final = 100


class ReportStep(NamedTuple):
    """One step towards a finding, as a sentence and as commands for bash."""

    text: str
    commands: Sequence[str] = ()
    event: str = ""
    """Its fault for the title, as in `a kill`."""
    obstacle: str = ""
    """The reason if a script cannot take this step."""
    starts: tuple[str, ...] = ()
    """The nodes that it starts."""


def code(text: object) -> str:
    line = printable(text)
    ticks = _ticks_around(line, 1)
    return f"`{line}`" if ticks == "`" else f"{ticks} {line} {ticks}"


def block(lines: Iterable[str], language: str = "text") -> str:
    text = re.sub(r"[^\n\t]+", lambda part: printable(part[0]), "\n".join(lines))
    fence = _ticks_around(text, 3)
    return f"{fence}{language}\n{text}\n{fence}"


def comment(text: str) -> str:
    return f"# {printable(brief(text))}"


def in_bash(steps: Iterable[ReportStep], commands_max: int | None = None) -> list[str]:
    """The steps as commands with comments. Neighbours with the same text become one step, which lacks its
    middle if it has more than `commands_max` commands."""
    lines = []
    for text, alike in groupby(steps, key=lambda step: step.text):
        commands = [command for step in alike for command in step.commands]
        if text and commands_max is not None and len(commands) > commands_max + 1:
            half = commands_max // 2
            commands[half:-half] = [f"# ... and {len(commands) - 2 * half:,} more ..."]
        lines += [*map(comment, wrap(text, COMMENT_COLUMNS, break_on_hyphens=False)), *commands]
    return lines


def _ticks_around(text: str, least: int) -> str:
    return "`" * max([least, *[len(run) + 1 for run in re.findall("`+", text)]])
