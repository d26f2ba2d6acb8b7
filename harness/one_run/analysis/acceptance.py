"""Known violations that a test accepts, so that they do not hide the others."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol, runtime_checkable

from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.kinds import BY_KIND, StopsEarly, Unfinished, each_kind, listing, own_cause
from stormcellar.checkers.notes import Accepted, Note, OutdatedName, first_of
from stormcellar.checkers.operations import some
from stormcellar.checkers.transactions.models import ANOMALIES
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.one_run.analysis.notes import in_words
from stormcellar.passwords import masked_message

BESIDE_ACCEPTED: Final = "beside_accepted"
"""In the details of a violation: the texts that have accepted other violations of its checker."""
ABSORBED: Final = "absorbed"
"""In the details of a verdict: the names of the violations that each text has accepted."""
FORMERLY: Final = "formerly"
"""In the details of a violation: its `kind` in release 0.5.0, and what that release `said` about it."""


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


class Signatures(Protocol):
    """What a run of real servers knows about its violations, beyond what their checkers say."""

    def text_for(self, violation: Verdict) -> str:
        """The text that accepts a violation of one kind, or else an empty one."""

    def name_of(self, violation: Verdict) -> str:
        """Its name with its trigger and its place."""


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


class Listed(Itemized):
    """Each of its violations is a cause of its own."""

    def check(self, history: list[Op]) -> Verdict:
        return _with_listing(self.verdict, self.items)

    def had_name(self, text: str, violation: Verdict) -> bool:
        """A cause may list several kinds."""
        former = violation.details.get(FORMERLY, {})
        checker, _, listed = text.casefold().partition(": ")
        kinds = [*violation.kinds, former.get("kind", "")]
        if checker == self.name and any(
            f", {kind.casefold()}, " in f", {listed}, " for kind in kinds if kind
        ):
            return True
        return masked_message(text) in former.get("said", "")


def _with_listing(verdict: Verdict, violations: Sequence[Verdict]) -> Verdict:
    if len(violations) < 2:
        return verdict
    return replace(verdict, details=verdict.details | listing(violations))


@dataclass
class _Accepting:
    name: str
    checker: Checker
    texts: Sequence[str]
    signatures: Signatures | None = None
    _absorbed: dict[str, list[str]] = field(default_factory=dict)

    def check(self, history: list[Op]) -> Verdict:
        found = self.checker.check(history)
        if not isinstance(found, Verdict) or found.cause is None:
            return found
        self._absorbed = {}
        verdict = self._judge(found, history)
        if not self._absorbed:
            return verdict
        return replace(verdict, details=verdict.details | {ABSORBED: self._absorbed})

    def _judge(self, found: Verdict, history: list[Op]) -> Verdict:
        if isinstance(self.checker, Listed):
            return self._judge_listed(self.checker.items, found, history)
        if isinstance(self.checker, Itemizing):
            return self._judge_items(self.checker, found, history)
        return self._judge_kinds(found, history)

    def _judge_kinds(self, found: Verdict, history: list[Op]) -> Verdict:
        """The verdict on the kinds of anomaly that are not accepted."""
        kinds = each_kind(found)
        texts = [self._text_for_kind(kind, found, is_first=not number) for number, kind in enumerate(kinds)]
        if not any(texts):
            return found
        undecided, unfinished = None, []
        if all(texts) and isinstance(self.checker, StopsEarly):
            for further in self.checker.further_kinds(history):
                if isinstance(further, Unfinished):
                    unfinished.append(further.part)
                    continue
                if further.status is Status.UNKNOWN:
                    undecided = further
                for kind in each_kind(further):
                    if all(kind.kinds != known.kinds for known in kinds):
                        kinds.append(kind)
                        texts.append(self._text_for_kind(kind, found, is_first=False))
        if others := [kind for kind, text in zip(kinds, texts, strict=True) if not text]:
            beside = {BESIDE_ACCEPTED: list(filter(None, texts))}
            return replace(others[0], details=others[0].details | listing(others) | beside)
        if undecided is not None:
            return undecided
        accepted = [Accepted(text, kind.summary) for kind, text in zip(kinds, texts, strict=True)]
        summary = "; ".join(map(in_words, accepted))
        if unfinished:
            summary += f"; accepted anomalies may hide others in {some(unfinished, str)}, because the check "
            summary += "could not get past them"
        return Verdict(found.checker, Status.VALID, summary, notes=(*accepted, *found.notes))

    def _text_for_kind(self, kind: Verdict, found: Verdict, is_first: bool) -> str:
        """The text that accepts one kind of the violations that were `found`, or an empty one."""
        text = self._by_signature(kind) or self._by_symptom(kind, found, is_first)
        self._note(text, kind)
        return text

    def _by_signature(self, violation: Verdict) -> str:
        return self.signatures.text_for(violation) if self.signatures else ""

    def _note(self, text: str, violation: Verdict) -> None:
        if text and self.signatures and (name := self.signatures.name_of(violation)):
            self._absorbed.setdefault(text, []).append(name)

    def _by_symptom(self, kind: Verdict, found: Verdict, is_first: bool) -> str:
        """What only fits the whole verdict accepts the kind that it explains."""
        if text := next((text for text in self.texts if _names(text, kind)), ""):
            return text
        for text in self.texts if is_first else ():
            if text.casefold() in (str(found.cause).casefold(), str(own_cause(found)).casefold()):
                return text
            if text in found.summary and not any(text in other.summary for other in each_kind(found)):
                return text
        return ""

    def _judge_listed(self, items: Sequence[Verdict], found: Verdict, history: list[Op]) -> Verdict:
        accepted: dict[str, Accepted] = {}
        others = []
        for item in items:
            if texts := self._texts_for(item, history):
                accepted.setdefault(texts[0], Accepted(texts[0], item.summary))
                self._note(texts[0], item)
            else:
                others.append(item)
        if not accepted:
            return found
        if others:
            shared = {name: value for name, value in found.details.items() if name != BY_KIND}
            shared[BESIDE_ACCEPTED] = list(accepted)
            return _with_listing(replace(others[0], details=shared | others[0].details), others)
        summary = "; ".join(map(in_words, accepted.values()))
        return Verdict(found.checker, Status.VALID, summary, notes=(*accepted.values(), *found.notes))

    def _judge_items(self, checker: Itemizing, found: Verdict, history: list[Op]) -> Verdict:
        assert found.cause is not None
        if not (texts := self._texts_for(found, history)):
            return found
        accepted = {text: Accepted(text, found.summary) for text in texts}
        for item in checker.violations(history):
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
        if text := self._by_signature(found):
            return [text]
        if isinstance(self.checker, Naming) and (
            named := self.checker.accepted_by(self.texts, found, history)
        ):
            return named
        return [text for text in self.texts if _matches(text, found)][:1]


def _matches(text: str, found: Verdict) -> bool:
    """A reason is masked, which the text of an earlier release may not be."""
    is_in_reason = text in found.summary or masked_message(text) in found.summary
    return is_in_reason or text.casefold() == str(found.cause).casefold()


def _names(text: str, violation: Verdict) -> bool:
    """Whether the text accepts a violation of one kind. It may be that kind, a cause that lists it, or a part
    of its sentence. But `G-single` is an anomaly of its own, and not a part of `G-single-realtime`."""
    checker, _, listed = text.casefold().partition(": ")
    for kind in violation.kinds:
        is_listed = checker == violation.checker.casefold() and kind.casefold() in listed.split(", ")
        if is_listed or text == kind:
            return True
        if text in ANOMALIES and kind.removesuffix("-process").removesuffix("-realtime") in ANOMALIES:
            return False
    return _matches(text, replace(violation, parts=()))


def accepting(
    texts: Sequence[str], checkers: list[Checker], signatures: Signatures | None = None
) -> list[Checker]:
    """Makes the checkers accept each violation whose reason contains one of the texts, or whose signature has
    one of them as its name."""
    return (
        [_Accepting(checker.name, checker, texts, signatures) for checker in checkers] if texts else checkers
    )


def absorbed_names(verdicts: Iterable[Verdict]) -> set[tuple[str, str]]:
    """Each text with the name of each violation of real servers that it has accepted."""
    pairs = set[tuple[str, str]]()
    for verdict in verdicts:
        for text, names in verdict.details.get(ABSORBED, {}).items():
            pairs.update((text, name) for name in names)
    return pairs


def accepted_texts(verdicts: Iterable[Verdict]) -> list[str]:
    """The texts that have accepted a violation of any of these checkers, each once."""
    texts = []
    for verdict in verdicts:
        texts += [note.text for note in verdict.notes if isinstance(note, Accepted)]
        texts += verdict.details.get(BESIDE_ACCEPTED, ())
    return list(dict.fromkeys(texts))


def text_that_accepts(texts: Sequence[str], violation: Verdict) -> str:
    """The first text that accepts a violation of one kind, or else an empty one. Runs accept the kinds of a
    workload's checker in one way, and crashes in another."""
    listed = Listed(violation, [violation])
    for text in texts:
        if _names(text, violation) or _matches(text, violation) or listed.had_name(text, violation):
            return text
    return ""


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
