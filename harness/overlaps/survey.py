"""Sends each recorded request again by itself, to learn whether it still does its work, what it changes, and
how long its jobs take.

The survey waits once for the whole time of `settle`. After that, jobs count as finished when no row has
changed for as long as they took here, and no transaction is open.
"""

from __future__ import annotations

import dataclasses
import time
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

import msgspec

from stormcellar.checkers.serial.changes import FILES, Change
from stormcellar.checkers.serial.facts import READS, Habits, Known, Outcome, Reply
from stormcellar.checkers.serial.model import has_written
from stormcellar.checkers.serial.times import NUMBER
from stormcellar.harness.core.interleaving.traffic import Traffic
from stormcellar.harness.overlaps.files import FileWrite, logs_among_files, without_sessions
from stormcellar.harness.overlaps.losses import Effect, Losses, responds_alike, tables_of
from stormcellar.harness.overlaps.messages import NO_PAGE
from stormcellar.harness.overlaps.recording import Stop
from stormcellar.harness.overlaps.stage import FIRST_LOOK_S, Contents, Stage
from stormcellar.harness.overlaps.writes import JourneyWrite, Period, noted_writes
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

WATCH_S: Final = {(True, True): 2.5, (True, False): 1.2, (False, True): 0.3, (False, False): FIRST_LOOK_S}
"""The least time for which a request's jobs are awaited, by whether the service has workers and whether it is
simulated."""
AT_ONCE_S: Final = 0.1
SHORT_REST_S: Final = 1.0


class RequestSummary(msgspec.Struct, frozen=True):
    """`repeats` says whether the request had the same status when it was sent again after a restore. It
    `works` if it succeeds, and changes more than a request for a missing page does. `tables` are those that
    it changes before its jobs. It has changed the `lost` tables in the journey, but not in each replay."""

    title: str
    status: int
    writes: bool
    repeats: bool
    route: str = ""
    works: bool = False
    is_page: bool = False
    has_job: bool = False
    tables: tuple[str, ...] = ()
    lost: tuple[str, ...] = ()

    @property
    def is_read(self) -> bool:
        return self.title.partition(" ")[0] in READS

    @property
    def may_be_refused(self) -> bool:
        """A form is usually refused with the status 200 or a redirect, and then changes nothing."""
        return 400 <= self.status < 500 or not (self.is_read or self.works or self.status >= 500)


class DerivedSummary(msgspec.Struct, frozen=True):
    """A pair that was derived from the request with this `number`, and takes its place. Its second request
    has the number `rival`, which is the same if the two are equal. `account` says how it was derived."""

    name: str
    kind: str
    number: int
    rival: int
    account: str


class Survey(msgspec.Struct, frozen=True):
    """What the search needs to know of a recording. Jobs need `pause_s`, and workers have rested for up to
    `rest_s` between two polls. `bookkeeping` has the tables that even a request for a missing page writes,
    and `falling` the numbers that the journey has lowered without reaching 0. Jobs have changed the tables
    `lost_by_jobs` in the journey, but not in any replay."""

    requests: list[RequestSummary]
    pause_s: float
    has_workers: bool
    bookkeeping: list[str]
    falling: list[str]
    rest_s: float = 0.0
    writes: list[JourneyWrite] = []
    lost_by_jobs: list[str] = []
    derived: list[DerivedSummary] = []
    files: list[FileWrite] = []
    """The changes of files that are not among the `writes`, or that are not compared."""


class RecordedJourney(NamedTuple):
    """A journey that is ready for tries. No job is pending in the contents of its `stops`, or at its
    `end`."""

    stops: Sequence[Stop]
    end: Contents
    known: tuple[Known, ...]
    habits: Habits
    survey: Survey
    of_jobs: frozenset[str] = frozenset()
    """The tables that jobs write."""
    alone: Sequence[Outcome] = ()
    """What each request does by itself."""

    def before(self, position: int) -> Contents:
        return self.stops[position].before if position < len(self.stops) else self.end


class _Alone(NamedTuple):
    """A request by itself. `job_s` is the time until its jobs had made their last change, or 0."""

    reply: Reply
    own: list[Change]
    with_jobs: list[Change]
    job_s: float

    @property
    def of_jobs(self) -> set[str]:
        """The tables that its jobs have changed."""
        return {change.table for change in self.with_jobs if change not in self.own}


class _Replayed(NamedTuple):
    """The `first` replay of a request, and the `effects` of all of them."""

    first: _Alone
    effects: list[Effect]


def surveyed(
    stage: Stage,
    stops: Sequence[Stop],
    horizon_s: float,
    ignored: Collection[str] = (),
    has_set_up: bool = False,
) -> RecordedJourney:
    """Begins right after the journey, whose jobs get `horizon_s`. It sets the stage's `pause_s` and
    `when_idle`, and leaves the contents of the journey's end."""
    least_s = WATCH_S[bool(stage.workers), stage.is_simulated]
    slowest_s = _drain(stage, max(horizon_s, least_s))
    end, rest_s = stage.read(), stage.steer(Traffic.longest_rest_s) or 0.0
    if stage.files is not None:
        stage.files.state.allow_only_tables_of([end[FILES], *(stop.before[FILES] for stop in stops)])
    stage.steer(Traffic.label_noted, Period(len(stops), "jobs"))
    writes = stage.steer(noted_writes, stage.databases, stage.workers, stage.catalogs()) or []
    losses = Losses(time.time(), ignored, tables_of(stage.when_idle))
    watch_s = max(least_s, 1.5 * slowest_s) + rest_s
    replayed = [_replayed(stage, stop, losses, watch_s, horizon_s) for stop in stops]
    plays, recorded = [play for play, _ in replayed], stops
    job_s = max([FIRST_LOOK_S, slowest_s, *(play.job_s for play in plays)])
    waits_for_polls = job_s > AT_ONCE_S or rest_s < SHORT_REST_S
    stage.pause_s = job_s + min(job_s, 1.0) + (rest_s if waits_for_polls else 0.0)
    if any(play.job_s for play in plays):
        stops = [_without_pending_jobs(stage, stop) for stop in stops]
    of_any = _of_missing_page(stage, stops[0]) if stops else []
    stage.restore(end)
    refused = [play for play in plays if 400 <= play.reply.status < 500]
    of_refusals = tuple([change for play in refused for change in play.own])
    habits = Habits(tuple(of_any), of_refusals, tuple(stage.when_idle), _logs(stage, plays))
    bookkeeping = sorted(tables_of(of_any))
    losses = dataclasses.replace(losses, bookkeeping=bookkeeping)
    summaries = [
        _summary(stop, plays[position], of_any, _lost(losses, recorded, replayed, position))
        for position, stop in enumerate(stops)
    ]
    summaries = _with_work_in_sessions(summaries, plays)
    has_jobs = any(summary.has_job for summary in summaries)
    known = [
        Known(summary.title, summary.route, tuple(sorted(stop.tables)), has_jobs and _may_queue(summary))
        for stop, summary in zip(stops, summaries, strict=True)
    ]
    falling = _falling([change for play in plays for change in play.with_jobs])
    by_jobs = {table for write in writes if not write.is_own for table in write.tables}
    changes = stage.changes(recorded[0].before, end) if by_jobs and recorded else []
    changes = [change for change in changes if change.table in by_jobs]
    lost_by_jobs = _lost_by_jobs(losses, changes, recorded, replayed, has_set_up)
    survey = Survey(
        summaries, stage.pause_s, bool(stage.workers), bookkeeping, falling, rest_s, writes, lost_by_jobs
    )
    if stage.files is not None:
        files = stage.files.writes([play.with_jobs for play in plays], writes)
        survey = msgspec.structs.replace(survey, files=files)
    of_jobs = {table for play in plays for table in play.of_jobs}
    alone = [Outcome((play.reply,), tuple(play.with_jobs), 0.0, 0.0) for play in plays]
    return RecordedJourney(stops, end, tuple(known), habits, survey, frozenset(of_jobs), alone)


def _may_queue(request: RequestSummary) -> bool:
    """A request that was refused in the journey may succeed in another order."""
    return request.has_job or not (request.is_read or request.works)


def _drain(stage: Stage, horizon_s: float) -> float:
    """Lets everything that is pending happen, and returns the longest time that one job has needed. What
    still changes in a second horizon is no job of the journey."""
    seen = stage.watch(horizon_s)
    if seen and seen[-1][0] > max(horizon_s / 3, AT_ONCE_S):
        later = [change for _, changes in stage.watch(horizon_s) for change in changes]
        stage.when_idle = list({change.place: change for change in later}.values())
    times = [at_s for at_s, changes in seen if stage.work_among(changes)]
    return max([later_s - at_s for at_s, later_s in zip([0.0, *times], times, strict=False)], default=0.0)


def _alone(stage: Stage, stop: Stop, watch_s: float) -> _Alone:
    with stage.jobs_deferred():
        stage.restore(stop.before)
        reply = stage.send(stop.request)
    answered = stage.read()
    stage.run_jobs()
    has_begun = bool(stage.work_among(stage.changes(answered)))
    times = [at_s for at_s, changes in stage.watch(watch_s) if stage.work_among(changes)]
    if times and times[-1] > max(watch_s / 2, AT_ONCE_S):
        stage.settle(watch_s)
    job_s = max(times, default=FIRST_LOOK_S if has_begun else 0.0)
    return _Alone(reply, stage.changes(stop.before, answered), stage.changes(stop.before), job_s)


def _replayed(stage: Stage, stop: Stop, losses: Losses, watch_s: float, horizon_s: float) -> _Replayed:
    """A request that writes is replayed twice, because the replay of the request before it may have filled
    its session again. A change that is missing may only be late, so it gets the whole horizon."""

    def effect_of(play: _Alone) -> Effect:
        effect = Effect(play.reply, [*play.own, *play.with_jobs])  # a job may delete its row in a queue
        if stop.effect and play.reply.status == stop.status and losses.of_request(stop.effect, effect):
            stage.sleep(horizon_s)
            return Effect(play.reply, [*play.own, *stage.changes(stop.before)])
        return effect

    first = _alone(stage, stop, watch_s)
    effects = [effect_of(first)]
    if stop.tables & effects[0].tables:
        effects.append(effect_of(_alone(stage, stop, watch_s if first.job_s else 0.0)))
    return _Replayed(first, effects)


def _lost(losses: Losses, stops: Sequence[Stop], replayed: Sequence[_Replayed], position: int) -> set[str]:
    """The tables of the work that a replay of this request has lost."""
    stop, lost = stops[position], set[str]()
    if stop.effect is None:
        return lost
    of_others = {table for other in stops if other is not stop for table in other.tables}
    of_jobs = {table for earlier in replayed[:position] for table in earlier.first.of_jobs}
    for effect in replayed[position].effects:
        lost |= losses.of_request(stop.effect, effect, stop.request.method in READS, of_others, of_jobs)
    return lost


def _lost_by_jobs(
    losses: Losses,
    changes: Sequence[Change],
    stops: Sequence[Stop],
    replayed: Sequence[_Replayed],
    has_set_up: bool,
) -> list[str]:
    """`changes` are those of the whole journey in the tables that jobs have written. A job of the set-up may
    have made some of them, and a worker may add rows when it starts. So while all responses are as they were,
    those changes prove no loss."""
    explained = {table for stop in stops for table in stop.tables}
    explained.update(table for each in replayed for effect in each.effects for table in effect.tables)
    lost = losses.of_jobs(changes, explained)
    pairs = zip(stops, replayed, strict=True)
    if all(stop.effect and responds_alike(stop.effect.reply, each.first.reply) for stop, each in pairs):
        lost = [change for change in lost if change.kind != "new" and not has_set_up]
    return sorted(tables_of(lost))


def _without_pending_jobs(stage: Stage, stop: Stop) -> Stop:
    """The journey did not wait for slow jobs, and one that is still pending would run at any time in a
    try."""
    with stage.jobs_deferred():
        stage.restore(stop.before)
    stage.run_jobs()
    if not stage.work_among(stage.changes(stop.before)):
        return stop
    return stop._replace(before=stage.read(), tables=frozenset())


def _logs(stage: Stage, plays: Sequence[_Alone]) -> tuple[str, ...]:
    changes = [change for play in plays for change in play.with_jobs]
    of_files = logs_among_files(changes, stage.steer(Traffic.files_read) or ())
    return (*(stage.steer(Traffic.logs) or ()), *of_files)


def _of_missing_page(stage: Stage, stop: Stop) -> list[Change]:
    stage.restore(stop.before)
    reply = stage.send(stop.request._replace(method="GET", target=NO_PAGE, body=b""))
    stage.settle()
    return without_sessions(stage.work_among(stage.changes(stop.before))) if 400 <= reply.status < 500 else []


def _summary(stop: Stop, play: _Alone, of_any: Sequence[Change], lost: Collection[str]) -> RequestSummary:
    play = play._replace(own=without_sessions(play.own), with_jobs=without_sessions(play.with_jobs))
    does_more = not _written(play.with_jobs) <= _written(of_any) or len(play.with_jobs) > len(of_any)
    repeats = play.reply.status == stop.status
    return RequestSummary(
        stop.request.title,
        stop.status,
        writes=bool(play.with_jobs or stop.tables),
        repeats=repeats,
        route=stop.request.shape,
        works=stop.status < 400 and (does_more or bool(stop.tables - {change.table for change in of_any})),
        is_page=play.reply.body.lstrip().startswith("<"),
        has_job=play.job_s > 0,
        tables=tuple(sorted({change.table for change in play.own})),
        lost=tuple(sorted(lost)),
    )


def _with_work_in_sessions(requests: list[RequestSummary], plays: Sequence[_Alone]) -> list[RequestSummary]:
    """A request that only fills the file of its session, such as a cart, has worked. But so would a failed
    login that leaves its message there, so this only holds once another request has changed other data."""
    if not any(request.works for request in requests):
        return requests
    found = []
    for request, play in zip(requests, plays, strict=True):
        fills = request.status < 400 and not request.is_read and play.own != without_sessions(play.own)
        found.append(msgspec.structs.replace(request, works=request.works or fills))
    return found


def _written(changes: Sequence[Change]) -> set[tuple[str, str]]:
    found: set[tuple[str, str]] = set()
    for change in changes:
        found.update(
            (change.table, name) for name in change.values or change.before if has_written(change, name)
        )
    return found


def _falling(changes: Sequence[Change]) -> list[str]:
    """A stock or a balance that never runs out hides what the application does at its limit."""
    lowest: dict[str, float] = {}
    for change in changes:
        for column, value in change.values.items():
            now, before = value or "", change.before.get(column) or ""
            is_amount = NUMBER.fullmatch(now) and NUMBER.fullmatch(before) and not column.endswith("id")
            if is_amount and float(now) < float(before):
                name = f"{change.table}.{column}"
                lowest[name] = min(lowest.get(name, float(now)), float(now))
    return [f"{name} only fell to {value:g}" for name, value in lowest.items() if value > 0]
