"""Step 7, explanation: why a history is not linearizable, in sentences.

Works on the minimal counterexample (`minimize`). A named anomaly (stale read, lost write, ...) is reported
only where it follows from real time alone. For all others the sentences list the operations and the states
that were possible.
"""

from __future__ import annotations

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from math import inf
from typing import Any, Final, NamedTuple

from stormcellar.checkers.faults import FaultTimeline
from stormcellar.checkers.history import Op, OpPair, duration, span
from stormcellar.checkers.linear.describe import Phrases, describe_event, initial_sentence
from stormcellar.checkers.linear.holders import TwoHolders
from stormcellar.checkers.linear.minimize import Counterexample
from stormcellar.checkers.linear.near_miss import near_miss
from stormcellar.checkers.linear.problem import Call, Problem, by_end, by_start
from stormcellar.checkers.linear.search import MemoizedSearch, SearchResult
from stormcellar.checkers.linear.stale import clusters_of, reads_of, stale_reads_of
from stormcellar.checkers.models import ILLEGAL, Counter, Illegal, Model, State, frozen, show
from stormcellar.checkers.stale_reads import StaleRead, has_lagging_read
from stormcellar.checkers.unknown_writes import UnknownWrite, unknown_write

EXPLAIN_STEPS: Final = 10_000
LISTED_MAX: Final = 12
"""Operations that the sentences list; the others are counted."""
STALE: Final = "stale read"
DIRTY_OR_STALE: Final = "dirty or stale read"
LOST: Final = "lost write"
TAKEN: Final = "taken twice"


class NamedAnomaly(NamedTuple):
    """`missed`: the newer state that a stale read or lost write is about."""

    name: str
    sentence: str
    missed: State | Illegal = ILLEGAL


class Explanation(NamedTuple):
    """`summary`: the anomaly, and how many reads were stale. `sentences`: the same and the counterexample.
    `operations`: the counterexample as JSON. `facts`: further details of the verdict. `unknown`: the write
    with an unknown outcome on which the counterexample rests."""

    summary: str
    sentences: list[str]
    operations: list[dict[str, Any]]
    facts: dict[str, Any]
    unknown: UnknownWrite | None = None


def explain(
    model: Model,
    core: Counterexample,
    operations: Sequence[OpPair],
    calls: Sequence[Call],
    every: Sequence[Sequence[Call]],
    history: Sequence[Op],
    is_excerpt: bool = False,
) -> Explanation:
    """`operations` and `calls` are all those of the key; `every` has the calls of each key. If the history
    `is_excerpt`, it cannot show that a write was never seen again."""
    faults = FaultTimeline(history)
    phrases = Phrases(model, faults, core.calls)
    described = _described(core, faults)
    if core.out_of:
        sentences = _too_long(core, phrases)
        return Explanation(sentences[0], sentences, described, {})
    search = MemoizedSearch(Problem(core.calls, model, core.initial))
    answer = search.run(EXPLAIN_STEPS)
    blocked = search.problem.required[-1]
    case = _Case(model, core, blocked, operations, calls, every, faults, phrases, is_excerpt)
    anomaly = case.anomaly()
    unknown = unknown_write([call.operation for call in core.calls], operations)
    if anomaly is None:
        sentences = [case.contradiction(), *case.counterexample()]
        is_last = search.problem.required[search.deepest] is blocked
        if answer is SearchResult.IMPOSSIBLE and is_last and (len(core.calls) > 1 or core.begun):
            sentences.append(case.possible(search.reached()))
        return Explanation(sentences[0], sentences, described, {}, unknown)
    figures, count = _stale_reads(anomaly.name, every, model, blocked.operation, phrases)
    if anomaly.name == STALE and unknown is not None:
        anomaly, count = case.dirty_or_stale(anomaly, unknown), []
    summary = [anomaly.sentence, *count]
    facts = {"anomaly": anomaly.name, **figures}
    if anomaly.missed is not ILLEGAL:
        facts["missed"] = anomaly.missed
    return Explanation("; ".join(summary), [*summary, *case.counterexample()], described, facts, unknown)


def explain_finding(
    model: Model, core: Counterexample, blocked: Call, clause: str, history: Sequence[Op]
) -> Explanation:
    """For a fast path that gives its own reason, `clause`, why the call `blocked` is impossible."""
    faults = FaultTimeline(history)
    phrases = Phrases(model, faults, core.calls)
    sentences = [f"{phrases.operation(blocked)}, {clause}"]
    sentences += [f"  {phrases.operation(call)}" for call in core.calls if len(core.calls) > 1]
    return Explanation(sentences[0], sentences, _described(core, faults), {})


def explain_holders(
    held: TwoHolders, core: Counterexample, operations: Sequence[OpPair], history: Sequence[Op]
) -> Explanation:
    """`operations` are all those of the lock."""
    faults = FaultTimeline(history)
    described = [describe_event(call, faults) for call in core.calls]
    facts = held.facts(faults)
    situations = {
        f"{fact['node']}: {fact['situation']}": None for fact in facts["holders"] if fact["situation"]
    }
    summary = held.sentence(operations)
    if situations:
        summary += f" ({'; '.join(situations)})"
    return Explanation(summary, [summary], described, facts)


def _described(core: Counterexample, faults: FaultTimeline) -> list[dict[str, Any]]:
    """A call without an end does not get the faults that began after all others had ended."""
    last = max([call.end for call in core.calls if call.end is not None], default=inf)
    earlier = faults.begun_before(last)
    return [describe_event(call, earlier) for call in core.calls]


def _stale_reads(
    anomaly: str, every: Sequence[Sequence[Call]], model: Model, blocked: OpPair, phrases: Phrases
) -> tuple[dict[str, Any], list[str]]:
    """The figures, and a sentence: `12 of 752 reads were stale, by up to 7.3 s`. It names the node of the
    stalest read if the node of the blocked call had no fault. Lost writes have no age."""
    stale = (
        [read for calls in every for read in stale_reads_of(calls, model)] if anomaly in (STALE, LOST) else []
    )
    if not stale:
        return {}, []
    reads = sum(len(reads_of(calls, model)) for calls in every)
    stalest = max(stale, key=lambda read: read.age_ns)
    age_ns = stalest.age_ns
    sentence = f"{len(stale):,} of {reads:,} reads "
    if anomaly == LOST:
        sentence += "missed acknowledged changes"
    elif len(stale) == 1:
        sentence += "was stale"
    else:
        sentence += "were stale" + ("" if age_ns < 0 else f", by up to {duration(age_ns)}")
        healthy = phrases.node(blocked) == phrases.node(blocked, with_faults=False)
        if healthy and stalest.read is not blocked and not stalest.read.roams:
            sentence += phrases.at_node(stalest.read)
    figures = {"reads": reads, "stale_reads": len(stale), "stalest_s": stalest.age_s}
    return figures, [sentence] if reads > 1 else []


def _too_long(core: Counterexample, phrases: Phrases) -> list[str]:
    """Sentences for a counterexample that is not listed whole."""
    last = max((call for call in core.calls if call.end is not None), key=by_end)
    return [
        f"{phrases.operation(last)}, which fits no order with {core.out_of - 1} other operations",
        f"The last {min(LISTED_MAX, len(core.calls))} of these operations:",
        *(f"  {phrases.operation(call)}" for call in core.calls[-LISTED_MAX:]),
    ]


@dataclass
class _Case:
    """A counterexample; `blocked` is its call that fits in no order. `operations` and `calls`: of the key.
    `every`: the calls of each key."""

    model: Model
    core: Counterexample
    blocked: Call
    operations: Sequence[OpPair]
    calls: Sequence[Call]
    every: Sequence[Sequence[Call]]
    faults: FaultTimeline
    phrases: Phrases
    is_excerpt: bool = False
    stale: dict[int, StaleRead] = field(init=False)
    """The stale reads, by start."""

    def __post_init__(self) -> None:
        self.stale = {stale.read.start: stale for stale in stale_reads_of(self.calls, self.model)}

    # Named anomalies ------------------------------------------------------------------------------

    def anomaly(self) -> NamedAnomaly | None:
        """The first anomaly that applies."""
        needed = self.model.needs(self.blocked.f, self.blocked.value)
        if needed is ILLEGAL or isinstance(self.model, Counter):  # no call writes the number of a counter
            return None
        others = [self._overwritten, self._taken_too_often]
        if self._takes(self.blocked, needed):
            others.reverse()
        cases = [self._never_written, self._written_later, *others]
        return next((found for case in cases if (found := case(needed)) is not None), None)

    def _never_written(self, needed: State | Illegal) -> NamedAnomaly | None:
        if self.core.begun or needed == self.core.initial or self._writers(needed):
            return None
        failed = [
            operation
            for operation in self.operations
            if operation.outcome == "fail"
            # The search has ignored failed operations, so nothing has checked their values yet.
            and self.model.malformed(operation.f, frozen(operation.value)) is None
            and self.model.leaves(operation.f, frozen(operation.value)) == needed
        ]
        returned = self.phrases.returned(self.blocked)
        if not failed:
            why = self._near_miss() or f"no client ever wrote {show(needed)}"
            return NamedAnomaly("thin-air read", f"{returned}, but {why}")
        where = self.phrases.at_node(failed[0])
        by = f"by process {failed[0].process} {span(failed[0], is_open=False)}{where}"
        if len(failed) == 1:
            return NamedAnomaly(
                "aborted read", f"{returned}, but the only write of {show(needed)}, {by}, had failed"
            )
        many = f"all {len(failed)} writes of {show(needed)} had failed, the first {by}"
        return NamedAnomaly("aborted read", f"{returned}, but {many}")

    def _written_later(self, needed: State | Illegal) -> NamedAnomaly | None:
        writers = self._writers(needed)
        end = self.blocked.end
        if self.core.begun or needed == self.core.initial or not writers or end is None:
            return None
        first = min(writers, key=by_start)
        if first.start < end:
            return None
        later = f"{show(needed)} was written only later: {self.phrases.operation(first)}"
        return NamedAnomaly("thin-air read", f"{self.phrases.returned(self.blocked)}, but {later}")

    def _overwritten(self, needed: State | Illegal) -> NamedAnomaly | None:
        """Applies if all writes of the value, and then another change, were acknowledged before the call."""
        blocked = self.blocked
        writers = [
            call
            for call in self._writers(needed)
            if call is not blocked and (blocked.end is None or call.start < blocked.end)
        ]
        if any(call.deadline > blocked.start for call in writers):
            return None
        if needed != self.core.initial and not writers:
            return None
        settled = max((call.deadline for call in writers), default=self.core.begun)
        before = [call for call in self.core.calls if call.deadline < blocked.start]
        changes = [call for call in before if call.start >= settled and self._moves(call, needed)]
        if changes:
            change = max(changes, key=by_end)
            return self._lost(change) or self._stale(needed, change)
        reads = [call for call in before if self._read_newer(call, needed, settled)]
        return self._stale(needed, max(reads, key=by_end)) if reads else None

    def _moves(self, call: Call, needed: State | Illegal) -> bool:
        left = self.model.leaves(call.f, call.value)
        return left is not ILLEGAL and left != needed

    def _read_newer(self, call: Call, needed: State | Illegal, settled: int) -> bool:
        """Whether it read a value that was written only after those of `needed` were acknowledged."""
        value = self.model.needs(call.f, call.value)
        if value is ILLEGAL or value in (needed, self.core.initial) or not self._pure(call):
            return False
        writers = self._writers(value)
        return bool(writers) and all(writer.start >= settled for writer in writers)

    def _stale(self, needed: State | Illegal, newer: Call) -> NamedAnomaly:
        """`newer`: the completed change, or a read of it. Its faults are named if the blocked call had
        none, and also if a clock was wrong, because only the difference between two clocks matters. But a
        reader's clock only does if it was far off."""
        blocked, far_off = self.blocked, self.faults.without_slight_clocks()
        of_readers = self.phrases.with_faults(far_off)
        state = (self.model.needs if self._pure(newer) else self.model.leaves)(newer.f, newer.value)
        healthy = not far_off.situation(blocked.operation.server, blocked.operation)
        with_faults = healthy or any(self.faults.skews_clock(call.operation) for call in (blocked, newer))
        if self._pure(newer):
            evidence = of_readers.returned(newer, "had already ", with_faults)
        else:
            evidence = self.phrases.had_acknowledged(newer, with_faults)
        if not self._pure(blocked):
            sentence = (
                f"{self.phrases.operation(blocked)}, but {evidence}, and it was never {show(needed)} again"
            )
            return NamedAnomaly(STALE, sentence, state)
        if healthy:
            fault = self.faults.crashes(newer.end or 0, blocked.start)
            evidence += fault and f", before {fault}"
        age = ""
        if (stale := self.stale.get(blocked.start)) is not None:
            changes = f"{stale.versions} change{'s' * (stale.versions != 1)}"
            age = ", stale by " + (changes if stale.age_ns < 0 else f"{duration(stale.age_ns)} and {changes}")
        sentence = f"{of_readers.returned(blocked)}{age}: {evidence}{self._other_clocks(far_off, newer)}"
        return NamedAnomaly(STALE, sentence, state)

    def _other_clocks(self, far_off: FaultTimeline, newer: Call) -> str:
        """Names the further nodes of the counterexample whose clocks were far off. The writer of a stale
        value may have given it a time that later writes do not reach."""
        named = {
            call.operation.server for call in (self.blocked, newer) if far_off.skews_clock(call.operation)
        }
        clauses: dict[str | None, str] = {}
        for call in self.core.calls:
            if call.operation.server not in named and (clock := far_off.clock(call.operation)):
                did = self.model.in_words(call.f, call.value)
                clauses.setdefault(call.operation.server, f"; {call.operation.server} {did} {clock}")
        return "".join(clauses.values())

    def dirty_or_stale(self, stale: NamedAnomaly, unknown: UnknownWrite) -> NamedAnomaly:
        """Blames neither of the two reads. It names no fault of the later one, which may be correct."""
        seen = next(call for call in self.calls if call.start == unknown.seen.start)
        later = self.phrases.returned(self.blocked, with_faults=False)
        sentence = f"{later}, although {self.phrases.returned(seen, 'had already ')}"
        return NamedAnomaly(DIRTY_OR_STALE, sentence, stale.missed)

    def _lost(self, change: Call) -> NamedAnomaly | None:
        """Applies if no client saw the change again, or one that had replaced it before the blocked call, and
        either the node that had acknowledged it crashed meanwhile, or another one took its place, or every
        node was asked without success (a single node: until the end of the history). Only the last reason
        counts if the history shows that reads can lag behind, because the change may then still be there."""
        blocked, left = self.blocked, self.model.leaves(change.f, change.value)
        after = [call for call in self.calls if call.end is not None and call.end > blocked.start]
        if not self._pure(blocked) or self.is_excerpt:
            return None
        heirs = [
            call for call in self.calls if change.deadline <= call.start and call.deadline < blocked.start
        ]
        kept = {left, *[self.model.leaves(call.f, call.value) for call in heirs if not self._pure(call)]}
        if any(self.model.needs(call.f, call.value) in kept - {ILLEGAL} for call in after):
            return None
        keeper = change.operation.server
        crashed, _ = self.faults.first_crash(change.end or 0, blocked.start, keeper, change.start)
        forgotten = crashed and keeper == blocked.operation.server
        asked = {call.operation.server for call in self.calls}
        missed = {call.operation.server for call in after if self._misses(call, change)}
        last = max(call.start for call in self.calls if not self._pure(call)) == change.start
        in_vain = asked <= missed and (last or len(asked) > 1)
        if not in_vain:
            is_likely = forgotten or asked <= crashed or self._replaced(change, after, missed)
            if not is_likely or any(has_lagging_read(clusters_of(calls, self.model)) for calls in self.every):
                return None
        fault = self._crashes_since(change)
        lost = f"{self.phrases.acknowledged_change(change)} was lost{fault and f' after {fault}'}"
        returned = self.phrases.returned(blocked, with_faults=not fault)
        return NamedAnomaly(LOST, f"{lost}: {returned}, and no client saw {show(left)} again", left)

    def _crashes_since(self, change: Call) -> str:
        """The crashes that may have lost the change. It has survived those after which its node still had
        it."""
        left, until = self.model.leaves(change.f, change.value), self.blocked.start
        seen = [
            call.start
            for call in self.calls
            if change.deadline < call.start and call.deadline < until
            if call.operation.server == change.operation.server
            and self.model.needs(call.f, call.value) == left
        ]
        since_seen = self.faults.crashes(max(seen), until) if seen else ""
        return since_seen or self.faults.crashes(change.end or 0, until, change.start)

    def _replaced(self, change: Call, after: Sequence[Call], missed: AbstractSet[str | None]) -> bool:
        """Whether the node that had acknowledged `change` had a fault since, and one that `missed` it took
        the next change of the key. Without a next one, clients of every node must have missed it."""
        keeper = change.operation.server
        since = OpPair(self.blocked.operation.invoke, None, change.end or 0, self.blocked.end)
        if keeper in missed or not self.faults.affect(since, keeper):
            return False
        later = [call for call in after if not self._pure(call) and call.start > change.start]
        if later:
            return min(later, key=by_start).operation.server in missed
        asked = {call.operation.node for call in self.calls}
        return asked <= {call.operation.node for call in after if self._misses(call, change)}

    def _misses(self, read: Call, change: Call) -> bool:
        stale = self.stale.get(read.start)
        return stale is not None and stale.missed(change.operation)

    def _taken_too_often(self, needed: State | Illegal) -> NamedAnomaly | None:
        """Applies if other calls changed the needed state as often as it can have been reached."""
        blocked = self.blocked
        takers = [call for call in self.core.calls if call is not blocked and self._takes(call, needed)]
        if not self._takes(blocked, needed):
            takers = [call for call in takers if call.deadline < blocked.start]
        times = sum(self._brings(call, needed) for call in self.core.calls) + (needed == self.core.initial)
        if not takers or len(takers) < times:
            return None
        state = show(needed)
        if len(takers) > LISTED_MAX:
            others = f"{len(takers)} other operations changed it from {state}"
        else:
            others = ", and ".join(map(self.phrases.operation, takers))
        limit = (
            f"the state became {state} only once"
            if times == 1
            else f"the state was {state} at most {times} times"
        )
        if times == 1 and needed == self.core.initial:
            limit = f"the state was {state} only at the beginning"
        return NamedAnomaly(TAKEN, f"{self.phrases.operation(blocked)}, but {others}, and {limit}")

    def _takes(self, call: Call, state: State | Illegal) -> bool:
        needs = self.model.needs(call.f, call.value)
        return call.end is not None and needs == state and self._moves(call, state)

    def _brings(self, call: Call, state: State | Illegal) -> bool:
        left = self.model.leaves(call.f, call.value)
        needs = self.model.needs(call.f, call.value)
        return (left is ILLEGAL and not self._pure(call)) or (left == state and needs != state)

    def _writers(self, state: State | Illegal) -> list[Call]:
        """All calls that may have led to that state."""
        return [
            call
            for call in self.calls
            if not self._pure(call) and self.model.leaves(call.f, call.value) in (state, ILLEGAL)
        ]

    def _pure(self, call: Call) -> bool:
        return self.model.pure(call.f, call.value)

    # Sentences for any counterexample -------------------------------------------------------------

    def contradiction(self) -> str:
        others = len(self.core.calls) - 1
        if others:
            why = f"which contradicts {others} other operation{'s' * (others > 1)}"
        elif self.core.begun and self._lists_all_changes():
            why = f"when the state could only be {show(self.core.initial)}"
        elif self.core.begun:
            why = f"although the state was {show(self.core.initial)} after event {self.core.begun}"
        elif cause := self._near_miss():
            why = f"but {cause}"
        else:
            why = "which no other operation explains"
        return f"{self.phrases.operation(self.blocked)}, {why}"

    def _near_miss(self) -> str:
        return near_miss(self.blocked, self.calls, self.every, self.model)

    def counterexample(self) -> list[str]:
        """The initial state and the operations, sorted by start."""
        calls = sorted(self.core.calls, key=by_start)
        state = show(self.core.initial)
        start = initial_sentence([state])
        if self.core.begun and self.core.quiet:
            start = (
                f"At event {self.core.begun} no operation was running, and the state could only be {state}"
            )
        elif self.core.begun:
            start = f"After event {self.core.begun} the state could only be {state}"
        if len(calls) == 1:
            return [f"{start}. This operation is impossible by itself."]
        sentences = [f"{start}. These {len(calls)} operations contradict each other:"]
        sentences += [f"  {self.phrases.operation(call)}" for call in calls[:LISTED_MAX]]
        if len(calls) > LISTED_MAX:
            last = self.phrases.operation(calls[-1])
            sentences.append(f"  ... and {len(calls) - LISTED_MAX} more, up to {last}")
        return sentences

    def possible(self, states: Sequence[State]) -> str:
        """The states in which the blocked call could have run, if only the listed calls happened."""
        shown = " or ".join(map(show, states[:4])) + (" or others" if len(states) > 4 else "")
        needed = self.model.needs(self.blocked.f, self.blocked.value)
        f, process = self.blocked.operation.f, self.blocked.operation.process
        needs = "" if needed is ILLEGAL else f", but the {f} needs {show(needed)}"
        if not self._lists_all_changes():
            return f"Judging by these operations alone, the state could only be {shown}{needs}."
        return f"When process {process}'s {f} completed, the state could only be {shown}{needs}."

    def _lists_all_changes(self) -> bool:
        """Whether the counterexample has all calls that may have changed the state since its beginning."""
        listed = {call.start for call in self.core.calls}
        end = by_end(self.blocked)
        return not any(
            call.start not in listed and not self._pure(call)
            for call in self.calls
            if call.start < end and (call.end is None or call.end > self.core.begun)
        )
