"""Holds and kills the requests of a pair, and has the judge compare that with their serial orders."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.serial.excuses import SESSIONS
from stormcellar.checkers.serial.facts import Crash, Experiment, Facts, Habits, Known, Outcome, Span
from stormcellar.checkers.serial.findings import Harm, Judged, Undecided
from stormcellar.checkers.serial.judge import completed, judge
from stormcellar.harness.aim import holds
from stormcellar.harness.aim.observations import Seen
from stormcellar.harness.cluster.in_process.replays import Flight, Stuck
from stormcellar.harness.cluster.in_process.side_effects import MAILS
from stormcellar.harness.datastores.errors import NotRestorable
from stormcellar.harness.journey.experiments import Experiments, Left
from stormcellar.harness.journey.messages import Request, Response, listed
from stormcellar.harness.journey.recording import Stop
from stormcellar.harness.journey.stage import Stage, reply_of
from stormcellar.harness.journey.survey import Recording, Survey
from stormcellar.harness.script.traffic import WAITED_NS, Traffic
from stormcellar.harness.suites.causes import Blamed, Played
from stormcellar.harness.suites.meetings import Alone, Meeting, Meetings, NotReplayable, Unsteady
from stormcellar.harness.suites.pairs import Pair
from stormcellar.harness.suites.results import Assignment, Found, Searched

JITTER_S: Final = 1.0


class PairSearch:
    """Remembers the tries and the findings of all pairs, so that none is made twice."""

    def __init__(self, meetings: Meetings, assignment: Assignment) -> None:
        self._meetings = meetings
        self._ignored = (SESSIONS, *assignment.ignored)
        self._is_strict = assignment.is_strict
        self._done: dict[Hashable, str] = {}
        """The digest of the pair that has made each try, or has found a serious race at a statement."""
        self._known: dict[str, tuple[Harm, str]] = {}
        """The worst harm for each name of a finding, and the digest of its pair."""
        for searched in assignment.earlier:
            self._learn(searched)

    def search(self, pair: Pair) -> Searched:
        result = Searched(pair.digest)
        try:
            self._search_steadily(pair, result)
        except NotReplayable as error:
            result.gaps[error.route] = error.reason
        except (Stuck, NotRestorable) as error:
            self._meetings.replays.abandon()
            self._meetings.replays.retire()
            result.gaps[" with ".join(dict.fromkeys([pair.first.route, pair.second.route]))] = str(error)
        for sighting in (pair.first, pair.second):
            result.code |= self._meetings.code.get(sighting.id, set())
        result.relies_on.discard(result.digest)
        return result

    def _search_steadily(self, pair: Pair, result: Searched) -> None:
        """A mock may only run out of answers after several replays, and new workers cure that."""
        while True:
            try:
                return self._search(pair, result)
            except Unsteady as error:
                if not self._meetings.use_fresh_workers(error.sighting):
                    raise

    def _search(self, pair: Pair, result: Searched) -> None:
        one, two = (self._meetings.at_home(sighting).host for sighting in (pair.first, pair.second))
        if not one.commits or (pair.kind == "other" and not two.commits):  # it has rolled back its writes
            return
        untried = chain(self._new_holds(pair, one, two, result), self._new_holds(pair, two, one, result))
        if pair.kind == "other" and not any(untried):
            return
        if (meeting := self._meetings.of(pair)) is None:
            result.is_apart = True
            return
        bench = Bench(self._meetings, meeting, self._ignored)
        for held, other in [(0, 0)] if pair.kind == "itself" else [(0, 1), (1, 0)]:
            own, theirs = bench.requests[held], bench.requests[other]
            for seen in self._new_holds(pair, own, theirs, result):
                found = self._judge(bench, bench.overlap(held, seen, other), result)
                if found is None:
                    continue
                self._done[_try_of(pair, own, seen, theirs)] = result.digest
                if any(each.harm <= Harm.DUPLICATE and each.route == own.sighting.route for each in found):
                    self._done[_statement_of(own, seen)] = result.digest
        if pair.kind == "itself":
            self._crash(bench, result)

    def _new_holds(self, pair: Pair, own: Alone, other: Alone, result: Searched) -> Iterator[Seen]:
        """Of the planner's holds, those before a change, because the next change has a stale value, too. A
        request without any, such as a single UPDATE, still overlaps itself."""
        steps = {seen.name: seen for seen in own.observation.own if seen.changes}
        attempts = holds.races(own.observation, other.observation)
        names = dict.fromkeys(turn.step for attempt in attempts for turn in attempt.draft.turns)
        chosen = [steps[name] for name in names if name in steps]
        if not chosen and pair.kind == "itself":
            chosen = list(steps.values())[-1:]
        for seen in chosen:
            if earlier := self._done.get(_statement_of(own, seen)) or self._done.get(
                _try_of(pair, own, seen, other)
            ):
                result.relies_on.add(earlier)
            else:
                yield seen

    def _crash(self, bench: Bench, result: Searched) -> None:
        """Kills the request before the first change after each commit, until it is left half done."""
        own, has_committed = bench.requests[0], False
        for seen in own.observation.own:
            if not seen.changes:
                continue
            keys = ("half done", own.sighting.route), ("crash", _statement_of(own, seen))
            if earlier := self._done.get(keys[0]) or self._done.get(keys[1]):
                result.relies_on.add(earlier)
            elif has_committed:
                found = self._judge(bench, bench.crash(seen), result) or ()
                self._done[keys[0] if any(each.kind == "crash" for each in found) else keys[1]] = (
                    result.digest
                )
            has_committed = not seen.step.is_in_transaction

    def _judge(self, bench: Bench, played: Played, result: Searched) -> list[Blamed] | None:
        """Returns None if the try says nothing. Proving a difference takes some twenty serial plays, so the
        judge first answers as if they all equalled the first one. More plays can only explain a difference,
        and so they are left out if that answer has nothing new."""
        route = played.requests[0].sighting.route
        if played.flights[0].held is None:
            raise Unsteady(
                played.requests[0].sighting, "it sends other statements each time, so it could not be held"
            )
        answer = judge(bench.completed(played.facts, partial(bench.guess, played.facts)))
        found = self._blamed(answer, played) if isinstance(answer, Judged) else []
        if isinstance(answer, Undecided) or any(map(self._is_new, found)):
            answer = judge(bench.completed(played.facts, bench.play))
            if isinstance(answer, Undecided):
                advice = f"; to compare the rest, add --races-ignore {','.join(answer.ignore)}"
                result.gaps[route] = answer.reason + (advice if answer.ignore else "")
                return None
            assert isinstance(answer, Judged)
            found = self._blamed(answer, played)
            result.found += [blamed.explained() for blamed in found if self._is_new(blamed)]
            self._learn(result)
        result.tries += 1
        result.relies_on.update(self._known[each.name][1] for each in found)
        return found

    def _blamed(self, answer: Judged, played: Played) -> list[Blamed]:
        found = [Blamed(finding, played) for finding in answer.findings]
        return [blamed for blamed in found if blamed.kind != "lesser" or self._is_strict]

    def _is_new(self, found: Found | Blamed) -> bool:
        return found.name not in self._known or found.harm < self._known[found.name][0]

    def _learn(self, searched: Searched) -> None:
        for found in filter(self._is_new, searched.found):
            self._known[found.name] = found.harm, searched.digest


def _statement_of(own: Alone, seen: Seen) -> Hashable:
    return own.sighting.route, seen.name, seen.step.origin


def _try_of(pair: Pair, own: Alone, seen: Seen, other: Alone) -> Hashable:
    """Is equal for holds at one statement, during which the same view changes the same columns of the tables
    that the held request uses. A follower is always tried, because its test may have reached a limit."""
    used = own.sighting.reads | own.sighting.changes
    effects = frozenset(effect for effect in other.effects if effect[0] in used)
    return (
        _statement_of(own, seen),
        other.sighting.route,
        effects,
        pair.digest if pair.kind == "follower" else pair.kind,
    )


class Bench:
    """A meeting as a journey of one or two requests. It is the `Transport` of its stage, on which the target
    of a request is its position."""

    def __init__(self, meetings: Meetings, meeting: Meeting, ignored: tuple[str, ...]) -> None:
        self.requests = [meeting.host] if meeting.host is meeting.guest else [meeting.host, meeting.guest]
        self._replays, self._contents, self._ignored = meetings.replays, meeting.contents, ignored
        self._stage = Stage(self, meetings.states, list(meetings.states), steer=self._steer)
        self._known = tuple(
            Known(alone.flight.replay.request.title, alone.sighting.route, tuple(sorted(alone.tables)))
            for alone in self.requests
        )
        stops = [
            Stop(Request("REPLAY", str(position), (), b""), alone.flight.status, meeting.contents)
            for position, alone in enumerate(self.requests)
        ]
        recording = Recording(stops, meeting.contents, self._known, Habits(), Survey([], 0.0, False, [], []))
        self._experiments = Experiments(self._stage, recording)
        self._left = Left(meeting.contents, 0.0)
        self._waits_s: dict[str, float] = {}
        self._repeats_waits = False

    def send(self, request: Request) -> Response:
        alone = self.requests[int(request.target)]
        flight = self._replays.run(alone.flight.replay, self._waits_s if self._repeats_waits else {})
        assert flight.ended is not None
        if re.search(r"Stop(Async)?Iteration", flight.ended.error):
            raise Unsteady(alone.sighting, "a mock of its test has run out of answers")
        return _without_page(flight.ended.response)

    def overlap(self, held: int, at: Seen, other: int) -> Played:
        first, second = self.requests[held].flight.replay, self.requests[other].flight.replay
        return self._try([held, other], partial(self._replays.overlap, first, at.name, second))

    def crash(self, before: Seen) -> Played:
        played = self._try([0], lambda: [self._replays.crash(self.requests[0].flight.replay, before.name)])
        return played._replace(facts=replace(played.facts, crash=Crash(played.facts.got.changes)))

    def completed(self, facts: Facts, play: Callable[[Experiment], Outcome]) -> Facts:
        """Begins with the outcomes that we have, so that the judge has to ask less often."""
        return completed(replace(facts, serial=tuple(self._experiments.kept.items())), play)

    def play(self, experiment: Experiment) -> Outcome:
        outcome = self._experiments.play(experiment, self._left)
        if experiment.order and experiment.manner in ("plain", "spaced", "latest"):
            alone, status = self.requests[experiment.order[0]], outcome.statuses[0]
            if status != alone.flight.status:
                raise Unsteady(
                    alone.sighting, f"a later replay got {status} instead of {alone.flight.status}"
                )
        return outcome

    def guess(self, facts: Facts, experiment: Experiment) -> Outcome:
        """Gives the outcome of an order's first play for each of its repetitions that has not been played.
        The requests after a race only show its harm, so they are taken to work as they do by themselves."""
        if facts.crash is None and (experiment.manner == "continued" or len(experiment.order) > 2):
            return self.play(Experiment(0, experiment.order[-1:]))
        if experiment.manner in ("shifted", "continued", "expired"):
            return self.play(experiment)
        return self.play(Experiment(0, experiment.order))

    def _steer(self, method: Callable[..., Any], *arguments: Any) -> None:
        if method is Traffic.repeat_waits:
            [self._repeats_waits] = arguments

    def _try(self, positions: Sequence[int], send: Callable[[], list[Flight]]) -> Played:
        self._stage.restore(self._contents)
        began_s = time.time()
        flights = send()
        self._left = Left(self._stage.read(), began_s)
        events = sorted(moment for flight in flights for moment in (flight.began_ns, flight.ended_ns))
        released_ns = flights[0].held.arrived_ns if flights[0].held else None
        spans, replies, self._waits_s = [], [], {}
        for position, flight in zip(positions, flights, strict=True):
            is_in_hold = flight.ended_ns < (released_ns or 0) and flight.status >= 500
            spans.append(
                Span(position, events.index(flight.began_ns), events.index(flight.ended_ns), is_in_hold)
            )
            reply = reply_of(_without_page(flight.ended.response) if flight.ended else None, 0.0)
            replies.append(replace(reply, took_s=(flight.ended_ns - flight.began_ns) / 1e9))
            for step in flight.steps:
                if step.answered_ns and (step.interference or step.answered_ns - step.sent_ns > WAITED_NS):
                    self._waits_s[step.shape] = (step.answered_ns - step.sent_ns) / 1e9
        changes = self._stage.changes(self._contents, self._left.contents)
        got = Outcome(tuple(replies), tuple(changes), began_s, time.time())
        facts = Facts(
            self._known, 0, tuple(spans), got, ignored=self._ignored, mails=(MAILS,), jitter_s=JITTER_S
        )
        return Played(facts, [self.requests[position] for position in positions], flights)


def _without_page(response: Response) -> Response:
    """The text of an HTML page is not compared, because that would cost more than the request."""
    is_html = any(kind.startswith("text/html") for kind in listed(response.headers, "content-type"))
    return response._replace(body=b"") if is_html and response.body.lstrip().startswith(b"<") else response
