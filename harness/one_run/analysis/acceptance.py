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
class Naming(Protocol):
    """A checker whose violations have names of their own, by which a file accepts them."""

    def accepted_by(self, texts: Sequence[str], violation: Verdict, history: list[Op]) -> list[str]:
        """The texts that accept the violation together. There are none if any of its names is missing."""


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
        if not isinstance(found, Verdict) or found.cause is None:
            return found
        if not (texts := self._texts_for(found, history)):
            return found
        accepted = {text: Accepted(text, found.summary) for text in texts}
        for item in self.checker.violations(history) if isinstance(self.checker, Itemizing) else ():
            own = self._texts_for(item, history)
            if not (own or (str(found.cause) in self.texts and found.cause.covers(item.cause))):
                return item
            for text in own:
                accepted.setdefault(text, Accepted(text, item.summary))
        notes = (*accepted.values(), *found.notes)
        if not self._present_texts_for(found, history):
            notes += (OutdatedName(texts[0], found.kinds[0]),)
        return Verdict(found.checker, Status.VALID, in_words(accepted[texts[0]]), notes=notes)

    def _texts_for(self, found: Verdict, history: list[Op]) -> list[str]:
        texts = self._present_texts_for(found, history)
        if not texts and isinstance(self.checker, Renaming):
            return [text for text in self.texts if self.checker.had_name(text, found)][:1]
        return texts

    def _present_texts_for(self, found: Verdict, history: list[Op]) -> list[str]:
        if isinstance(self.checker, Naming) and (
            named := self.checker.accepted_by(self.texts, found, history)
        ):
            return named
        return [text for text in self.texts if _matches(text, found)][:1]


def _matches(text: str, found: Verdict) -> bool:
    return text in found.summary or text.casefold() == str(found.cause).casefold()


def accepting(texts: Sequence[str], checkers: list[Checker]) -> list[Checker]:
    """Makes the checkers accept each violation whose reason contains one of the texts."""
    return [_Accepting(checker.name, checker, texts) for checker in checkers] if texts else checkers


def accepted_in(verdict: Verdict) -> list[str]:
    return [part.summary for part in verdict.parts if first_of(Accepted, part.notes)]


def needless(texts: Sequence[str], notes: Iterable[Note], is_whole: bool = True) -> list[str]:
    """The notes for the texts that have accepted nothing in a search. Unless that `is_whole`, a later try may
    still need them."""
    needed = {note.text for note in notes if isinstance(note, Accepted)}
    unused = [text for text in texts if text not in needed]
    if not is_whole:
        return [f"accept={text!r} has matched nothing so far, but some tries are left" for text in unused]
    return [f"no failure needed accept={text!r}, so you can remove it if the bug is fixed" for text in unused]
