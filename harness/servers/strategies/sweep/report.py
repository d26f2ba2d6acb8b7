"""The strikes and the coverage of a sweep in words."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from stormcellar.checkers.operations import counted
from stormcellar.harness.core.interfaces.step_failures import ERRORS, STOP, Failpoint
from stormcellar.harness.servers.model.crash_points import (
    Checked,
    CrashPointQueue,
    Failpoints,
    SweepRecord,
    kind_of,
)

DATA: Final = "home"
"""The folder of a finding that has the node's files."""
SIDES_FILE: Final = "sides.json"
"""The file of a finding that has its differing dumps."""
HEADS: Final = ("sweep", "kinds of state seen", "checked", "invalid")


def in_words(strikes: Failpoints) -> str:
    return f"after {', and then '.join(map(_strike, strikes))}"


def _strike(strike: Failpoint) -> str:
    if not strike.step:
        return (
            "a graceful stop"
            if strike.phase == "shutdown"
            else f"a crash at the end of the node's {strike.phase}"
        )
    if strike.failure in ERRORS:
        event = f"{ERRORS[strike.failure].result} at {strike.step}"
    elif strike.failure == STOP:
        event = f"SIGTERM at {strike.step}"
    elif strike.after:
        event = f"a crash between {strike.after} and {strike.step}"
    else:
        event = f"a crash before {strike.step}"
    return f"{event} in the node's {strike.phase}"


def checks_of(records: Sequence[SweepRecord], *outcomes: str) -> list[Checked]:
    return [each for record in records for each in record.checked if each.outcome in outcomes]


def coverage(records: Sequence[SweepRecord], agenda: CrashPointQueue) -> list[str]:
    lines = []
    if agenda.tries:
        checks, checked = sum(agenda.tries.values()), sum(map(bool, agenda.tries.values()))
        line = (
            f"the sweep of one node has seen {counted(len(agenda.tries), 'kind')} of state, "
            f"and covered {checked:,} in {counted(checks, 'check')}"
        )
        missed = {kind_of(each.strikes) for each in checks_of(records, "missed")}
        if never := sum(not agenda.tries.get(kind) for kind in missed):
            line += f"; {never:,} did not come again"
        lines.append(line)
    if ways := sorted({way for record in records for way in record.unseen_writes}):
        lines.append(f"the node uses {' and '.join(ways)}, whose writes the sweep can neither see nor strike")
    if excused := checks_of(records, "excused"):
        lines.append(
            f"in {counted(len(excused), 'check')}, the node did not recover, but had not promised to, "
            f"as {in_words(excused[0].strikes)}: {excused[0].reason}"
        )
    if undecided := checks_of(records, "undecided"):
        lines.append(
            f"the sweep could not decide {counted(len(undecided), 'check')}, "
            f"as {in_words(undecided[0].strikes)}: {undecided[0].reason}"
        )
    lines += [f"the sweep has stopped, because {record.obstacle}" for record in records if record.obstacle][
        -1:
    ]
    return [*lines, *dict.fromkeys(note for record in records for note in record.notes)]


def table(records: Sequence[SweepRecord], agenda: CrashPointQueue) -> list[tuple[str, int, int, int]]:
    """The rows below `HEADS`."""
    seen = Counter(map(_row_of, agenda.tries))
    checked = Counter(_row_of(kind) for kind, tries in agenda.tries.items() if tries)
    failed = Counter(map(_row_of, {kind_of(each.strikes) for each in checks_of(records, "failed")}))
    return [(name, seen[name], checked[name], failed[name]) for name in sorted(seen)]


def _row_of(kind: Failpoints) -> str:
    return f"{'recovery from a strike' if kind[1:] else kind[0].phase}: {kind[-1].failure}"
