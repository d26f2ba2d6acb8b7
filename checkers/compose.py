"""Runs several checkers and merges their verdicts. A checker that crashes or violates the `Checker` protocol
has the verdict "unknown"."""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

from stormcellar.checkers.faults import FaultTimeline, with_faults
from stormcellar.checkers.history import Op, PairedHistory
from stormcellar.checkers.unknown_writes import with_unknown_write
from stormcellar.checkers.verdict import Checker, Status, Verdict, deciding, worst

FIELDS: Final[dict[str, tuple[type, ...]]] = {
    "status": (Status,),
    "checker": (str,),
    "summary": (str,),
    "details": (dict,),
    "parts": (tuple, list),
}
"""The types of the fields of a `Verdict`."""

_PROPERTIES: Final = {
    "linearizable": ("not linearizable", "linearizability"),
    "sequential": ("not sequentially consistent", "sequential consistency"),
    "causal": ("not causally consistent", "causal consistency"),
    "monotonic": ("not monotonic", "monotonicity"),
}
"""The checkers that are named by an adjective, with the titles of a violation and of an open question."""


class CheckerError(ValueError):
    """A violation of the `Checker` protocol."""


def check_all(checkers: Iterable[Checker], history: list[Op], name: str = "all") -> Verdict:
    """The worst status, with the verdict of each checker in `parts`. A checker that modifies the history is
    the last one to run, because the others would judge a different history."""
    mutable = [op.value for op in history if isinstance(op.value, (list, dict, set))]
    before = _fingerprint(mutable)
    history = PairedHistory(history)
    faults = FaultTimeline(history)
    parts: list[Verdict] = []
    for checker in checkers:
        verdict = _guarded(checker, PairedHistory(history))
        parts.append(with_faults(with_unknown_write(verdict, history), faults))
        if _fingerprint(mutable) != before:
            error = CheckerError("it changed values of the history, so no further checker was run")
            parts[-1] = _unknown(checker, error)
            break
    status = worst(part.status for part in parts)
    telling = [f"{title(part)}: {part.summary}" for part in deciding(status, parts)]
    return Verdict(name, status, "; ".join(telling) if telling else "nothing was checked", {}, tuple(parts))


def in_context(verdict: Verdict, history: list[Op]) -> Verdict:
    """The verdict of a single checker with what `check_all` adds to each: the faults of the nodes, and both
    explanations if a write has an unknown outcome."""
    return with_faults(with_unknown_write(verdict, history), FaultTimeline(history))


def title(verdict: Verdict) -> str:
    """The words before a verdict's summary: the name of its checker, unless that would claim the opposite, as
    `linearizable` does before a violation."""
    broken, open_ = _PROPERTIES.get(verdict.checker, (verdict.checker, verdict.checker))
    return {Status.VALID: verdict.checker, Status.INVALID: broken}.get(verdict.status, open_)


def check_checker(checker: object) -> None:
    """Raises `CheckerError` for violations that are visible before the checker runs."""
    if isinstance(checker, type):
        raise CheckerError(f"{checker.__name__} is a class; a checker is an instance: {checker.__name__}()")
    if not isinstance(getattr(checker, "name", None), str):
        raise CheckerError(f"{_name_of(checker)} is not a checker: it has no name")
    if not callable(getattr(checker, "check", None)):
        raise CheckerError(f"{_name_of(checker)} is not a checker: it has no check(history)")


def _guarded(checker: Checker, history: list[Op]) -> Verdict:
    try:
        check_checker(checker)
        verdict = checker.check(history)
        _check_verdict(verdict)
        return verdict
    except Exception as error:
        return _unknown(checker, error)


def _unknown(checker: Checker, error: Exception) -> Verdict:
    kind = type(error).__name__
    reason = str(error) if isinstance(error, CheckerError) else f"{kind}: {error}"
    summary = f"the checker failed: {reason}; correct that, and check the history again"
    return Verdict(_name_of(checker), Status.UNKNOWN, summary, {"exception": kind})


def _name_of(checker: object) -> str:
    """The checker's name, or that of its class."""
    name = getattr(checker, "name", None)
    return name if isinstance(name, str) else getattr(checker, "__name__", type(checker).__name__)


def _check_verdict(verdict: object) -> None:
    """Raises `CheckerError` unless it is a `Verdict` with fields and parts of the right types."""
    if inspect.iscoroutine(verdict):
        verdict.close()
        raise CheckerError("its check is async; it has to be a plain function")
    if not isinstance(verdict, Verdict):
        raise CheckerError(f"it returned {verdict!r:.80}, which is not a Verdict")
    for field, kinds in FIELDS.items():
        value: Any = getattr(verdict, field)
        if not isinstance(value, kinds):
            raise CheckerError(
                f"it returned a Verdict whose {field} is {value!r:.80}, not of type {kinds[0].__name__}"
            )
    for part in verdict.parts:
        _check_verdict(part)


def _fingerprint(values: Sequence[Any]) -> int:
    try:
        return hash(msgspec.json.encode(values, enc_hook=repr))
    except (TypeError, ValueError, RecursionError):  # not JSON, such as a lone surrogate
        return hash(repr(values))
