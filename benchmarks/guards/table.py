"""The results of several projects as one table in Markdown, with a column for each version."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from benchmarks.guards.results import Results, Version, outcome_of

FOUND: Final = ("found", "probably found")
COUNTED: Final = (*FOUND, "missed")


def lines(projects: Sequence[Results], harmless: Mapping[str, str]) -> Iterator[str]:
    """`harmless` has a reason for each removal that causes no bug, by `PROJECT/GUARD`."""
    labels = list(dict.fromkeys(label for results in projects for label in results.versions))
    yield _row("guard", "kind", "runs in", *labels)
    yield "|---" * (3 + len(labels)) + "|"
    counts = {label: Counter[str]() for label in labels}
    for results in projects:
        for case in results.cases:
            name = results.name_of(case)
            cells = []
            for label in labels:
                outcome = outcome_of(case, results.versions.get(label, Version()))
                cells.append(": ".join(filter(None, outcome)))
                if name not in harmless:
                    counts[label][outcome.verdict] += 1
                elif outcome.verdict in FOUND:
                    counts[label]["found although harmless"] += 1
            place = "a request" if case.selection.runs_in_request else "a direct call"
            kind = f"{case.guard.kind} (harmless)" if name in harmless else case.guard.kind
            yield _row(name, kind, place if case.selection.tests else "", *cells)
    drawn, listed = (
        sum(len(results.cases) for results in projects),
        sum(results.listed for results in projects),
    )
    yield ""
    yield f"The sample has {drawn} of {listed} guards, with {len(harmless)} labelled as harmless to remove."
    for label in labels:
        yield f"{label}: {_summary(counts[label])}"


def _summary(counts: Counter[str]) -> str:
    found = counts["found"] + counts["probably found"]
    text = f"found {found} of {found + counts['missed']}"
    if counts["probably found"]:
        text += f" ({counts['probably found']} of them only probably)"
    others = [f"{verdict}: {count}" for verdict, count in counts.items() if verdict not in COUNTED]
    return f"{text}; not counted: {', '.join(others)}" if others else text


def _row(*cells: str) -> str:
    return "| " + " | ".join(cell.replace("|", r"\|") for cell in cells) + " |"
