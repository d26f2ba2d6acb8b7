"""The pieces of a bug report. Whatever a server or a user has written goes into them as code."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from textwrap import indent
from typing import NamedTuple

from stormcellar.escape import brief, printable


class ReportStep(NamedTuple):
    """One numbered step of a bug report. `text` is Markdown, and the `commands` are for bash."""

    text: str
    commands: Sequence[str] = ()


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


def numbered(steps: Iterable[ReportStep]) -> str:
    """Neighbours with the same text become one step."""
    joined: list[ReportStep] = []
    for step in steps:
        if joined and joined[-1].text == step.text:
            joined[-1] = ReportStep(step.text, [*joined[-1].commands, *step.commands])
        else:
            joined.append(step)
    lines = []
    for number, step in enumerate(joined, 1):
        lines.append(f"{number}. {step.text}")
        if step.commands:
            lines.append(indent(block(step.commands, "bash"), " " * len(f"{number}. ")))
    return "\n".join(lines)


def _ticks_around(text: str, least: int) -> str:
    return "`" * max([least, *[len(run) + 1 for run in re.findall("`+", text)]])
