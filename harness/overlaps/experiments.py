"""Carries out the serial experiments that the judge asks for.

Their outcomes are cached, but the judge never sees one that it has not asked for, so no try depends on
another. Each way of playing an order brings out another kind of generated value: shifted sequences show
ids, pauses show times, slow statements show durations, and plain repetitions show random choices. A rare
random value can escape them all, which is why a fresh start must repeat each finding.

After a crash, the orders may wait as long as the try did, so that a timer which fires meanwhile is no
finding. That only counts for tables that the try has changed, because a cleanup that empties a table would
otherwise make a lost job look like a finished one.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from typing import Final, NamedTuple

from stormcellar.checkers.serial.facts import Experiment, Outcome, Reply
from stormcellar.harness.core.interleaving.traffic import Traffic
from stormcellar.harness.overlaps.stage import Contents, Stage
from stormcellar.harness.overlaps.survey import RecordedJourney

NEXT_SECOND_S: Final = 1.05
REST_S: Final = 65.0
RECLAIM_MAX_S: Final = 930.0
"""A queue may take this long to give a crashed worker's job out again."""
LEASE_MAX_S: Final = {True: RECLAIM_MAX_S, False: 12.0}
"""The longest lease for whose end a retry or a job is awaited, in the simulator and on real processes."""
KEPT_MAX: Final = 2_000


class Left(NamedTuple):
    """The `contents` that a try has left, when it began, and how late its last job was."""

    contents: Contents
    began_s: float
    waited_s: float = 0.0


class Experiments:
    """`kept` has the outcomes that serve any try. The judge only gets those that it asks for, so they save
    time without changing a verdict. The methods raise `NotRestorable`."""

    def __init__(self, stage: Stage, recording: RecordedJourney) -> None:
        self.kept: dict[Experiment, Outcome] = {}
        self._stage = stage
        self._recording = recording
        self._lease_max_s = LEASE_MAX_S[stage.is_simulated]
        stops, summaries = recording.stops, recording.survey.requests
        reads = {
            stop.request: position
            for position, stop in enumerate(stops)
            if stop.request.method == "GET" and summaries[position].repeats
        }
        self._reads = sorted(reads.values())

    def play(self, experiment: Experiment, left: Left) -> Outcome:
        if not experiment.serves_any_try:
            return self._played(experiment, left)
        self.kept[experiment] = outcome = self.kept.pop(experiment, None) or self._played(experiment, left)
        if len(self.kept) > KEPT_MAX:
            del self.kept[next(iter(self.kept))]
        return outcome

    def alone(self, position: int) -> Outcome:
        """What a request did by itself before the first try."""
        return self._recording.alone[position]

    def send_reads(self) -> dict[int, Reply]:
        """Sends each different read of the journey."""
        replies = {at: self._stage.send(self._recording.stops[at].request) for at in self._reads}
        if any(self._recording.survey.requests[at].has_job for at in self._reads):
            self._stage.settle()
        return replies

    def long_lease_s(self) -> float:
        """The shortest lease of the try's requests for whose end no retry waits, or 0."""
        return min([lease_s for lease_s in self._leases_s() if lease_s > self._lease_max_s], default=0.0)

    def _leases_s(self) -> Collection[float]:
        return self._stage.steer(Traffic.leases_in_rows_s, time.time()) or ()

    def _played(self, experiment: Experiment, left: Left) -> Outcome:
        stage, manner, base = self._stage, experiment.manner, self._recording.before(experiment.base)
        if manner == "rested" and stage.is_simulated:
            stage.pass_time(REST_S)
        began_s = left.began_s if manner in ("continued", "expired") else time.time()
        if manner == "continued":
            stage.restore(left.contents)
        elif manner == "expired":
            stage.restore(stage.expired(base, left.contents))
            if short_s := [lease_s for lease_s in self._leases_s() if lease_s <= self._lease_max_s]:
                stage.pass_time(max(short_s) + NEXT_SECOND_S)
        else:
            stage.restore(base, [experiment.table] if experiment.table else manner == "shifted")
        replies = []
        for step in range(len(experiment.order)):
            replies.append(self._send(experiment, step))
            if experiment.pause_s and step == max(0, len(experiment.order) - 2):
                stage.pass_time(experiment.pause_s)
        if experiment.wait_s:
            stage.sleep(experiment.wait_s)
            stage.settle()
        if manner == "delayed":
            stage.steer(Traffic.repeat_waits, False)
        elif manner == "latest":
            stage.sleep(left.waited_s)
        changes, ended_s = stage.changes(base), time.time()
        if manner == "grafted":
            stage.restore({name: left.contents[name] for name in stage.compared})
        reads = self.send_reads() if experiment.has_reads else {}
        tokens = stage.tokens_among(changes) if manner in ("continued", "expired") else ()
        return Outcome(tuple(replies), tuple(changes), began_s, ended_s, reads, tokens)

    def _spacing_s(self, experiment: Experiment, step: int) -> float:
        """The time that passes before a request of a spaced order."""
        return NEXT_SECOND_S

    def _send(self, experiment: Experiment, step: int) -> Reply:
        stage = self._stage
        if experiment.manner == "spaced":
            stage.pass_time(self._spacing_s(experiment, step))
        elif experiment.manner == "grafted" and experiment.round == 2:
            stage.pass_time(NEXT_SECOND_S)
        elif experiment.manner == "delayed":
            stage.steer(Traffic.repeat_waits, True)
        remaining = len(experiment.order) - 1 - step
        jobs_wait = experiment.jobs != "each" and remaining <= 1
        with stage.jobs_deferred(also_threads=jobs_wait):
            reply = stage.send(self._recording.stops[experiment.order[step]].request, is_traced=jobs_wait)
        if not jobs_wait:
            stage.run_jobs()
        elif not remaining:
            stage.run_jobs(are_several=True, is_last_first=experiment.jobs == "opposite")
        elif not stage.workers:  # a thread's job must have arrived, or it may look like the next request
            stage.sleep(stage.pause_s)
        if experiment.manner == "delayed" and (stage.workers or reply.is_error):
            stage.settle(stage.steer(Traffic.longest_wait_s))
        return reply
