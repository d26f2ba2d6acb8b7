"""The faults of work that no operation waits for: polls and timers, and the further attempts of a job.

An observation of operations does not show most of these steps, so they are taken from earlier tries.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS
from stormcellar.harness.core.interleaving.naming import Named
from stormcellar.harness.one_run.draft import Draft
from stormcellar.harness.one_run.tries import Tried
from stormcellar.harness.search.aim.attempts import Attempt, CrashSite, FaultKind, Part, Rank
from stormcellar.harness.search.aim.observations import BOOT_NS, one_by_one
from stormcellar.harness.search.aim.planner import Planner
from stormcellar.harness.search.aim.routine import RoutineStep
from stormcellar.harness.search.aim.step_faults import FAULTS, fail, failures_of, kind_of
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


class BackgroundTries:
    """Adds to the tries of `planner`. One job is interrupted up to `crashes_max` times in a row."""

    def __init__(self, planner: Planner, crashes_max: int) -> None:
        self._planner = planner
        self._crashes_max = crashes_max
        self._interrupted: set[object] = set()

    def aim_at_routine(self, routine: Iterable[RoutineStep], faults: Collection[str]) -> None:
        """Fails each step of the polls and timers with these `faults`. An operation then shows whether they
        still work. The crash after a poll that found nothing would only be a restart."""
        for each in routine:
            step, seen = each.step, each.seen
            failures = ("request",) if step.step.is_empty and step.step.can_be_lost else failures_of(step)
            for failure in failures:
                if FAULTS[failure] not in faults or (failure == "crash" and step.step.is_empty):
                    continue
                draft, site = each.before.copy(), None
                fail(draft, Named(None, each.name), failure, each.wait_ns)
                if each.is_poll:
                    one_by_one(each.preparation, seen.pause_ns, draft)
                    site = CrashSite(step, each.steps, seen, draft.copy()) if failure == "crash" else None
                    one_by_one([seen.op], seen.pause_ns, draft)
                else:  # until the timer has fired again
                    draft.pause(2 * step.after_ns)
                subject = "routine", step.kind, failure
                self._add("steps" if each.is_poll else "idle", subject, draft, kind_of(failure), site)

    def interrupt_again(self, attempt: Attempt, tried: Tried) -> None:
        """If a job was started again after its worker's crash, it also crashes at the same step of that
        attempt. One step for each operation is enough, because this is about how attempts are counted."""
        draft = attempt.draft
        crashes = [turn for turn in draft.turns if turn.turn == "answered"]
        if attempt.part != "steps" or attempt.fault is FaultKind.SECOND_CRASH:
            return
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
        self._add("steps", ("again", again.name, op.f), longer, FaultKind.CRASH)

    def _add(
        self,
        part: Part,
        subject: tuple[object, ...],
        draft: Draft,
        fault: FaultKind,
        site: CrashSite | None = None,
    ) -> None:
        attempt = Attempt(part, Rank.BACKGROUND, subject, draft, subject, fault=fault, site=site)
        self._planner.add(attempt._replace(prepares=FaultKind.SECOND_CRASH if site else None))
