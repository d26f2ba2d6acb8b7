"""The serial orders that could explain a try, and the plays that the judge needs of them.

Most tries are explained by two plays of one order. More plays are only asked for while a difference remains,
because each of them may show that a value is generated.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import combinations, filterfalse
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.serial import times
from stormcellar.checkers.serial.changes import Change
from stormcellar.checkers.serial.facts import Experiment, Facts, Known, Outcome, Reply, Span
from stormcellar.checkers.serial.model import (
    Model,
    Sample,
    matcher_of,
    models_of,
    only_changes_times,
    sizes_of,
)
from stormcellar.checkers.serial.statuses import status_words
from stormcellar.checkers.serial.values import Mismatch

ROUNDS: Final = 5
"""The further plain plays before a difference counts. With the others, they show a tossed coin in all but one
of 256 cases."""
QUICK: Final = 1
THOROUGH: Final = 4
"""The depths to which all orders, and the nearest ones, are played."""
LEFT_OUT_MAX: Final = 3


class Missing(Exception):
    """The facts lack the outcomes of these experiments."""

    def __init__(self, experiments: Iterable[Experiment]) -> None:
        self.experiments = tuple(experiments)


class Candidate(NamedTuple):
    """The try's requests in a serial order. Some failed ones may be left out."""

    spans: tuple[Span, ...]
    experiment: Experiment


class Reference(NamedTuple):
    candidate: Candidate
    model: Model
    requests: tuple[Known, ...]

    def replies_to(self, span: Span) -> list[Reply]:
        """One for each sample, or none if the request is left out."""
        if span not in self.candidate.spans:
            return []
        at = self.candidate.spans.index(span)
        return [sample.outcome.replies[at] for sample in self.model.samples]

    def status_of(self, span: Span) -> int | None:
        return next((reply.status for reply in self.replies_to(span)), None)

    def __str__(self) -> str:
        """For example, `request 2 (200), then request 3 (409)`."""
        steps = []
        for span in self.candidate.spans:
            noun = self.requests[span.position].noun
            steps.append(f"{noun} {span.position + 1} ({status_words(self.status_of(span))})")
        if self.candidate.experiment.jobs != "each":
            steps.append("their jobs")
        nouns = sorted({request.noun for request in self.requests}, reverse=True)
        return ", then ".join(steps) or f"no {' or '.join(nouns)} at all"


class References:
    """The methods raise `Missing`. All outcomes are without what the user ignores."""

    def __init__(self, facts: Facts, play: Callable[[Experiment], Outcome] | None = None) -> None:
        self._play = play
        self._facts = facts
        self._outcomes = dict(facts.serial)
        self._references: dict[tuple[Experiment, int], list[Model]] = {}
        self._ignored = {*facts.ignored, facts.effects} - {""}
        self._heartbeats = {
            (change.table, change.key) for change in facts.habits.when_idle if self._is_heartbeat(change)
        }
        self.got = self._counted(facts.got)
        self.replies = dict(zip(facts.spans, facts.got.replies, strict=True))
        self.failed = [span for span, reply in self.replies.items() if reply.has_failed]
        self.whole = list(self.candidates(facts.spans))

    def candidates(self, spans: Sequence[Span]) -> Iterator[Candidate]:
        """A job comes after its request, but it may come after the next request, too, and after that one's
        job. The request that ended first comes first, because it has usually committed first."""
        requests, base = self._facts.requests, self._facts.base
        orders = list(_orders(sorted(spans, key=lambda span: span.ended)))
        if len(orders) == 1 and [requests[span.position].has_job for span in spans[-2:]] == [True, True]:
            orders.append((*spans[:-2], spans[-1], spans[-2]))
        plain = [Candidate(own, Experiment(base, tuple([span.position for span in own]))) for own in orders]
        yield from plain
        for order, experiment in plain:
            if len(order) > 1 and requests[order[-2].position].has_job:
                yield Candidate(order, replace(experiment, jobs="arrival"))
                if requests[order[-1].position].has_job:
                    yield Candidate(order, replace(experiment, jobs="opposite"))

    def partial(self, optional: Sequence[Span]) -> list[Candidate]:
        found: list[Candidate] = []
        for count in range(1, LEFT_OUT_MAX + 1):
            for left_out in combinations(optional, count):
                found += self.candidates([span for span in self._facts.spans if span not in left_out])
        return found

    def first_plays(self) -> list[Reference]:
        return [self.of(candidate, 0)[0] for candidate in self.whole]

    @cached_property
    def usual_changes(self) -> list[Change]:
        """Those of the orders with all requests."""
        return [change for play in self.first_plays() for change in play.model.first.changes]

    def nearest(
        self, candidates: Callable[[], Iterable[Candidate]], distance: Callable[[Reference], tuple[int, ...]]
    ) -> Reference:
        """The first reference whose distance is all zeros, or else the nearest one, played thoroughly. Any
        order that changes as many rows as the try may come nearer with more plays."""
        best: dict[Candidate, tuple[tuple[int, ...], Reference]] = {}
        depths: dict[Candidate, int] = {}

        def is_explained_by(candidate: Candidate, depth: int) -> bool:
            measured = [(distance(reference), reference) for reference in self.of(candidate, depth)]
            best[candidate], depths[candidate] = min(measured, key=lambda pair: pair[0]), depth
            return not any(best[candidate][0])

        for candidate in filterfalse(self._is_redundant, candidates()):
            if is_explained_by(candidate, 0) or is_explained_by(candidate, QUICK):
                return best[candidate][1]
        for candidate in sorted(best, key=lambda candidate: best[candidate][0]):
            if is_explained_by(candidate, QUICK + 1):
                return best[candidate][1]
        while True:
            least = min(measured for measured, _ in best.values())
            hopeful = [
                candidate
                for candidate, (measured, reference) in best.items()
                if measured[0] == least[0] or sizes_of(reference.model.first) == sizes_of(self.got)
            ]
            candidate = min(hopeful, key=lambda candidate: (depths[candidate], best[candidate][0]))
            if depths[candidate] == THOROUGH or is_explained_by(candidate, depths[candidate] + 1):
                return best[candidate][1]

    def of(self, candidate: Candidate, depth: int) -> list[Reference]:
        key = candidate.experiment, depth
        if key not in self._references:
            self._references[key] = self._models(*key)
        return [Reference(candidate, model, self._facts.requests) for model in self._references[key]]

    def play(self, *experiments: Experiment) -> list[Sample]:
        if missing := [experiment for experiment in experiments if experiment not in self._outcomes]:
            if self._play is None:
                raise Missing(missing)
            self._outcomes.update(zip(missing, map(self._play, missing), strict=True))
        return [Sample(experiment, self._counted(self._outcomes[experiment])) for experiment in experiments]

    def whole_outcomes(self, *experiments: Experiment) -> list[Outcome]:
        """As `play`, but nothing is left out."""
        self.play(*experiments)
        return [self._outcomes[experiment] for experiment in experiments]

    def repetitions(self, experiment: Experiment) -> list[Sample]:
        """The plays of an order that differ in nothing that we control."""
        rounds = [replace(experiment, round=number) for number in range(ROUNDS + 1)]
        return self.play(*rounds, replace(experiment, manner="latest"))

    def _is_redundant(self, candidate: Candidate) -> bool:
        """Whether it makes no difference that the jobs come later."""
        if candidate.experiment.jobs == "each":
            return False
        [late] = self.play(candidate.experiment)
        usual = self.of(Candidate(candidate.spans, replace(candidate.experiment, jobs="each")), QUICK)[
            0
        ].model
        return late.is_like(usual.samples[0]) and not _mismatches(usual, late)

    def _models(self, experiment: Experiment, depth: int) -> list[Model]:
        samples = self.play(experiment)
        if not experiment.order:
            return models_of(samples)
        if depth >= QUICK:
            samples += self._shifted(samples[0])
        if depth >= QUICK + 1:
            samples += self.play(replace(experiment, manner="spaced"))
        if depth == THOROUGH:
            samples += self.repetitions(experiment)[1:]
            if self._has_further_heartbeat(samples):
                rested = replace(experiment, manner="rested")
                samples += self.play(rested, replace(rested, round=1))
        models = models_of(samples)
        if depth >= QUICK + 2:
            [delayed] = self.play(replace(experiment, manner="delayed"))
            return [_with_durations(model, delayed) for model in models]
        return models

    def _has_further_heartbeat(self, samples: Sequence[Sample]) -> bool:
        """Whether the try has put a new time into a row that no sample has changed. Many applications note a
        user's last visit only now and then, so plays in quick succession do not show that."""
        usual = {change.place for sample in samples for change in sample.outcome.changes}
        return any(change.place not in usual and self._is_heartbeat(change) for change in self.got.changes)

    def _shifted(self, plain: Sample) -> list[Sample]:
        """If a request names the id of a row that an earlier one creates, then that sequence cannot move. So
        the sequences are moved table by table, and only the plays that still work become samples."""
        experiment = replace(plain.experiment, manner="shifted")
        [shifted] = self.play(experiment)
        if shifted.is_like(plain):
            return [shifted]
        tables = [table for table, kind in plain.sizes if kind == "new"]
        return [shifted, *self.play(*[replace(experiment, table=table) for table in tables])]

    def _counted(self, outcome: Outcome) -> Outcome:
        has_effects = any(change.table == self._facts.effects for change in outcome.changes)
        if not (self._facts.ignored or self._heartbeats or has_effects):
            return outcome
        kept = [self._without_ignored(change) for change in outcome.changes]
        return replace(outcome, changes=tuple(filter(self._counts, kept)))

    def _without_ignored(self, change: Change) -> Change:
        def rest(row: dict[str, str | None]) -> dict[str, str | None]:
            return {name: row[name] for name in row if f"{change.table}.{name}" not in self._ignored}

        return Change(change.table, change.kind, change.key, rest(change.values), rest(change.before))

    def _counts(self, change: Change) -> bool:
        if change.table in self._ignored or (change.kind == "changed" and change.values == change.before):
            return False
        return not ((change.table, change.key) in self._heartbeats and self._is_heartbeat(change))

    def _is_heartbeat(self, change: Change) -> bool:
        return only_changes_times(change, self._facts.got.began_s)


def _with_durations(model: Model, delayed: Sample) -> Model:
    """Adds the delayed play if waiting has only made numbers larger. Anything else may be the try's own bug
    again, such as that of a thread which starts before the commit."""
    if delayed.is_like(model.samples[0]) and all(map(_has_grown, _mismatches(model, delayed))):
        return Model([*model.samples, delayed])
    return model


def _mismatches(model: Model, play: Sample) -> list[Mismatch]:
    """Those of the rows and the replies of another play of the same requests."""
    found: list[Mismatch] = []
    for difference in model.compare(play.outcome)[0]:
        found += difference.mismatches or [Mismatch((difference.table,), difference.kind, "")]
    matcher = matcher_of(play.outcome, model.samples)
    for at, reply in enumerate(play.outcome.replies):
        bodies = [sample.outcome.replies[at].body for sample in model.samples]
        found += matcher.match((), reply.body, bodies).mismatches
    return found


def _has_grown(mismatch: Mismatch) -> bool:
    def numbers(text: str) -> list[float]:
        return [float(number) for number in times.NUMBER.findall(text)]

    return bool(numbers(mismatch.expected)) and numbers(mismatch.got) > numbers(mismatch.expected)


def _orders(spans: Sequence[Span]) -> Iterator[tuple[Span, ...]]:
    """The orders in which no request comes before one that had ended when it began."""
    if not spans:
        yield ()
    for first in spans:
        if not any(other.ended < first.began for other in spans):
            for rest in _orders([other for other in spans if other is not first]):
                yield first, *rest
