"""Step 1, partitioning: each key is checked alone, and the keys share one budget.

An object of independent keys is linearizable exactly if each key is (locality, Herlihy and Wing 1990; Horn
and Kroening 2015 call this P-compositionality). The searches run in turns of growing length, so that a key
that is easily refuted decides early although another key may need exponential time.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, Final, NamedTuple, get_args

from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.kinds import ROUNDS_MAX, Unfinished
from stormcellar.checkers.limits import ENDED, reason
from stormcellar.checkers.linear.combined import CombinedSearch
from stormcellar.checkers.linear.describe import describe_event
from stormcellar.checkers.linear.explain import STALE, explain, explain_finding, explain_holders
from stormcellar.checkers.linear.fast_paths import known_reason, try_fast_paths
from stormcellar.checkers.linear.fast_paths.decision import Decision
from stormcellar.checkers.linear.holders import two_holders
from stormcellar.checkers.linear.problem import NEVER, Call, Problem, by_end, calls_of
from stormcellar.checkers.linear.refutation import (
    blocked_of_path,
    blocked_of_search,
    core_of_finding,
    core_of_path,
    core_of_search,
    refutation_by,
    refuting_search,
)
from stormcellar.checkers.linear.search import SearchResult
from stormcellar.checkers.linear.stale import stale_reads_of
from stormcellar.checkers.linear.witness import linearization
from stormcellar.checkers.models import FailedCas, Model, Value, show
from stormcellar.checkers.models.adapter import adapted
from stormcellar.checkers.operations import CAS, READS, WRITES, key_name
from stormcellar.checkers.remedies import for_search
from stormcellar.checkers.unknown_writes import naming_both
from stormcellar.checkers.verdict import Status, Verdict

SLICE_STEPS_MAX: Final = 16_384


class Budget(NamedTuple):
    """The limits of a check: search steps in all, configurations in memory at any time (about 250 bytes
    each), and seconds (None: unlimited)."""

    steps: int
    configurations: int
    seconds: float | None


@dataclass(frozen=True, slots=True)
class Progress:
    """The progress of a check; `steps` count towards the budget."""

    keys_decided: int
    keys: int
    steps: int


@dataclass(eq=False, slots=True)
class _KeySearch:
    """One key: the decision of a fast path, or a search, which exists from the key's first turn until it is
    decided."""

    key: str | None
    calls: list[Call]
    operations: list[OpPair]
    decision: Decision | None = None
    search: CombinedSearch | None = None
    order: list[Call] | None = None
    answer: SearchResult = SearchResult.UNDECIDED
    stop_reason: str = ""
    """The limit that ended the search, if one did."""


class Linearizable:
    """A `Checker`. HistoryError if the history is malformed or has operations that the model lacks.

    `failed_cas`: the meaning of a failed cas. "ignore": it did not happen (Knossos); "observe": also, the
    value was not the expected one (Porcupine, for etcd's logs); "mismatch": the latter only if its error is
    "mismatch".

    `nil_is_unknown`: a read that returned nil shows nothing (Knossos).

    `steps`, `configurations` (in memory at any time, about 250 bytes each) and `seconds` by `clock` are the
    budget; when it is used up, the verdict is "unknown". Without `seconds` the verdict depends on the history
    alone.

    `unobserved_status`: the status of a history without a single answer that could have been wrong. Any order
    explains it, so it is valid, as in Knossos; a caller that needs evidence passes `Status.VACUOUS`.

    `witness`: keep the linearization of each key, which takes memory. `progress`: a callback; it may also be
    set later. `is_excerpt`: the run went on after the history, so no write is called lost.

    `details` of any verdict: `model`, `operations_judged`, `keys`, `keys_decided`, `steps`. Valid:
    `not_judged`, if the model has skipped anything, and with `witness`,
    `linearization`, for each key the starts of its calls in a legal order. Unknown: `undecided`,
    with the number of completions that were explained for each key; `fine_events`, the number of events up to
    the first completion that was not. Invalid:
    - `key`, `explanation` (sentences), `anomaly`, if it has a name; of a stale read or lost write the newer
      value that was `missed`; with stale reads, `reads`, `stale_reads` and `stalest_s` of all keys; of a lock
      with two `holders`, these, `since_ns` and `until_ns`;
    - `unknown_write`, if the violation rests on a write with an unknown outcome (`unknown_writes.py`);
    - `operations`, the counterexample; `minimal`, False if the budget for minimizing ran out; `out_of`, above
      the number of `operations` if they are only some of so many;
    - `begins_as`, the state before them; `blocked_at`, the position of the completion that no order explains.
    """

    name = "linearizable"
    shows_clearest = False
    """Whether the verdict shows the stalest read of the history, in place of a stale read that comes
    first."""
    explains = True
    """Whether a violation gets its counterexample, which often takes longer to find than the violation."""

    def __init__(
        self,
        model: Model,
        *,
        failed_cas: FailedCas = "ignore",
        nil_is_unknown: bool = False,
        steps: int = 20_000_000,
        configurations: int = 3_000_000,
        seconds: float | None = None,
        unobserved_status: Status = Status.VALID,
        witness: bool = False,
        clock: Callable[[], float] = time.monotonic,
        progress: Callable[[Progress], None] | None = None,
        is_excerpt: bool = False,
    ) -> None:
        if failed_cas not in get_args(FailedCas):
            raise ValueError(f"failed_cas is one of {', '.join(get_args(FailedCas))}, not {failed_cas!r}")
        if min(steps, configurations, 1 if seconds is None else seconds) <= 0:
            raise ValueError(f"a budget is above 0, not {min(steps, configurations, seconds or 0)}")
        self.model = adapted(model)
        self._failed_cas = failed_cas
        self._nil_is_unknown = nil_is_unknown
        self._budget = Budget(steps, configurations, seconds)
        self._unobserved_status = unobserved_status
        self._witness = witness
        self._is_excerpt = is_excerpt
        self._clock = clock
        self.progress = progress

    @property
    def scope(self) -> Scope:
        return Scope(self.model.operations)

    def check(self, history: list[Op]) -> Verdict:
        keys = self._keys(history)
        run = _Run(self.model, self._budget, keys, self._witness, self._clock, self.progress)
        refuted = run.refuted()
        if refuted is not None and not self.explains:
            return self._unexplained(refuted, run)
        if refuted is not None:
            try:
                first = self._invalid(refuted, run, history)
                return self._clearest(first, run, history) if self.shows_clearest else first
            except ENDED as ended:
                return self._unexplained(refuted, run, reason(ended))
        if run.given_up:
            return self._unknown(run)
        count = sum(len(key.calls) for key in keys)
        skipped = self._not_judged(keys)
        but = f", but {' and '.join(skipped)} are not judged" if skipped else ""
        summary = (
            f"{_count(count, 'operation')} on {_count(len(keys), 'key')} "
            f"{'is' if count == 1 else 'are'} linearizable{but} (model {self.model.name})"
        )
        calls = chain.from_iterable(key.calls for key in keys)
        status = Status.VALID
        if all(call.end is None or self.model.blind(call.f, call.value) for call in calls):
            status = self._unobserved_status
            summary += ", but no answer could have been wrong"
        details = self._figures(run)
        if skipped:
            details["not_judged"] = skipped
        if self._witness:
            details["linearization"] = {key.key: [call.start for call in key.order or ()] for key in keys}
        return Verdict(self.name, status, summary, details)

    def each_violation(self, history: list[Op]) -> Iterator[Verdict]:
        """A verdict on each key that is not linearizable, until a limit of the whole check is reached."""
        for key in self._keys(history):
            run = _Run(self.model, self._budget, [key], False, self._clock, None)
            refuted = run.refuted()
            if refuted is not None:
                try:
                    yield self._invalid(refuted, run, history)
                except ENDED as ended:
                    yield self._unexplained(refuted, run, reason(ended))
                    return

    def further_kinds(self, history: list[Op]) -> Iterator[Verdict | Unfinished]:
        """Implements `StopsEarly`. Every key is checked, and a register again without the reads that were
        wrong. Leaving out reads cannot create a violation."""
        for key in self._keys(history):
            yield from self._kinds_of_key(key, history)

    def _kinds_of_key(self, key: _KeySearch, history: list[Op]) -> Iterator[Verdict | Unfinished]:
        for _ in range(ROUNDS_MAX):
            run = _Run(self.model, self._budget, [key], False, self._clock, None)
            if run.refuted() is None:
                if run.given_up:
                    yield self._unknown(run)
                return
            try:
                violation = self._invalid(key, run, history)
            except ENDED as ended:
                yield self._unexplained(key, run, reason(ended))
                break
            yield violation
            rest = self._without_wrong_reads(key.calls, violation.details["blocked_at"])
            if len(rest) == len(key.calls):
                break
            key = _KeySearch(key.key, rest, key.operations)
        yield Unfinished(key_name(key.key))

    def _without_wrong_reads(self, calls: Sequence[Call], blocked_at: int) -> list[Call]:
        """Only for registers, because what another model calls a read may change its state."""
        if not self.model.operations <= {*READS, *WRITES, CAS}:
            return list(calls)
        wrong = {read.read.start for read in stale_reads_of(calls, self.model)}
        wrong |= {call.start for call in calls if call.end == blocked_at}
        return [call for call in calls if not (call.start in wrong and call.f in READS)]

    def _clearest(self, first: Verdict, run: _Run, history: list[Op]) -> Verdict:
        """A read that is stale by microseconds makes a reader doubt the harness. So the key with the stalest
        read is checked again without its other stale reads. Leaving out reads cannot create a violation."""
        if first.details.get("anomaly") != STALE or not first.details.get("stalest_s"):
            return first
        stale = {key: stale_reads_of(key.calls, self.model) for key in run.keys}
        key = max(stale, key=lambda key: max([read.age_ns for read in stale[key]], default=-1))
        stalest = max(stale[key], key=lambda read: read.age_ns)
        others = {read.read.start for read in stale[key]} - {stalest.read.start}
        alone = _KeySearch(key.key, [call for call in key.calls if call.start not in others], key.operations)
        if _Run(self.model, self._budget, [alone], False, self._clock, None).refuted() is None:
            return first
        try:
            clearest = self._invalid(alone, run, history)
        except ENDED:
            return first
        is_that_read = clearest.details["blocked_at"] == stalest.read.end
        return clearest if is_that_read and clearest.details.get("anomaly") == STALE else first

    def _not_judged(self, keys: list[_KeySearch]) -> list[str]:
        if type(self.model).not_judged is Model.not_judged:
            return []
        answered: dict[str, list[Value]] = defaultdict(list)
        for call in chain.from_iterable(key.calls for key in keys):
            if call.end is not None:
                answered[call.f].append(call.value)
        return list(self.model.not_judged(answered))

    def _keys(self, history: list[Op]) -> list[_KeySearch]:
        groups: dict[str | None, list[OpPair]] = {}
        for operation in pair(history):
            groups.setdefault(operation.key if self.model.keyed else None, []).append(operation)
        return [
            _KeySearch(
                key, calls_of(operations, self.model, self._failed_cas, self._nil_is_unknown), operations
            )
            for key, operations in groups.items()
        ]

    def _invalid(self, key: _KeySearch, run: _Run, history: list[Op]) -> Verdict:
        clause = ""
        if key.decision is not None and key.decision.method is not None:
            key.search = refuting_search(key.calls, self.model)
            key.decision = key.decision if key.search is None else None
        if key.decision is not None and key.decision.method is not None:
            blocked, core, clause = refutation_by(
                key.decision.method, key.decision.core[0], key.calls, self.model
            )
        elif key.decision is not None:
            blocked = blocked_of_path(key.decision, key.calls, self.model)
            core = core_of_path(key.decision, blocked, key.calls, self.model)
        else:
            assert key.search is not None
            number = blocked_of_search(key.search, key.calls, self.model)
            blocked = key.search.problem.required[number]
            if finding := known_reason(blocked, key.calls, self.model):
                core, clause = core_of_finding(finding, blocked, len(key.calls), self.model), finding.clause
            else:
                core = core_of_search(key.search, number, key.calls, self.model)
        held = two_holders(self.model, key.key, key.calls)
        if held is not None and held.blocked is blocked:
            found = explain_holders(held, core, key.operations, history)
        elif clause:
            found = explain_finding(self.model, core, blocked, clause, history)
        else:
            every = [key.calls for key in run.keys]
            found = explain(self.model, core, key.operations, key.calls, every, history, self._is_excerpt)
        details = (
            self._figures(run)
            | found.facts
            | {
                "key": key.key,
                "explanation": found.sentences,
                "operations": found.operations,
                "minimal": core.minimal,
                "out_of": core.out_of or len(core.calls),
                "begins_as": core.initial,
                "blocked_at": blocked.end,
            }
        )
        where = "" if key.key is None or "holders" in found.facts else f"key {key.key}: "
        verdict = Verdict(self.name, Status.INVALID, where + found.summary, details)
        return verdict if found.unknown is None else naming_both(verdict, found.unknown, history)

    def _unknown(self, run: _Run) -> Verdict:
        parts = []
        explained_until = NEVER
        for key in run.given_up:
            search = key.search
            deepest = 0 if search is None else search.deepest
            required = search.problem.required if search else _required(key.calls)
            blocked = required[deepest]
            explained_until = min(explained_until, blocked.deadline)
            parts.append(
                {
                    "key": key.key,
                    "completions_explained": deepest,
                    "completions": len(required),
                    "steps": search.steps if search else 0,
                    "blocked": describe_event(blocked),
                    "reason": key.stop_reason,
                }
            )
        found = {"undecided": parts, "fine_events": explained_until}
        hardest = max(run.given_up, key=lambda key: 0 if key.search is None else key.search.steps)
        first = parts[run.given_up.index(hardest)]
        summary = (
            f"{_count(len(parts), 'key')} of {len(run.keys)} undecided: {hardest.stop_reason}; "
            f"on key {show(hardest.key)}, the first {first['completions_explained']} of "
            f"{first['completions']} completions are linearizable; "
        )
        unknown_outcomes = sum(call.end is None for call in hardest.calls)
        summary += for_search(unknown_outcomes, run.deadline is not None and run.clock() >= run.deadline)
        return Verdict(self.name, Status.UNKNOWN, summary, self._figures(run) | found)

    def _unexplained(self, key: _KeySearch, run: _Run, why: str = "") -> Verdict:
        """The verdict on a key that is not linearizable. `why` names the limit that has ended the search for
        the explanation, if there was one."""
        where = "" if key.key is None else f"key {key.key}: "
        summary = f"{where}not linearizable"
        if why:
            summary += f"; {why} before an explanation was found"
        details = {"key": key.key, "explanation": [summary], "operations": []}
        return Verdict(self.name, Status.INVALID, summary, self._figures(run) | details)

    def _figures(self, run: _Run) -> dict[str, Any]:
        return {
            "model": self.model.name,
            "operations_judged": sum(len(key.calls) for key in run.keys),
            "keys": len(run.keys),
            "keys_decided": run.decided,
            "steps": run.steps,
        }


@dataclass
class _Run:
    """Runs the searches in rounds: each undecided key gets a slice of steps, four times as long in each
    round."""

    model: Model
    budget: Budget
    keys: list[_KeySearch]
    witness: bool
    clock: Callable[[], float]
    progress: Callable[[Progress], None] | None
    decided: int = 0
    steps: int = 0
    given_up: list[_KeySearch] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.deadline = None if self.budget.seconds is None else self.clock() + self.budget.seconds

    def refuted(self) -> _KeySearch | None:
        """As `decide`, also if a limit of the whole check is reached."""
        try:
            return self.decide()
        except ENDED as ended:
            why = reason(ended)
        for key in self.keys:
            if key.answer is SearchResult.IMPOSSIBLE:  # the limit was reached right after that
                return key
        self.given_up = []
        self._give_up([key for key in self.keys if key.answer is SearchResult.UNDECIDED], why)
        return None

    def decide(self) -> _KeySearch | None:
        """The first key found not linearizable, or None; `given_up` then lists the undecided keys."""
        waiting = self.keys
        factor = 1
        while waiting:
            undecided: list[_KeySearch] = []
            for turn, key in enumerate(waiting):
                if why := self._exhausted_budget():
                    self._give_up(undecided + waiting[turn:], why)
                    return None
                answer = self._run_slice(key, factor)
                if answer is SearchResult.IMPOSSIBLE:
                    return key
                if answer is SearchResult.UNDECIDED:
                    undecided.append(key)
            waiting = self._within_memory(undecided)
            factor *= 4
        return None

    def _run_slice(self, key: _KeySearch, factor: int) -> SearchResult:
        answer = SearchResult.UNDECIDED
        if key.search is None:
            answer = self._run_fast_path(key)
        if answer is SearchResult.UNDECIDED:
            answer = self._run_search(key, factor)
        if answer is not SearchResult.UNDECIDED:
            key.answer = answer
            self.decided += 1
        if self.progress is not None:
            self.progress(Progress(self.decided, len(self.keys), self.steps))
        return answer

    def _run_fast_path(self, key: _KeySearch) -> SearchResult:
        decision = try_fast_paths(key.calls, self.model)
        if decision is None:
            return SearchResult.UNDECIDED
        self.steps += len(key.calls)
        if decision.order is None:
            key.decision = decision
            return SearchResult.IMPOSSIBLE
        key.order = decision.order if self.witness else None
        return SearchResult.LINEARIZABLE

    def _run_search(self, key: _KeySearch, factor: int) -> SearchResult:
        if key.search is None:
            key.search = CombinedSearch(Problem(key.calls, self.model), keep=self.witness)
        search = key.search
        before = search.steps
        slice_steps = min(SLICE_STEPS_MAX, (200 + 2 * len(key.calls)) * factor)
        answer = search.run(max(1, min(slice_steps, self.budget.steps - self.steps)))
        self.steps += search.steps - before
        if answer is SearchResult.LINEARIZABLE:
            if self.witness:
                key.order = linearization(search.problem, search.path)
            key.search = None
        return answer

    def _exhausted_budget(self) -> str:
        if self.steps >= self.budget.steps:
            return f"the budget of {self.budget.steps:,} steps is used up"
        if self.deadline is not None and self.clock() >= self.deadline:
            return f"the budget of {self.budget.seconds:g} s is used up"
        return ""

    def _within_memory(self, keys: list[_KeySearch]) -> list[_KeySearch]:
        """The keys that fit into memory; the largest searches are given up."""
        sizes = {id(key): 0 if key.search is None else key.search.configurations for key in keys}
        while keys and sum(sizes[id(key)] for key in keys) > self.budget.configurations:
            largest = max(keys, key=lambda key: sizes[id(key)])
            keys = [key for key in keys if key is not largest]
            self._give_up(
                [largest], f"the budget of {self.budget.configurations:,} configurations is used up"
            )
        return keys

    def _give_up(self, keys: list[_KeySearch], why: str) -> None:
        for key in keys:
            explained = 0 if key.search is None else key.search.deepest
            if explained == len(_required(key.calls)):  # it is linearizable
                continue
            if key.search is not None:
                key.search.forget()
            key.stop_reason = why
            self.given_up.append(key)


def _required(calls: list[Call]) -> list[Call]:
    return sorted((call for call in calls if call.end is not None), key=by_end)


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"
