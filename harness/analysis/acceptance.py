"""Known violations that a test accepts, so that they do not hide the others."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Checker, Status, Verdict

ACCEPTED: Final = "accepted by "
"""The beginning of the remark on an accepted violation. The accepting text follows in quotes."""


@dataclass
class _Accepting:
    name: str
    checker: Checker
    texts: Sequence[str]

    def check(self, history: list[Op]) -> Verdict:
        found = self.checker.check(history)
        if not isinstance(found, Verdict) or found.status is not Status.INVALID:
            return found
        for text in self.texts:
            if text in found.summary or text == str(found.cause):
                remark = f"{ACCEPTED}{text!r}: {found.summary}"
                return Verdict(found.checker, Status.VALID, remark, {"remarks": [remark]})
        return found


def accepting(texts: Sequence[str], checkers: list[Checker]) -> list[Checker]:
    """Makes the checkers accept each violation whose reason contains one of the texts."""
    return [_Accepting(checker.name, checker, texts) for checker in checkers] if texts else checkers


def accepted_in(verdict: Verdict) -> list[str]:
    return [part.summary for part in verdict.parts if part.summary.startswith(ACCEPTED)]


def accepting_text(remark: str, texts: Sequence[str]) -> str | None:
    """The text that has accepted a violation, if the remark is about that."""
    return next((text for text in texts if remark.startswith(f"{ACCEPTED}{text!r}")), None)


def needless(texts: Sequence[str], remarks: Iterable[str]) -> list[str]:
    """The notes for the texts that have accepted nothing in a whole search."""
    said = "\n".join(remarks)
    return [
        f"no failure needed accept={text!r}, so you can remove it if the bug is fixed"
        for text in texts
        if f"{ACCEPTED}{text!r}" not in said
    ]
