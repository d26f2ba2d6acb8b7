"""The coverage of a sweep in words."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from stormcellar.checkers.operations import counted
from stormcellar.harness.servers.model.crash_points import (
    Checked,
    CrashPointQueue,
    Failpoints,
    SessionRecord,
    in_words,
    kind_of,
)
from stormcellar.harness.servers.strategies.strategy import MORE_TIME
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

HEADS: Final = ("sweep", "kinds of state seen", "checked", "invalid")


def checks_of(records: Sequence[SessionRecord], *outcomes: str) -> list[Checked]:
    return [each for record in records for each in record.checked if each.outcome in outcomes]


def figures(records: Sequence[SessionRecord], queue: CrashPointQueue) -> list[tuple[str, str]]:
    if not queue.tries:
        return []
    unchecked = [kind for kind, tries in queue.tries.items() if not tries]
    text = f"{len(queue.tries) - len(unchecked):,} of {len(queue.tries):,}"
    missed = {kind_of(each.failpoints) for each in checks_of(records, "missed")}
    if never := len(missed.intersection(unchecked)):
        text += f"; {never:,} did not come again"
    if any(not queue.misses[kind] for kind in unchecked) and not any(each.obstacle for each in records):
        text += f"; {MORE_TIME}"
    return [("crash points", text)]


def details(records: Sequence[SessionRecord], queue: CrashPointQueue) -> list[str]:
    checks = counted(sum(queue.tries.values()), "check")
    return [f"the sweep has made {checks}; {label}: {text}" for label, text in figures(records, queue)]


def coverage(records: Sequence[SessionRecord]) -> list[str]:
    """What the sweep could not see, decide or finish."""
    lines = []
    if ways := sorted({way for record in records for way in record.unseen_writes}):
        lines.append(f"the node uses {' and '.join(ways)}, whose writes the sweep can neither see nor fail")
    if excused := checks_of(records, "excused"):
        lines.append(
            f"in {counted(len(excused), 'check')}, the node did not recover, but had not promised to, "
            f"as {in_words(excused[0].failpoints)}: {excused[0].reason}"
        )
    if undecided := checks_of(records, "undecided"):
        lines.append(
            f"the sweep could not decide {counted(len(undecided), 'check')}, "
            f"as {in_words(undecided[0].failpoints)}: {undecided[0].reason}"
        )
    lines += [f"the sweep has stopped, because {record.obstacle}" for record in records if record.obstacle][
        -1:
    ]
    return [*lines, *dict.fromkeys(note for record in records for note in record.notes)]


def table(records: Sequence[SessionRecord], queue: CrashPointQueue) -> list[tuple[str, int, int, int]]:
    """The rows below `HEADS`."""
    seen = Counter(map(_row_of, queue.tries))
    checked = Counter(_row_of(kind) for kind, tries in queue.tries.items() if tries)
    failed = Counter(map(_row_of, {kind_of(each.failpoints) for each in checks_of(records, "failed")}))
    return [(name, seen[name], checked[name], failed[name]) for name in sorted(seen)]


def _row_of(kind: Failpoints) -> str:
    return f"{'recovery from a failpoint' if kind[1:] else kind[0].phase}: {kind[-1].failure}"
