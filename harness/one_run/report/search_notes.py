"""The notes about a whole search, with their wording. They are not stored with any run."""

from __future__ import annotations

from typing import Literal

from stormcellar.checkers.notes import Note
from stormcellar.checkers.operations import counted
from stormcellar.harness.one_run.analysis.notes import in_words

Fate = Literal["fixed", "present", "accepted", "untried", "absent", "outdated"]


class EarlierFinding(Note, frozen=True):
    """What has become of a finding of an earlier command. It is only `fixed` if the same order of steps was
    valid, and merely `absent` if other tries did not find it. An old release has kept no `name`."""

    name: str
    fate: Fate
    why: str = ""


class Covered(Note, frozen=True):
    """This many `tries` have covered `what`, together with those of `earlier` commands."""

    tries: int
    what: str
    earlier: int


class Unfinished(Note, frozen=True):
    """The budget ended with this many tries `left`. Unless their list `is_known`, they will lead to more."""

    left: int
    seconds: float
    is_known: bool


class Uncovered(Note, frozen=True):
    """This many tries did not reach their step, or could not be judged."""

    tries: int


class Unrepeated(Note, frozen=True):
    failures: int


class Unshown(Note, frozen=True):
    failures: int


@in_words.register
def _earlier_finding(note: EarlierFinding) -> str:
    subject = f"the earlier finding {note.name!r}" if note.name else "the failure of an earlier search"
    fates: dict[Fate, str] = {
        "fixed": "is fixed: the same order of steps now passes",
        "present": "is still there",
        "accepted": "now only has a failure that you accept",
        "untried": f"could not be tried exactly ({note.why})",
        "absent": f"was not found again, and is forgotten ({note.why})",
        "outdated": f"no longer fits the test, and is forgotten ({note.why})",
    }
    return f"{subject} {fates[note.fate]}"


@in_words.register
def _covered(note: Covered) -> str:
    text = f"{note.tries:,} aimed {'try' if note.tries == 1 else 'tries'} covered {note.what}"
    return f"{text}, with {note.earlier:,} tries of earlier commands" if note.earlier else text


@in_words.register
def _unfinished(note: Unfinished) -> str:
    amount = f"{'about' if note.is_known else 'at least'} {max(1, note.seconds):.0f} s more"
    remedy = "let the search run to its end, without -x or a search_time that is too short"
    return f"the aimed tries were not finished, and need {amount}; {remedy}"


@in_words.register
def _uncovered(note: Uncovered) -> str:
    return (
        f"{note.tries:,} of the tries did not reach their step or could not be judged, "
        "and so do not count as covered"
    )


@in_words.register
def _unrepeated(note: Unrepeated) -> str:
    return (
        f"{counted(note.failures, 'failure')} after a restore of the databases did not repeat from a "
        "fresh start, and did not count; the application may keep state in its memory"
    )


@in_words.register
def _unshown(note: Unshown) -> str:
    return f"fix or accept these failures to see {note.failures:,} more"
