"""Learns how long workers may take to look for a new job.

A worker that is silent between two polls shows that time by its silence. But most workers also have a faster
timer, such as a heartbeat, so each recurring step is timed by itself. Only the polls among them count,
because a slow timer, such as a cleanup, delays no job and would make every try wait.
"""

from __future__ import annotations

from dataclasses import dataclass

from stormcellar.harness.statements.datastores.base import Role
from stormcellar.harness.statements.step import Step


@dataclass
class _Recurring:
    """The steps of one kind. Their rests are the times from a response to the next step."""

    latest: Step
    was_empty: bool = False
    has_found: bool = False
    rest_after_empty_ns: int = 0
    rest_after_find_ns: int = 0

    def note_response(self) -> None:
        if self.latest.answered_ns is not None and not self.latest.has_failed:
            self.was_empty |= self.latest.is_empty
            self.has_found |= not self.latest.is_empty

    def note_rest(self, rest_ns: int) -> None:
        if self.latest.is_empty:
            self.rest_after_empty_ns = max(self.rest_after_empty_ns, rest_ns)
        elif not self.waits:
            self.rest_after_find_ns = max(self.rest_after_find_ns, rest_ns)

    @property
    def waits(self) -> bool:
        return Role.WAITS in self.latest.roles

    @property
    def is_poll(self) -> bool:
        return self.waits or (self.was_empty and self.has_found)

    @property
    def rest_ns(self) -> int:
        """A rest after a find includes the job, so it only counts if we have seen no other."""
        return self.rest_after_empty_ns or self.rest_after_find_ns


class Polls:
    """A poll is a step that waits for a job, or that has sometimes found something and sometimes nothing."""

    def __init__(self) -> None:
        self._kinds: dict[tuple[str, ...], _Recurring] = {}

    def note(self, step: Step, request_ns: int) -> None:
        """Takes a worker's step when it is sent, and the time of the latest request. A rest with a request in
        it does not count, because the steps of a job recur as rarely as its requests do."""
        if step.is_chatter:
            return
        recurring = self._kinds.setdefault(_kind(step), _Recurring(step))
        recurring.note_response()
        answered_ns = recurring.latest.answered_ns
        if answered_ns is not None and answered_ns > request_ns:
            recurring.note_rest(step.sent_ns - answered_ns)
        recurring.latest = step

    def longest_rest_ns(self) -> int:
        """If no step looks like a poll, any recurring one may be the poll, as one that counts the jobs is."""
        for recurring in self._kinds.values():
            recurring.note_response()
        polls = [recurring for recurring in self._kinds.values() if recurring.is_poll]
        return max([recurring.rest_ns for recurring in polls or self._kinds.values()], default=0)


def _kind(step: Step) -> tuple[str, ...]:
    """The shape of a Redis command lacks its keys, and a timer may send the same command as a poll."""
    accesses = step.store.accesses(step.text) if step.store and step.uses_keys else ()
    return step.sender, step.receiver, step.shape, *(access.name for access in accesses)
