"""Known violations that a test accepts, so that they do not hide the others."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol, runtime_checkable

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Checker, Status, Verdict

ACCEPTED: Final = "accepted by "
"""The beginning of the remark on an accepted violation. The accepting text follows in quotes."""


@runtime_checkable
class Itemizing(Protocol):
    """A checker whose verdict names only the first of several violations, or sums them up."""

    def violations(self, history: list[Op]) -> Iterable[Verdict]:
        """One verdict for each violation, so that accepting one of them hides no other."""


@dataclass
class Itemized:
    """A `Checker` whose `verdict` is already known, as are the single violations behind it."""

    verdict: Verdict
    items: Sequence[Verdict] = ()

    def __post_init__(self) -> None:
        self.name = self.verdict.checker

    def check(self, history: list[Op]) -> Verdict:
        return self.verdict

    def violations(self, history: list[Op]) -> Iterable[Verdict]:
        return self.items


@dataclass
class _Accepting:
    name: str
    checker: Checker
    texts: Sequence[str]

    def check(self, history: list[Op]) -> Verdict:
        found = self.checker.check(history)
        if not isinstance(found, Verdict) or found.cause is None or (text := self._text_for(found)) is None:
            return found
        remarks = {text: f"{ACCEPTED}{text!r}: {found.summary}"}
        for item in self.checker.violations(history) if isinstance(self.checker, Itemizing) else ():
            if (own := self._text_for(item)) is not None:
                remarks.setdefault(own, f"{ACCEPTED}{own!r}: {item.summary}")
            elif not (str(found.cause) in self.texts and found.cause.covers(item.cause)):
                return item
        return Verdict(found.checker, Status.VALID, remarks[text], {"remarks": list(remarks.values())})

    def _text_for(self, found: Verdict) -> str | None:
        return next((text for text in self.texts if text in found.summary or text == str(found.cause)), None)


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
