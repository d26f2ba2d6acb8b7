"""Decides what has become of each write of a journey.

It starts from the writes that were recorded, and not from the tries, so that nothing which the planner leaves
out can make a write disappear. Only the tries of a write's own request count for it, and never those of a
request that looks alike.

A request can only be held between its statements. So a write inside a stored procedure with several
statements is not searched. Outside of a transaction, neither is a write whose trigger runs a query, a
message with several statements, or a statement that reads the table which it writes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from stormcellar.checkers.operations import counted
from stormcellar.harness.one_run.report.books import Books, Entry, Write
from stormcellar.harness.overlaps.observations import Observation, Seen
from stormcellar.harness.overlaps.survey import Survey
from stormcellar.harness.overlaps.writes import LEFT_OUT, JourneyWrite
from stormcellar.harness.search.aim.journey_files import unseen_writes
from stormcellar.harness.statements.datastores.files.names import is_ignored
from stormcellar.source_paths import short_path

Statement = tuple[str, str]
"""The receiver and the shape of a step."""

SEARCHED: Final = Entry("searched")
NO_HOLD: Final = Entry(
    "needless", "its request has no two statements between which a request of the journey could interfere"
)
NO_CHANGE: Final = Entry(
    "needless", "its request changes no compared data, and conflicts with no request that does"
)
FOUND_NOTHING: Final = Entry("needless", "it found nothing to change, as the poll of an idle worker does")
UNUSED: Final = Entry("needless", "it is sent even without a request, and no request uses what it writes")
IGNORED: Final = Entry("unsearched", "you ignore the table", "Remove the table from `ignore`.")
SKIPPED: Final = Entry(
    "unsearched", "the test skips some of the holds", "Remove `twins` and `holds` from `skip_aims`."
)
LEFT: Final = Entry(
    "unsearched", "the search ended before all tries of the request", "Let the search run to its end."
)
UNREACHED: Final = Entry(
    "unsearched",
    "some tries of the request never came to their hold, or could not be judged",
    "Make sure that the request depends on nothing but the databases, and that the machine is not too busy.",
)
ONE_AT_A_TIME: Final = Entry(
    "unsearched",
    "the application serves one request at a time",
    "Start it with at least two workers or threads.",
)
IDLE_READ: Final = Entry(
    "unsearched",
    "the recording leaves out a read that changes no compared data, and fetches a file or repeats another",
    "If that write matters, send the request from a journey in Python, which records all requests.",
)
PERIODIC: Final = Entry(
    "unsearched",
    "a poll or a timer is only held against the requests that write the same table",
    "Add such a request to the journey, or write a scenario.",
)
KEEP_IN_DATABASE: Final = (
    "Only the databases and the folder {data} are restored, so keep that state there for the test, or move "
    "the request into the set-up if it needs no search."
)
NOT_REPLAYED: Final = Entry(
    "unsearched",
    "no replay sent the same statement again; it may depend on a session, a file, a background task, a timer "
    "or the application's memory",
    "If that write matters, keep what it depends on in a database for the test.",
)
UNSEEN: Final = Entry(
    "unsearched",
    "the journey changed a database, but we saw no statement that did it, so none could be held",
    "Connect through the address that the harness gives you, in the simulator or on the cluster local.",
)
OBVIOUS: Final = (IGNORED.reason, SKIPPED.reason, LEFT.reason)
"""The reasons that the user has chosen, or that another note gives."""


def unreadable(database: str, why: str) -> Entry:
    return Entry(
        "unsearched",
        f"we could not read the traffic to {database} ({why}), so we could not aim at its statements",
        "Turn off TLS and compression for that connection. If both are off, please report this as a bug.",
    )


def lost(sender: str, tables: Sequence[str]) -> Entry:
    return Entry(
        "unsearched",
        f"{sender} changed {' and '.join(tables)} in the journey, but not when it was replayed, so a "
        "session, a file or a background task is missing",
        f"{KEEP_IN_DATABASE} If that change does not matter, ignore its table.",
    )


def unrepeated(route: str) -> Entry:
    return Entry(
        "unsearched",
        f"{route} got another status when sent again, so it had no try; a session, a file or a one-time "
        "token in the application's memory may be missing",
        KEEP_IN_DATABASE,
    )


def unholdable(what: str) -> Entry:
    return Entry(
        "unsearched",
        f"a request cannot be held inside {what}",
        "Check by hand that a lock or a constraint protects what it reads, or write a scenario with a rule.",
    )


def as_gap(entry: Entry) -> str:
    """The reason with its remedy, as the summary of a verdict."""
    return f"{entry.reason}. {entry.remedy}".removesuffix(".")


def gaps_in(books: Books, has_held: bool) -> list[str]:
    """Why no write was searched, if some need a try. A write that was searched in part is enough: if the user
    has skipped or limited its tries, or if the search `has_held` a step and only missed others."""
    in_part = [SKIPPED, LEFT, UNREACHED] if has_held else [SKIPPED, LEFT]
    entries = dict.fromkeys(Entry(own.state, own.reason, own.remedy) for own, _ in books.entries())
    if any(entry in entries for entry in (SEARCHED, *in_part)):
        return []
    unsearched = [entry for entry in entries if entry.state == "unsearched" and entry != IGNORED]
    return [f"no write was searched, because {as_gap(entry)}" for entry in unsearched]


def notes_on(books: Books) -> dict[str, str]:
    """A sentence for each reason why writes were not searched, by that reason."""
    numbers = defaultdict[tuple[str, str], int](int)
    for write, number in books.entries():
        if write.state == "unsearched" and write.reason not in OBVIOUS:
            numbers[write.reason, write.remedy] += number
    return {
        reason: f"{counted(number, 'write was', 'writes were')} not searched, because {reason}. {remedy}"
        for (reason, remedy), number in numbers.items()
    }


@dataclass(frozen=True)
class Bookkeeper:
    """`alone` has what each request was seen to do, and `of_requests` how far its tries have come. `idle` are
    the changes that nodes send without any request, and `of_idle` says the same for those that have tries.
    `compared` names the databases whose contents count."""

    survey: Survey
    alone: Mapping[int, Observation]
    of_requests: Mapping[int, Entry]
    idle: Sequence[Seen]
    of_idle: Mapping[Statement, Entry]
    compared: Collection[str]
    ignored: Collection[str]

    def books(self) -> Books:
        writes: list[Write] = []
        for write in self.survey.writes:
            number = self._request_of(write)
            entry = self._of_statement(write) or self._of_sender(write, number)
            place = f"{short_path(write.origin.file)}:{write.origin.line}" if write.origin else ""
            writes += [Write(place, write.statement, self._sender(write, number), *entry)] * write.times
        return Books([*writes, *unseen_writes(self.survey, self.of_requests)])

    def _request_of(self, write: JourneyWrite) -> int | None:
        """The request that sends this statement when it is replayed, by itself or through a job. A slow job
        comes after later requests, so the latest request before it that has such a job is taken."""
        statement = write.receiver, write.shape
        if write.is_own and statement in self._sent.get(write.request, ()):
            return write.request
        if write.is_empty and statement in self._idle:
            return None
        for number in range(write.request, 0, -1):
            if statement in self._sent_by_jobs.get(number, ()):
                return number
        is_after_response = write.sender in self._serving and statement in self._sent.get(write.request, ())
        return write.request if is_after_response else None

    def _of_statement(self, write: JourneyWrite) -> Entry | None:
        """The reason why no search can reach this write, if there is one."""
        if write.unreadable:
            return unreadable(write.receiver, write.unreadable)
        if write.tables and all(is_ignored(table, self.ignored) for table in write.tables):
            return IGNORED
        if what := write.routine or write.inside:
            return unholdable(what)
        return None

    def _of_sender(self, write: JourneyWrite, number: int | None) -> Entry:
        if number is not None:
            return self.of_requests[number]
        if (idle := self._idle.get((write.receiver, write.shape))) is not None:
            return self._of_idle(write, idle)
        if write.request == LEFT_OUT:
            return IDLE_READ if write.is_own else NOT_REPLAYED
        request = self.survey.requests[write.request - 1]
        if request.lost or write.request not in self.alone:
            return self.of_requests[write.request]
        if not write.is_own and (tables := sorted({*write.tables} & {*self.survey.lost_by_jobs})):
            return lost("a job", tables)
        return NOT_REPLAYED

    def _of_idle(self, write: JourneyWrite, idle: Seen) -> Entry:
        if write.is_empty:
            return FOUND_NOTHING
        if entry := self.of_idle.get((write.receiver, write.shape)):
            return entry
        if len(self.alone) < sum(request.repeats for request in self.survey.requests):
            return LEFT
        used = [step for seen in self.alone.values() for step in seen.own]
        for seen in self.alone.values():
            used += [step for step in seen.of_jobs if step.name.receiver in self.compared]
        return PERIODIC if idle.meets(used) else UNUSED

    def _sender(self, write: JourneyWrite, number: int | None) -> str:
        if number is None and not write.is_own:
            return f"{write.sender}, in the background"
        if (number := number or write.request) == LEFT_OUT:
            return "a read that was left out"
        request = f"request {number}, {self.survey.requests[number - 1].title}"
        return request if write.is_own and number == write.request else f"a job of {request}"

    @cached_property
    def _idle(self) -> dict[Statement, Seen]:
        return {(seen.step.receiver, seen.step.shape): seen for seen in self.idle}

    @cached_property
    def _sent(self) -> dict[int, set[Statement]]:
        return {number: _statements(seen.steps) for number, seen in self.alone.items()}

    @cached_property
    def _sent_by_jobs(self) -> dict[int, set[Statement]]:
        return {number: _statements(seen.of_jobs) for number, seen in self.alone.items()}

    @cached_property
    def _serving(self) -> set[str]:
        """The nodes that serve requests."""
        return {step.step.sender for seen in self.alone.values() for step in seen.own}


def _statements(steps: Iterable[Seen]) -> set[Statement]:
    return {(seen.step.receiver, seen.step.shape) for seen in steps}
