"""Tries for the work that no operation waits for: the start of a worker, its polls and timers, and the
further attempts of a job.

An observation of operations does not show most of these steps, so they are taken from earlier tries.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS
from stormcellar.harness.core.interleaving.naming import Named
from stormcellar.harness.one_run.draft import Draft
from stormcellar.harness.one_run.tries import Tried
from stormcellar.harness.search.aim.attempts import Attempt, Part, Rank
from stormcellar.harness.search.aim.observations import (
    CLIENTS,
    FINISH_NS,
    Kind,
    Observation,
    Seen,
    one_by_one,
    with_commits,
)
from stormcellar.harness.search.aim.planner import Look, Planner
from stormcellar.harness.search.aim.step_faults import fail, failures_of
from stormcellar.harness.statements.footprints import footprint

BOOT_NS: Final = 3_000_000_000
"""What a worker sends within this time after its restart belongs to its start."""


class BackgroundTries:
    """Adds to the tries of `planner`. One job is interrupted up to `crashes_max` times in a row."""

    def __init__(self, planner: Planner, crashes_max: int) -> None:
        self._planner = planner
        self._crashes_max = crashes_max
        self._seen: dict[str, Observation] = {}
        """For each operation, the first observation in which it changed something."""
        self._restarts: dict[str, tuple[str, Observation]] = {}
        """The worker and the operation of each attempt that watches a start, by its digest."""
        self._interrupted: set[object] = set()

    def learn(self, seen: Observation) -> None:
        """Plans to watch the start of each worker that has run a job of this operation."""
        if seen.label in self._seen or not any(step.changes for step in seen.own):
            return
        self._seen[seen.label] = seen
        serving = {step.name.receiver for step in seen.steps}
        for worker in dict.fromkeys(step.step.sender for step in seen.of_jobs):
            if worker not in serving:
                draft = _restarted(seen, worker)
                draft.pause(BOOT_NS)
                attempt = self._add("steps", ("start", worker), _followed_by(seen, draft))
                self._restarts.setdefault(attempt.digest, (worker, seen))

    def follow_up(self, task: Look | Attempt, tried: Tried) -> None:
        if not isinstance(task, Attempt):
            return
        if task.digest in self._restarts:
            self._aim_at_start(*self._restarts[task.digest], tried)
        elif task.part == "steps":
            self._interrupt_again(task, tried)

    def aim_at_routine(self, idle: Tried) -> None:
        """Fails each distinct step of the polls and timers of an idle service. An operation then shows
        whether they still work. The crash after a poll that found nothing would only be a restart."""
        if not self._seen or "steps" not in self._planner.allowed.parts:
            return
        seen = max(self._seen.values(), key=lambda seen: bool(seen.of_jobs))
        busy = [op for op in idle.case.operations if op.key is not None]
        last_ns = max(op.time for op in idle.history if op.key is not None and not op.final)
        for step in distinct_steps(idle, last_ns + seen.pause_ns, idle.history[-1].time):
            is_poll = step.kind in self._planner.background.kinds
            if step.step.is_empty and not step.step.can_be_lost:
                continue
            for failure in ("request",) if step.step.is_empty else failures_of(step):
                if is_poll:
                    draft, name = Draft(), replace(step.name, number=1)
                else:
                    draft, name = one_by_one(busy, seen.pause_ns), step.name
                fail(draft, Named(None, name), failure, step.wait_ns + BOOT_NS)
                if is_poll:
                    one_by_one([*seen.before, seen.op], seen.pause_ns, draft)
                else:  # until the timer has fired again
                    draft.pause(2 * step.after_ns)
                self._add("steps" if is_poll else "idle", ("routine", step.kind, failure), draft)

    def _aim_at_start(self, worker: str, seen: Observation, tried: Tried) -> None:
        """The operation arrives after each step of the start, and the worker crashes after each change."""
        began_ns = next(op.time for op in tried.history if op.process == NEMESIS)
        for step in distinct_steps(tried, began_ns, began_ns + BOOT_NS):
            if step.name.sender != worker or step.kind in self._planner.background.kinds:
                continue
            named = Named(None, step.name)
            draft = _restarted(seen, worker)
            draft.reach("answered", named, step.wait_ns)
            own = draft.start(seen.op)
            draft.finish(own, seen.wait_ns)
            draft.reach("response", named)
            draft.finish(own, FINISH_NS)
            draft.pause(BOOT_NS + seen.pause_ns)
            subject = seen.label, f"the start of {worker}"
            self._planner.add(Attempt("holds", Rank.BACKGROUND, ("start", step.kind), draft, subject))
            if "crash" in failures_of(step) and not step.step.is_empty:
                draft = _restarted(seen, worker)
                draft.crash_after(named, step.wait_ns)
                draft.pause(BOOT_NS)
                self._add("steps", ("start", step.kind), _followed_by(seen, draft))

    def _interrupt_again(self, attempt: Attempt, tried: Tried) -> None:
        """If a job was started again after its worker's crash, it also crashes at the same step of that
        attempt. One step for each operation is enough, because this is about how attempts are counted."""
        draft = attempt.draft
        crashes = [turn for turn in draft.turns if turn.turn == "answered"]
        if draft.faults.keys() != {"kill"} or not 0 < len(crashes) < self._crashes_max:
            return
        name, is_first = crashes[-1].step, len(crashes) == 1
        if (
            name is None
            or crashes[-1].operation is not None
            or (is_first and attempt.rank >= Rank.BACKGROUND)
        ):
            return
        again = Named(None, replace(name, number=name.number + 1))
        names = tried.names.of_finds if name.finds else tried.names.of_requests
        step = next((step for step in tried.recording.steps if names.get(step) == again), None)
        op = [op for op in draft.operations if op.process != NEMESIS][-1]
        job = name.sender, op.f, op.key
        if step is None or step.answered_ns is None or (is_first and job in self._interrupted):
            return
        self._interrupted.add(job)
        faults = {op.index for op in draft.operations if op.process == NEMESIS}
        end = 1 + max(place for place, turn in enumerate(draft.turns) if turn.operation in faults)
        longer = Draft(draft.operations, draft.turns[:end])
        longer.crash_after(again, 2 * (step.answered_ns - tried.recording.start_ns) + BOOT_NS)
        longer.turns += draft.turns[end:]
        self._add("steps", ("again", again.name, op.f), longer)

    def _add(self, part: Part, subject: tuple[object, ...], draft: Draft) -> Attempt:
        self._planner.add(attempt := Attempt(part, Rank.BACKGROUND, subject, draft, subject))
        return attempt


def _restarted(seen: Observation, worker: str) -> Draft:
    draft = seen.prepared()
    draft.restart(worker)
    return draft


def _followed_by(seen: Observation, draft: Draft) -> Draft:
    return one_by_one([seen.op], seen.pause_ns, draft)


def distinct_steps(tried: Tried, from_ns: int, until_ns: int) -> list[Seen]:
    """The first step of each kind that nodes sent for no operation, between these times of the history."""
    steps = []
    for step, (operation, name) in tried.names.of_requests.items():
        sent_ns = step.sent_ns - tried.recording.start_ns
        if operation is None and name.sender != CLIENTS and from_ns <= sent_ns < until_ns:
            steps.append(Seen(name, True, step, footprint(step), sent_ns - from_ns))
    first: dict[Kind, Seen] = {}
    for seen in with_commits(steps):
        answered_ns = seen.step.answered_ns
        if answered_ns is not None and answered_ns - tried.recording.start_ns < until_ns:
            first.setdefault(seen.kind, seen)
    return list(first.values())
