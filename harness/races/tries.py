"""Holds and kills the requests of a pair, and has the judge compare that with their serial orders."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Sequence
from itertools import chain

from stormcellar.checkers.serial.excuses import SESSIONS
from stormcellar.checkers.serial.findings import Harm, Judged, Undecided
from stormcellar.harness.races.causes import Blamed, Played
from stormcellar.harness.races.code import is_own_file, unit_of
from stormcellar.harness.races.pairs import Pair
from stormcellar.harness.races.replay.replays import Stuck
from stormcellar.harness.races.results import Assignment, Finding, Message, PairResult, Proof, Symptom
from stormcellar.harness.races.schedules import ScheduleRunner
from stormcellar.harness.races.setups import NotReplayable, Setups, SoloRun, Unsteady
from stormcellar.harness.search.aim import holds
from stormcellar.harness.search.aim.observations import Seen
from stormcellar.harness.statements.datastores.errors import NotRestorable


class PairSearch:
    """Remembers the tries of all pairs, so that none is made twice. `tell` passes a message to the search's
    loop, and returns whether that asks for a proof."""

    def __init__(self, setups: Setups, assignment: Assignment, tell: Callable[[Message], bool]) -> None:
        self._setups = setups
        self._ignored = (SESSIONS, *assignment.ignored)
        self._is_strict = assignment.is_strict
        self._tell = tell
        self._done: dict[Hashable, str] = {}
        """The digest of the pair that has made each try."""
        self._accepted, self._failing = assignment.accepted, set(assignment.failing)
        self._postponed: dict[Hashable, str] = {}
        """The origin of the failing race that was seen at each of these places."""
        self._code_of_tries: set[str] = set()
        """The units that have sent statements in the present pair's tries. A retry only runs there."""

    def search(self, pair: Pair) -> PairResult:
        result = PairResult(pair.digest)
        self._code_of_tries.clear()
        replays = self._setups.replays.count
        try:
            self._search_steadily(pair, result)
        except NotReplayable as error:
            result.gaps[error.route] = error.reason
            result.lacks_replay = not isinstance(error, Unsteady)
        except (Stuck, NotRestorable) as error:
            self._setups.replays.abandon()
            self._setups.replays.retire()
            result.gaps[" with ".join(dict.fromkeys([pair.first.route, pair.second.route]))] = str(error)
        result.code.append(frozenset(self._code_of_tries))
        for operation in (pair.first, pair.second):
            result.code.append(frozenset(self._setups.code.get(operation.id, ())))
        result.replays = self._setups.replays.count - replays
        result.relies_on.discard(result.digest)
        return result

    def _search_steadily(self, pair: Pair, result: PairResult) -> None:
        """A mock may only run out of answers after several replays, and new workers cure that."""
        while True:
            try:
                return self._search(pair, result)
            except Unsteady as error:
                if not self._setups.use_fresh_workers(error.operation):
                    raise

    def _search(self, pair: Pair, result: PairResult) -> None:
        one, two = (self._setups.at_home(operation).host for operation in (pair.first, pair.second))
        if not one.commits or (pair.kind == "other" and not two.commits):  # it has rolled back its writes
            return
        untried = chain(self._new_holds(pair, one, two, result), self._new_holds(pair, two, one, result))
        if pair.kind == "other" and not any(untried):
            return
        if (setup := self._setups.of(pair)) is None:
            result.is_apart = True
            return
        runner = ScheduleRunner(self._setups, setup, self._ignored)
        for held, other in [(0, 0)] if pair.kind == "itself" else [(0, 1), (1, 0)]:
            own, theirs = runner.requests[held], runner.requests[other]
            for seen in self._new_holds(pair, own, theirs, result):
                symptoms = self._judge(runner, runner.overlap(held, seen, other), result)
                if symptoms is not None:
                    self._postpone(symptoms, own, seen, theirs)
                    self._done[_try_of(pair, own, seen, theirs)] = result.digest
        if pair.kind == "itself":
            self._crash(runner, result)
            result.unknown = self._unknown_names()

    def _unknown_names(self) -> set[str]:
        unknown = set(self._ignored) - {SESSIONS}
        for state in self._setups.states.values():
            for table, columns in state.columns().items():
                unknown -= {table, *(f"{table}.{column}" for column in columns)}
        return unknown

    def _new_holds(self, pair: Pair, own: SoloRun, other: SoloRun, result: PairResult) -> Iterator[Seen]:
        """Of the planner's holds, those before a change, because the next change has a stale value, too. A
        request without any, such as a single UPDATE, still overlaps itself."""
        steps = {seen.name: seen for seen in own.observation.own if seen.changes}
        attempts = holds.races(own.observation, other.observation)
        names = dict.fromkeys(turn.step for attempt in attempts for turn in attempt.draft.turns)
        chosen = [steps[name] for name in names if name in steps]
        if not chosen and pair.kind == "itself":
            chosen = list(steps.values())[-1:]
        for seen in chosen:
            if earlier := self._done.get(_try_of(pair, own, seen, other)):
                result.relies_on.add(earlier)
            elif origins := set(filter(None, map(self._postponed.get, _places(own, seen, other)))):
                result.waits_for |= origins
            else:
                yield seen

    def _postpone(self, symptoms: Sequence[Symptom], own: SoloRun, seen: Seen, other: SoloRun) -> None:
        """More holds at the place of a serious race would mostly show it again. They wait for as long as it
        fails the command, so nothing can hide behind it in a command that passes."""
        with_anybody, with_other = _places(own, seen, other)
        for symptom in symptoms:
            if symptom.harm <= Harm.DUPLICATE and symptom.origin in self._failing:
                self._postponed[with_anybody if symptom.route == own.operation.route else with_other] = (
                    symptom.origin
                )

    def _crash(self, runner: ScheduleRunner, result: PairResult) -> None:
        """Kills the request before the first change after each commit, until it is left half done."""
        own, has_committed = runner.requests[0], False
        for seen in own.observation.own:
            if not seen.changes:
                continue
            keys = ("half done", own.operation.route), ("crash", _statement_of(own, seen))
            if earlier := self._done.get(keys[0]) or self._done.get(keys[1]):
                result.relies_on.add(earlier)
            elif has_committed:
                found = self._judge(runner, runner.crash(seen), result) or ()
                self._done[keys[0] if any(each.kind == "crash" for each in found) else keys[1]] = (
                    result.digest
                )
            has_committed = not seen.step.is_in_transaction

    def _judge(self, runner: ScheduleRunner, played: Played, result: PairResult) -> Sequence[Symptom] | None:
        """Returns None if the try says nothing. Proving a difference takes some twenty serial plays, so the
        judge first answers as if they all equalled the first one. More plays can only explain a difference,
        and so they are left out unless the loop asks for them."""
        if played.executions[0].held is None:
            raise Unsteady(
                played.requests[0].operation, "it sends other statements each time, so it could not be held"
            )
        lines = {line for step in played.steps for line in (step.origin, *step.callers) if line}
        self._code_of_tries.update(
            unit_of(line.file, line.function) for line in lines if is_own_file(line.file)
        )
        answer = runner.guess()
        if isinstance(answer, Undecided):
            return self._prove(runner, played, result)
        symptoms = [blamed.symptom for blamed in self._blamed(answer, played)]
        if any(map(self._tell, symptoms)):
            return self._prove(runner, played, result)
        result.tries += 1
        result.unproved += [symptom for symptom in symptoms if symptom not in result.unproved]
        return symptoms

    def _prove(self, runner: ScheduleRunner, played: Played, result: PairResult) -> list[Finding] | None:
        route = played.requests[0].operation.route
        found: list[Finding] = []
        try:
            answer = runner.prove()
            if isinstance(answer, Undecided):
                advice = f"; to compare the rest, add --races-ignore {','.join(answer.ignore)}"
                result.gaps[route] = answer.reason + (advice if answer.ignore else "")
                return None
            if answer.findings and all(
                solo.operation.id in self._setups.with_fake_redis for solo in played.requests
            ):
                result.gaps[route] = (
                    "its replays do not share their fakeredis, in which a lock might prevent this: "
                    + answer.findings[0].sentence
                )
                return None
            found += [blamed.explained() for blamed in self._blamed(answer, played)]
        finally:
            self._tell(Proof(found))
        result.tries += 1
        result.found += found
        if self._accepted is not None:
            self._failing.update(each.origin for each in found if not self._accepted.issuperset(each.names))
        return found

    def _blamed(self, answer: Judged, played: Played) -> list[Blamed]:
        found = [Blamed(finding, played) for finding in answer.findings]
        return [blamed for blamed in found if blamed.kind != "lesser" or self._is_strict]


def _statement_of(own: SoloRun, seen: Seen) -> Hashable:
    return own.operation.route, seen.name, seen.step.origin


def _places(own: SoloRun, seen: Seen, other: SoloRun) -> tuple[Hashable, Hashable]:
    """A line of a view with the tables that it writes, first by itself and then with the other view."""
    place = (
        own.operation.route,
        seen.step.origin,
        frozenset(access.name for access in seen.footprint.accesses),
    )
    return place, (place, other.operation.route)


def _try_of(pair: Pair, own: SoloRun, seen: Seen, other: SoloRun) -> Hashable:
    """Is equal for holds at one statement, during which the same view changes the same columns of the tables
    that the held request uses. A follower is always tried, because its test may have reached a limit."""
    used = own.operation.reads | own.operation.changes
    effects = frozenset(effect for effect in other.effects if effect[0] in used)
    return (
        _statement_of(own, seen),
        other.operation.route,
        effects,
        pair.digest if pair.kind == "follower" else pair.kind,
    )
