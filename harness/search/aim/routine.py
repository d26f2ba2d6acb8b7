"""A journey's tries for the steps that nodes repeat even when they are idle, in their polls and timers.

A periodic job may send the same statements whether or not it has work, so an observation cannot tell that
they belong to a request. Each of its changes is therefore aimed at by itself.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from stormcellar.harness.core.interleaving.naming import Named
from stormcellar.harness.one_run.tries import Tried
from stormcellar.harness.search.aim.attempts import Attempt, Rank
from stormcellar.harness.search.aim.background import BOOT_NS, distinct_steps
from stormcellar.harness.search.aim.observations import FINISH_NS, Observation, Seen, one_by_one
from stormcellar.harness.search.aim.step_faults import failures_of

RESTORE_NS: Final = 500_000_000
"""A step is not held this early in a try, because its locks would keep the restore waiting."""


class Routine:
    """Takes the steps that nodes have sent before the first operation of an `idle` try. `changes` has one of
    each kind that writes."""

    def __init__(self, idle: Tried) -> None:
        self._idle_ns = idle.history[0].time
        self.changes = [step for step in distinct_steps(idle, 0, self._idle_ns) if step.changes]
        self._counts = Counter(replace(name, number=0) for _, name in idle.names.of_requests.values())

    def holds(self, seen: Observation, stores: Collection[str]) -> Iterator[Attempt]:
        """The request runs while a periodic job waits before one of its changes in these `stores`."""
        written = [step for step in seen.own if step.changes]
        for step in self.changes:
            if step.name.receiver in stores and step.meets(written):
                draft, held = seen.prepared(), self._later(step)
                draft.reach("sent", held, self._wait_ns)
                own = draft.start(seen.op)
                draft.finish(own, seen.wait_ns)
                draft.reach("request", held)
                draft.finish(own, FINISH_NS)
                draft.pause(seen.pause_ns)
                subject = seen.label, "a periodic job"
                yield Attempt("holds", Rank.PAIR, ("routine", seen.label, step.kind), draft, subject)

    def crashes(self, with_jobs: Sequence[Observation]) -> Iterator[Attempt]:
        """A node crashes after each lasting change, such as taking a lock. A request with a job then shows
        whether it still works. The crash after a poll that has found nothing would only be a restart."""
        for step in self.changes:
            if with_jobs and "crash" in failures_of(step) and self._has_changed_something(step):
                seen = max(with_jobs, key=lambda seen: step.meets(seen.steps))
                draft, subject = seen.prepared(), ("routine", step.kind)
                draft.crash_after(self._later(step), self._wait_ns)
                one_by_one([seen.op], seen.pause_ns, draft)
                yield Attempt("steps", Rank.BACKGROUND, subject, draft, subject)

    def _has_changed_something(self, step: Seen) -> bool:
        if not step.commits_changes:
            return not step.step.is_empty
        committed = [other for other in self.changes if other.step.connection == step.step.connection]
        return any(not (other.commits_changes or other.step.is_empty) for other in committed)

    @property
    def _wait_ns(self) -> int:
        return 2 * self._idle_ns + BOOT_NS

    def _later(self, step: Seen) -> Named:
        """The step in a round that begins after the restore."""
        early = self._counts[replace(step.name, number=0)] * RESTORE_NS // self._idle_ns
        return Named(None, replace(step.name, number=early + 2))
