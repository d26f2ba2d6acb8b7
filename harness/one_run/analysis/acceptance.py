"""Known violations that a test accepts, so that they do not hide the others."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

from stormcellar.checkers.history import Op
from stormcellar.checkers.notes import Accepted, Note, OutdatedName, first_of
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.one_run.analysis.notes import in_words


@runtime_checkable
class Itemizing(Protocol):
    """A checker whose verdict names only the first of several violations, or sums them up."""

    def violations(self, history: list[Op]) -> Iterable[Verdict]:
        """One verdict for each violation, so that accepting one of them hides no other."""


@runtime_checkable
class Renaming(Protocol):
    """A checker whose violations had other names in an earlier release."""

    def had_name(self, text: str, violation: Verdict) -> bool: ...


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
        accepted = {text: Accepted(text, found.summary)}
        for item in self.checker.violations(history) if isinstance(self.checker, Itemizing) else ():
            if (own := self._text_for(item)) is not None:
                accepted.setdefault(own, Accepted(own, item.summary))
            elif not (str(found.cause) in self.texts and found.cause.covers(item.cause)):
                return item
        notes = (*accepted.values(), *found.notes)
        if not _matches(text, found):
            notes += (OutdatedName(text, found.kinds[0]),)
        return Verdict(found.checker, Status.VALID, in_words(accepted[text]), notes=notes)

    def _text_for(self, found: Verdict) -> str | None:
        texts = [text for text in self.texts if _matches(text, found)]
        if isinstance(self.checker, Renaming):
            texts += [text for text in self.texts if self.checker.had_name(text, found)]
        return next(iter(texts), None)


def _matches(text: str, found: Verdict) -> bool:
    return text in found.summary or text.casefold() == str(found.cause).casefold()


def accepting(texts: Sequence[str], checkers: list[Checker]) -> list[Checker]:
    """Makes the checkers accept each violation whose reason contains one of the texts."""
    return [_Accepting(checker.name, checker, texts) for checker in checkers] if texts else checkers


def accepted_in(verdict: Verdict) -> list[str]:
    return [part.summary for part in verdict.parts if first_of(Accepted, part.notes)]


def needless(texts: Sequence[str], notes: Iterable[Note]) -> list[str]:
    """The notes for the texts that have accepted nothing in a whole search."""
    needed = {note.text for note in notes if isinstance(note, Accepted)}
    return [
        f"no failure needed accept={text!r}, so you can remove it if the bug is fixed"
        for text in texts
        if text not in needed
    ]
