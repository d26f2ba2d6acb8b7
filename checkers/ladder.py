"""Finds the strongest consistency level that a history satisfies, and the violation of the next one, in the
hierarchy linearizable > sequential > causal > session guarantees > eventual.

Each level has its own checker. They run from the top, and the first level that holds implies those below it,
except for the last: equal copies at the end are not visible to clients, and are judged separately, from
`copies`. An undecided level does not count as satisfied. Causal means causal convergence (CCv). Among the
variants of causal consistency only CCv implies the session guarantees, which concern one order of writes for
all clients.

A level other than the last, once broken, stays broken in every longer history. So bisection over prefixes of
the history finds the first operation that breaks it; short prefixes come first.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, cached_property
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.causal import Causal
from stormcellar.checkers.causal.order import OrderOf, causal_order
from stormcellar.checkers.convergence import COPIES, Convergence
from stormcellar.checkers.history import NEMESIS, Op, pair
from stormcellar.checkers.kinds import Unfinished, listing
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import Value
from stormcellar.checkers.operations import CAS, READS, describe, operation_details
from stormcellar.checkers.reads_from import SCOPE, PossibleReadsFrom
from stormcellar.checkers.registers import as_register, without_versions
from stormcellar.checkers.sequential import Sequential
from stormcellar.checkers.sessions import Sessions
from stormcellar.checkers.verdict import Status, Verdict

FIRST_PREFIX: Final = 1_000
"""The maximal number of events in the first prefix."""
LINEARIZABLE: Final = "linearizable"
EVENTUAL: Final = "eventual"
LEVELS: Final = (LINEARIZABLE, "sequential", "causal", "sessions", EVENTUAL)


@dataclass
class SharedWork:
    """A history, and intermediate results that several levels need."""

    history: list[Op]
    initial: Value
    refuted: bool = False
    """The history is known not to be linearizable, even without its failed cas."""

    @cached_property
    def has_failed_cas(self) -> bool:
        return any(op.type == "fail" and op.f == CAS for op in self.history)

    @cached_property
    def reads_from(self) -> PossibleReadsFrom:
        return PossibleReadsFrom(self.history, self.initial, refuted=self.refuted)

    @cached_property
    def order_of(self) -> OrderOf:
        """Computes the causal order of each relation once. It takes most of the time of two levels."""
        return cache(causal_order)


@dataclass
class Ladder:
    """A `Checker`; its parts are the levels. `at_least`: the level whose verdict counts. Without it the
    checker measures. Valid: the strongest level that holds is known, even if it is the lowest. Invalid: none
    holds. Unknown: a stronger level is undecided. Vacuous: there are no reads, failed cas or `copies`.

    `seconds` limits the search for a linearization, `steps` that for a sequential order. `ordered`: see
    `Sequential`. `shows_clearest` is as in `Linearizable`.

    `details`: `strongest` (None: no level is known to hold), `levels` {level: status}, `broken` {level:
    {anomaly, key, explanation, operations}}, `next_up`, the lowest broken level above the strongest, and
    `first`, the operation whose completion first broke it, with `event`, the position of that completion, and
    `exact` (False: an earlier one may have, since the budget was used up).
    """

    name = "ladder"
    scope = Scope((*SCOPE.judged, COPIES))

    at_least: str | None = None
    initial: Value = None
    seconds: float | None = 60.0
    steps: int = 300_000
    ordered: bool = False
    shows_clearest: bool = False

    def __post_init__(self) -> None:
        if self.at_least is not None and self.at_least not in LEVELS:
            raise ValueError(f"at_least is one of {', '.join(LEVELS)}, not {self.at_least!r}")

    def check(self, history: list[Op]) -> Verdict:
        parts = self._levels(history)
        strongest = next((level for level in LEVELS if parts[level].status is Status.VALID), None)
        above = LEVELS[: LEVELS.index(strongest)] if strongest else LEVELS
        broken = {level: _broken(parts[level]) for level in LEVELS if parts[level].status is Status.INVALID}
        next_up = next((level for level in reversed(above) if level in broken), None)
        undecided = [level for level in above if parts[level].status is Status.UNKNOWN]
        first = None if next_up in (None, EVENTUAL) else self._first(next_up, parts[next_up], history)
        levels = {level: parts[level].status.value for level in LEVELS}
        details = {
            "strongest": strongest,
            "levels": levels,
            "rungs": levels,  # the older name
            "broken": broken,
            "next_up": next_up,
            "first": first,
        }
        status = self._status(parts, strongest, undecided)
        text = _summary(details, parts, undecided)
        if status is Status.UNKNOWN:
            open_level = self.at_least or undecided[0]
            text += f"; {open_level}: {parts[open_level].summary}"
        if status is Status.INVALID:  # the levels above the one that counts may be broken
            details |= listing([replace(parts[self.at_least or EVENTUAL], summary=text)])
        return Verdict(self.name, status, text, details, tuple(parts.values()))

    def _status(self, parts: dict[str, Verdict], strongest: str | None, undecided: list[str]) -> Status:
        if self.at_least is not None:
            return parts[self.at_least].status
        if undecided:
            return Status.UNKNOWN
        if strongest is not None:
            return Status.VALID
        vacuous = all(part.status is Status.VACUOUS for part in parts.values())
        return Status.VACUOUS if vacuous else Status.INVALID

    def _levels(self, history: list[Op]) -> dict[str, Verdict]:
        found, _ = self.descend(history)
        lowest = list(found.values())[-1]
        text = f"because it is {lowest.checker}" if lowest.status is Status.VALID else lowest.summary
        implied = {level: Verdict(level, lowest.status, text) for level in LEVELS[len(found) : -1]}
        return found | implied | {EVENTUAL: _eventual(history)}

    def descend(
        self, history: list[Op], sessions: list[Op] | None = None
    ) -> tuple[dict[str, Verdict], SharedWork]:
        """The verdicts from linearizability down to the first level that holds, or to the last but one.
        `sessions`: the history as the levels below linearizability judge it."""
        found: dict[str, Verdict] = {}
        work = SharedWork(history, self.initial)
        for level in LEVELS[:-1]:
            verdict = found[level] = self.judge(level, work)
            if verdict.status in (Status.VALID, Status.VACUOUS):
                break
            refuted = work.refuted or (verdict.status is Status.INVALID and not work.has_failed_cas)
            if level == LINEARIZABLE and sessions is not None:
                work = SharedWork(sessions, self.initial)
            work.refuted = refuted
        return found, work

    def judge(self, level: str, work: SharedWork) -> Verdict:
        """The verdict of one level, other than the last."""
        match level:
            case "linearizable":
                return self._linearizable(work.history)
            case "sequential":
                checker = Sequential(
                    self.initial, self.steps, try_linearizable=work.has_failed_cas, ordered=self.ordered
                )
                if self.ordered:
                    return checker.check(work.history)
                return checker.judge(work.reads_from, work.order_of)
            case "causal":
                return Causal("ccv", self.initial).judge(work.reads_from, work.order_of)
            case _:
                return Sessions(self.initial).judge(work.reads_from)

    def further_nonlinearizable(self, history: list[Op]) -> Iterator[Verdict | Unfinished]:
        """As `Linearizable.further_kinds`."""
        events, model = as_register(history, self.initial)
        return Linearizable(model, failed_cas="mismatch", seconds=self.seconds).further_kinds(events)

    def _linearizable(self, history: list[Op]) -> Verdict:
        events, model = as_register(history, self.initial)
        if not any(op.process != NEMESIS and _shows_value(op) for op in events):
            return Verdict(LINEARIZABLE, Status.VACUOUS, "there are no reads")
        checker = Linearizable(model, failed_cas="mismatch", seconds=self.seconds)
        checker.shows_clearest = self.shows_clearest
        return checker.check(events)

    def _first(self, level: str, verdict: Verdict, history: list[Op]) -> dict[str, Any] | None:
        end, exact = self._shortest(level, verdict, history)
        operation = next(
            (operation for operation in pair(history) if end - 1 in (operation.start, operation.end)), None
        )
        if operation is None:
            return None
        text = describe(operation)
        details = {"event": end - 1, "exact": exact, "description": text, "told": text}
        return operation_details(operation) | details

    def _shortest(self, level: str, verdict: Verdict, history: list[Op]) -> tuple[int, bool]:
        """The length of the shortest prefix that breaks `level`, and whether it is certain. No prefix is
        tried that is much longer than one that holds, so an early violation takes only short ones."""
        low, high, exact = 0, len(history), True
        guess = _prefix_with(verdict, high)
        while high - low > 1:
            middle = guess if low < guess < high else (low + high) // 2
            middle = min(middle, max(FIRST_PREFIX, 4 * low))
            found = self.judge(level, SharedWork(history[:middle], self.initial))
            if found.status is Status.INVALID:
                guess = _prefix_with(found, middle) if middle < high - 1 else -1  # not event by event
                high = middle
            else:
                exact &= found.status is not Status.UNKNOWN
                low = middle
        return high, exact


def _shows_value(op: Op) -> bool:
    """Whether `op` shows the present value or, for a cas that found another one, excludes a value."""
    mismatch = op.type == "fail" and op.error == "mismatch"
    return (op.type == "ok" and op.f in (*READS, CAS)) or (mismatch and op.f == CAS)


def _summary(details: dict[str, Any], parts: dict[str, Verdict], undecided: list[str]) -> str:
    strongest, next_up, first = details["strongest"], details["next_up"], details["first"]
    text = f"the strongest level that holds is {strongest}" if strongest else "no level is known to hold"
    if undecided:
        text += f" (not decided: {', '.join(undecided)})"
    if parts[LINEARIZABLE].status is Status.VACUOUS:
        text += "; the levels above eventual concern reads, and there are none"
    if first is not None:
        text += f"; {next_up} is first broken when {first['description']}"
    if next_up is not None:
        anomaly, summary = details["broken"][next_up]["anomaly"], parts[next_up].summary
        text += f"; the violation of {next_up}: {'' if anomaly in summary else f'{anomaly}: '}{summary}"
    return text


def _eventual(history: list[Op]) -> Verdict:
    verdict = Convergence(keeps_acknowledged=False).check([without_versions(op) for op in history])
    if verdict.status is Status.VACUOUS:
        return Verdict(EVENTUAL, Status.VACUOUS, f"not judged: {verdict.summary}")
    return Verdict(EVENTUAL, verdict.status, verdict.summary, verdict.details)


def _broken(verdict: Verdict) -> dict[str, Any]:
    """The evidence of a broken level, from the verdict or its parts."""
    details = with_operations(verdict).details
    return {
        "anomaly": details.get("anomaly", f"not {verdict.checker}"),
        "key": details.get("key"),
        "explanation": details.get("explanation", [verdict.summary]),
        "operations": details.get("operations", []),
    }


def with_operations(verdict: Verdict) -> Verdict:
    """The verdict or the first of its parts that has a counterexample; without any, the verdict."""
    return next((part for part in (verdict, *verdict.parts) if part.details.get("operations")), verdict)


def _prefix_with(verdict: Verdict, events: int) -> int:
    """The length of the prefix with the whole counterexample; at most `events` - 1."""
    operations = with_operations(verdict).details.get("operations", [])
    ends = [
        operation["end"] if operation["outcome"] == "ok" else operation["start"] for operation in operations
    ]
    return min(1 + max(ends, default=events), events - 1)
