"""The fault ledger: every injected fault of a run, and whether it took effect.

The ledger is a view of the history's nemesis operations and nothing else, so a recorded history gives the
same ledger again. Each injection is intended (its invocation), applied (its completion), observed (a probe or
a counter showed its effect) and healed. A run is vacuous if a requested fault never took effect, as it shows
nothing about that fault.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec import Struct, convert
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.verdict import Status, Verdict, worst
from stormcellar.harness.core.interfaces.cluster import AROUND_RELAY, StepStrike, chosen
from stormcellar.harness.core.interfaces.fault import Effect, RequestedFault, asked_by

OF_STEPS: Final = ("step", "power-step", "power-stall")
LASTING: Final = (Effect.PARTITIONED, Effect.CLIENTS_CUT, Effect.PAUSED, Effect.READ_ONLY)


class FaultEntry(Struct, frozen=True):
    """One injected fault. Times are seconds since the start of the run; None if it did not happen.

    `observed` is None while nothing is known: the fault was not applied, or gave no evidence. `evidence`
    describes the observations after the injection, then those after the healing. `error`: why it could not be
    applied or healed. `asked`: the item of `--faults`, if several ask for this fault. `remedy`: how the user
    can give it an effect, if known. `strikes`: what it did at the steps of real nodes, and when.
    """

    fault: str
    f: str
    value: Any
    intended_s: float
    applied_s: float | None = None
    observed: bool | None = None
    evidence: str = ""
    healed_s: float | None = None
    error: str | None = None
    asked: str = ""
    remedy: str = ""
    strikes: tuple[StepStrike, ...] = ()

    @property
    def from_s(self) -> float:
        """When reports show it to begin. The fault of a step already does harm while it waits for that
        step."""
        return self.intended_s if self.applied_s is None or self.fault in OF_STEPS else self.applied_s

    @property
    def has_leaked(self) -> bool:
        """Whether a connection is known to have crossed this partition."""
        return self.remedy == AROUND_RELAY

    @property
    def skipped(self) -> bool:
        """The cluster did nothing, so the fault was over at once."""
        return self.applied_s is not None and self.healed_s == self.applied_s and not self.observed


def ledger(history: Iterable[Op], requested: Sequence[RequestedFault]) -> list[FaultEntry]:
    """Every injection of the requested faults, in the order in which they were intended.

    The healing of a fault heals all of its open injections, and its evidence that the fault was in force
    counts as well. An injection that ended in an error may have had an effect, so it is healed too.
    """
    kept = Ledger(requested)
    for op in history:
        if op.process == NEMESIS:
            kept.add(op)
    return kept.entries


class Ledger:
    """The `ledger` of a run that is under way. An event only costs work for the faults that are in force."""

    def __init__(self, requested: Sequence[RequestedFault]) -> None:
        self.entries: list[FaultEntry] = []
        self.effective: set[str] = set()
        """The faults of the healed entries that have taken effect."""
        self._open: list[int] = []
        self._begins = {f: fault.name for fault in requested for f in fault.begins}
        self._own = {(fault.name, f) for fault in requested for f in fault.ends}
        self._others = {(fault.name, f) for fault in requested for f in fault.undone_by}
        self._invoked: Op | None = None

    @property
    def unhealed(self) -> list[FaultEntry]:
        return [self.entries[position] for position in self._open]

    def add(self, op: Op) -> None:
        """Takes the next event of the nemesis."""
        invoked, self._invoked = self._invoked, None
        if invoked is None or op.type == "invoke" or op.f != invoked.f:
            self._invoked = op
            if op.f in self._begins:
                self.entries.append(_injected(self._begins[op.f], op, None))
                self._open = [*self._open, len(self.entries) - 1]
        elif op.f in self._begins:
            self.entries[-1] = _injected(self._begins[op.f], invoked, op)
        else:
            self._heal(op)
        self.effective = self.effective.union(
            entry.fault for entry in self.unhealed if entry.observed and entry.healed_s is not None
        )
        self._open = [position for position in self._open if self.entries[position].healed_s is None]

    def _heal(self, completed: Op) -> None:
        for position in self._open:
            entry = self.entries[position]
            if (entry.fault, completed.f) in self._own and _names_all(entry.value, completed.value):
                self.entries[position] = _healed(entry, completed)
            elif (entry.fault, completed.f) in self._others and completed.error is None:
                self.entries[position] = replace(entry, healed_s=_seconds(completed))


def without_instant(
    entries: Sequence[FaultEntry], history: Iterable[Op], requested: Sequence[RequestedFault], least_s: float
) -> list[FaultEntry]:
    """Takes back the effect of each fault whose healing began less than `least_s` after its injection. That
    leaves those that do their harm at once, as a crash does."""
    lasting = {f for fault in requested for f, effect in fault.effects.items() if effect in LASTING}
    began_s = {
        _seconds(done): _seconds(invoked) for invoked, done in nemesis_operations(history) if done is not None
    }
    kept = []
    for entry in entries:
        is_over = entry.observed and entry.applied_s is not None and entry.healed_s is not None
        if is_over and entry.f in lasting and began_s[entry.healed_s or 0] - (entry.applied_s or 0) < least_s:
            kept.append(replace(entry, observed=False, evidence=f"{entry.evidence}; it was healed at once"))
        else:
            kept.append(entry)
    return kept


def judge(entries: Sequence[FaultEntry], requested: Sequence[RequestedFault]) -> Verdict:
    """Vacuous when a requested fault never took effect or has leaked, which the summary then begins with."""
    strikes = [strike for entry in entries for strike in entry.strikes]
    parts = tuple(
        _judge_one(
            choice or fault.name, [e for e in entries if e.fault == fault.name and e.asked == choice], strikes
        )
        for fault in requested
        for choice in fault.choices or ("",)
    )
    first = sorted(parts, key=lambda part: part.status is Status.VALID)
    summary = "; ".join(part.summary for part in first) or "no faults were asked for"
    return Verdict("faults", worst(part.status for part in parts), summary, parts=parts)


def nemesis_operations(history: Iterable[Op]) -> list[tuple[Op, Op | None]]:
    """Invocations of the nemesis with their completions. Both are `info`, and never two overlap."""
    pairs: list[tuple[Op, Op | None]] = []
    waiting = False
    for op in history:
        if op.process != NEMESIS:
            continue
        if waiting and op.type != "invoke" and op.f == pairs[-1][0].f:
            pairs[-1] = (pairs[-1][0], op)
            waiting = False
        else:
            pairs.append((op, None))
            waiting = True
    return pairs


def _injected(fault: str, invoked: Op, completed: Op | None) -> FaultEntry:
    entry = FaultEntry(fault, invoked.f, invoked.value, _seconds(invoked), asked=asked_by(invoked.value))
    if completed is None:
        return replace(entry, error="the run ended before it was applied")
    value = chosen(completed.value, invoked.value)
    if completed.error is not None:
        return replace(entry, value=value, error=str(completed.error))
    observed, evidence = _evidence(completed)
    return replace(
        entry,
        value=value,
        applied_s=_seconds(completed),
        observed=observed,
        evidence=evidence,
        remedy=_remedy(completed),
        healed_s=_seconds(completed) if was_skipped(completed) else None,
    )


def _names_all(injected: Any, healed: Any) -> bool:
    """Whether a healing names all nodes of an injection, if both name theirs."""
    struck, repaired = (
        value.get("nodes") if isinstance(value, dict) else None for value in (injected, healed)
    )
    return struck is None or repaired is None or set(struck) <= set(repaired)


def _healed(entry: FaultEntry, completed: Op) -> FaultEntry:
    if completed.error is not None:
        if strikes := _strikes(completed):
            entry = replace(entry, observed=True, strikes=strikes)
        return replace(entry, error=f"not healed: {completed.error}")
    observed, evidence = _evidence(completed)
    is_final = entry.observed is None or _remedy(completed)
    return replace(
        entry,
        healed_s=_seconds(completed),
        observed=observed if is_final else entry.observed or bool(observed),
        evidence="; ".join(part for part in (entry.evidence, evidence) if part),
        remedy=_remedy(completed) or entry.remedy,
        error=None if entry.applied_s is not None else entry.error,
        strikes=_strikes(completed),
    )


def _evidence(completed: Op) -> tuple[bool | None, str]:
    value = completed.value
    if not isinstance(value, dict) or "bit" not in value:
        return None, ""
    return bool(value["bit"]), str(value.get("detail", ""))


def _strikes(completed: Op) -> tuple[StepStrike, ...]:
    listed = completed.value.get("strikes", ()) if isinstance(completed.value, dict) else ()
    return convert(listed, tuple[StepStrike, ...])


def _remedy(completed: Op) -> str:
    return str(completed.value.get("remedy", "")) if isinstance(completed.value, dict) else ""


def was_skipped(completed: Op) -> bool:
    """The cluster did nothing, so there is nothing to undo."""
    return isinstance(completed.value, dict) and completed.value.get("begun") is False


def _seconds(op: Op) -> float:
    return op.time / 1e9


def _judge_one(name: str, entries: list[FaultEntry], strikes: Sequence[StepStrike]) -> Verdict:
    effective = sum(entry.observed is True for entry in entries)
    failed = [entry for entry in entries if entry.applied_s is None]
    unhealed = sum(entry.applied_s is not None and entry.healed_s is None for entry in entries)
    leaks = [entry for entry in entries if entry.has_leaked]
    if leaks:
        summary = f"{name} leaked {len(leaks)} of {len(entries)} times (the last: {leaks[-1].evidence}): "
        summary += AROUND_RELAY
    elif effective:
        summary = f"{name} took effect {effective} of {len(entries)} times"
        if failed:
            summary += f", {len(failed)} failed (the last: {failed[-1].error})"
    else:
        summary = _without_effect(name, entries, failed, strikes)
    if unhealed:
        summary += f", {unhealed} left unhealed"
    counts = {"injected": len(entries), "bit": effective, "failed": len(failed), "unhealed": unhealed}
    return Verdict(name, Status.VALID if effective and not leaks else Status.VACUOUS, summary, counts)


def _strike_at_target(entry: FaultEntry, strikes: Sequence[StepStrike]) -> StepStrike | None:
    """The last strike at a node of this fault. A defragmentation fails if we crash its node, for example."""
    nodes = entry.value.get("nodes", ()) if isinstance(entry.value, dict) else ()
    return next((strike for strike in reversed(strikes) if strike.node in nodes), None)


def _without_effect(
    name: str, entries: list[FaultEntry], failed: list[FaultEntry], strikes: Sequence[StepStrike]
) -> str:
    """The reason, and the remedy."""
    if not entries:
        return f"{name} was never injected: give the run more time (--time-limit)"
    if len(failed) == len(entries):
        if strike := _strike_at_target(failed[-1], strikes):
            cause = f"{strike.node} was hit {strike.moment}"
            return f"{name} failed ({failed[-1].error}), perhaps because {cause}"
        return f"{name} was refused {len(failed)} times (the last: {failed[-1].error}): correct that first"
    last = [entry for entry in entries if entry.applied_s is not None][-1]
    remedy = last.remedy or (
        "give the run more time (--time-limit), ask for fewer faults at once, "
        "or see docs/reference/faults/README.md"
    )
    shown = last.evidence or "no evidence"
    return f"{name} never took effect in {len(entries)} injections (the last: {shown}): {remedy}"
