"""Plays the tries and the serial orders of a pair of requests."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.serial.facts import Crash, Experiment, Facts, Habits, Known, Outcome, Reply, Span
from stormcellar.checkers.serial.findings import Judged, Needs, Undecided
from stormcellar.checkers.serial.judge import judge
from stormcellar.checkers.serial.references import ROUNDS
from stormcellar.harness.core.interleaving.traffic import WAITED_NS, Traffic
from stormcellar.harness.definitions.journey.experiments import Experiments, Left
from stormcellar.harness.definitions.journey.messages import RecordedRequest, Response, listed
from stormcellar.harness.definitions.journey.recording import Stop
from stormcellar.harness.definitions.journey.stage import Stage, reply_of
from stormcellar.harness.definitions.journey.survey import RecordedJourney, Survey
from stormcellar.harness.races.causes import Played
from stormcellar.harness.races.replay.replays import Execution
from stormcellar.harness.races.replay.side_effects import MAILS
from stormcellar.harness.races.setups import PairSetup, Setups, Unsteady
from stormcellar.harness.search.aim.observations import Seen
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

JITTER_S: Final = 1.0


class ScheduleRunner:
    """A pair's setup as a journey of one or two requests. It is the `Transport` of its stage, on which the
    target of a request is its position."""

    def __init__(self, setups: Setups, setup: PairSetup, ignored: tuple[str, ...]) -> None:
        self.requests = [setup.host] if setup.host is setup.guest else [setup.host, setup.guest]
        self._replays, self._contents, self._ignored = setups.replays, setup.contents, ignored
        self._stage = Stage(self, setups.states, list(setups.states), steer=self._steer)
        self._known = tuple(
            Known(solo.execution.replay.request.title, solo.operation.route, tuple(sorted(solo.tables)))
            for solo in self.requests
        )
        stops = [
            Stop(RecordedRequest("REPLAY", str(position), (), b""), solo.execution.status, setup.contents)
            for position, solo in enumerate(self.requests)
        ]
        recording = RecordedJourney(
            stops, setup.contents, self._known, Habits(), Survey([], 0.0, False, [], [])
        )
        self._experiments = Experiments(self._stage, recording)
        self._left = Left(setup.contents, 0.0)
        self._waits_s: dict[str, float] = {}
        self._repeats_waits = False
        self._takes_new_workers = False

    def send(self, request: RecordedRequest) -> Response:
        solo = self.requests[int(request.target)]
        if self._takes_new_workers:
            self._replays.retire(solo.execution.replay.capture.address)
        execution = self._replays.run(solo.execution.replay, self._waits_s if self._repeats_waits else {})
        assert execution.ended is not None
        if re.search(r"Stop(Async)?Iteration", execution.ended.error):
            raise Unsteady(solo.operation, "a mock of its test has run out of answers")
        return _without_page(execution.ended.response)

    def overlap(self, held: int, at: Seen, other: int) -> Played:
        first, second = self.requests[held].execution.replay, self.requests[other].execution.replay
        return self._try([held, other], partial(self._replays.overlap, first, at.name, second))

    def crash(self, before: Seen) -> Played:
        played = self._try([0], lambda: [self._replays.crash(self.requests[0].execution.replay, before.name)])
        return played._replace(facts=replace(played.facts, crash=Crash(played.facts.got.changes)))

    def judged(self, facts: Facts, play: Callable[[Experiment], Outcome]) -> Judged | Undecided:
        """An outcome that we have is never guessed."""
        answer = judge(replace(facts, serial=tuple(self._experiments.kept.items())), play)
        assert not isinstance(answer, Needs)
        return answer

    def play(self, experiment: Experiment) -> Outcome:
        """An overlap takes two workers, whereas one can serve a whole serial order. So the last repetition
        gets new workers, which shows the values that depend on the process, such as its id."""
        self._takes_new_workers = experiment.round == ROUNDS
        outcome = self._experiments.play(experiment, self._left)
        if experiment.order and experiment.manner in ("plain", "spaced", "latest"):
            solo, status = self.requests[experiment.order[0]], outcome.statuses[0]
            if status != solo.execution.status:
                raise Unsteady(
                    solo.operation, f"a later replay got {status} instead of {solo.execution.status}"
                )
        return outcome

    def guess(self, facts: Facts, experiment: Experiment) -> Outcome:
        """Gives the outcome of an order's first play for each of its repetitions that has not been played.
        The requests after a race only show its harm, so they are taken to work as they do by themselves."""
        if facts.crash is None and (experiment.manner == "continued" or len(experiment.order) > 2):
            return self._by_itself(experiment.order[-1])
        if len(experiment.order) == 1 and experiment.round > ROUNDS:  # it only checks that a restore works
            return self._by_itself(experiment.order[0])
        if experiment.manner in ("shifted", "continued", "expired"):
            return self.play(experiment)
        return self.play(Experiment(0, experiment.order))

    def _by_itself(self, position: int) -> Outcome:
        solo = self.requests[position]
        return Outcome((Reply(solo.execution.status),), tuple(solo.changes), 0.0, 0.0)

    def _steer(self, method: Callable[..., Any], *arguments: Any) -> None:
        if method is Traffic.repeat_waits:
            [self._repeats_waits] = arguments

    def _try(self, positions: Sequence[int], send: Callable[[], list[Execution]]) -> Played:
        self._stage.restore(self._contents)
        began_s = time.time()
        executions = send()
        self._left = Left(self._stage.read(), began_s)
        events = sorted(
            moment for execution in executions for moment in (execution.began_ns, execution.ended_ns)
        )
        released_ns = executions[0].held.arrived_ns if executions[0].held else None
        spans, replies, self._waits_s = [], [], {}
        for position, execution in zip(positions, executions, strict=True):
            is_in_hold = execution.ended_ns < (released_ns or 0) and execution.status >= 500
            spans.append(
                Span(position, events.index(execution.began_ns), events.index(execution.ended_ns), is_in_hold)
            )
            reply = reply_of(_without_page(execution.ended.response) if execution.ended else None, 0.0)
            replies.append(replace(reply, took_s=(execution.ended_ns - execution.began_ns) / 1e9))
            for step in execution.steps:
                if step.answered_ns and (step.interference or step.answered_ns - step.sent_ns > WAITED_NS):
                    self._waits_s[step.shape] = (step.answered_ns - step.sent_ns) / 1e9
        changes = self._stage.changes(self._contents, self._left.contents)
        got = Outcome(tuple(replies), tuple(changes), began_s, time.time())
        facts = Facts(
            self._known, 0, tuple(spans), got, ignored=self._ignored, mails=(MAILS,), jitter_s=JITTER_S
        )
        return Played(facts, [self.requests[position] for position in positions], executions)


def _without_page(response: Response) -> Response:
    """The text of an HTML page is not compared, because that would cost more than the request."""
    is_html = any(kind.startswith("text/html") for kind in listed(response.headers, "content-type"))
    return response._replace(body=b"") if is_html and response.body.lstrip().startswith(b"<") else response
