"""What operations were seen to do when they ran one after another without faults."""

from __future__ import annotations

import dataclasses
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.serial.changes import is_of_files
from stormcellar.harness.core.interleaving.naming import Named, Names
from stormcellar.harness.core.interleaving.turns import EITHER, StepName
from stormcellar.harness.one_run.draft import Draft
from stormcellar.harness.one_run.tries import Tried
from stormcellar.harness.statements.accesses import EVERYTHING, Access
from stormcellar.harness.statements.deadlines import leases_s
from stormcellar.harness.statements.footprints import Footprint, footprint
from stormcellar.harness.statements.step import Step

CLIENTS: Final = "clients"
SLACK_NS: Final = 60_000_000
"""An operation that takes this much longer than twice its usual time is waiting for something."""
FINISH_NS: Final = 60_000_000_000
"""The longest that a script waits for an operation which nothing holds."""
BOOT_NS: Final = 3_000_000_000
"""What a program sends within this time after its restart belongs to its start."""
_GENERATED: Final = re.compile(r"[0-9a-f]*\d[0-9a-f-]*", re.IGNORECASE)

Kind = tuple[str, str, str]
"""The sender, the receiver and the shape of a step."""


class Pace(NamedTuple):
    """`pause_ns` is the time that jobs get after each operation. `cold_ns` is how much longer an operation
    may take after a fresh start, when it has to open connections and load modules. Workers get `lead_ns` to
    finish their own start, and may rest for `rest_ns` between two polls."""

    pause_ns: int = 0
    cold_ns: int = 0
    lead_ns: int = 0
    rest_ns: int = 0

    def draft(self) -> Draft:
        draft = Draft()
        draft.pause(self.lead_ns)
        return draft


class Seen(NamedTuple):
    """A step of an operation, or of a job that followed it. `after_ns` is the time since the operation
    began."""

    name: StepName
    is_job: bool
    step: Step
    footprint: Footprint
    after_ns: int
    commits_changes: bool = False
    late_ns: int = 0
    """How much later it may come in another try, because its worker has only just polled."""
    sent_s: float = 0.0
    """What its sender's clock showed."""

    @property
    def kind(self) -> Kind:
        return self.name.sender, self.name.receiver, self.name.shape

    @property
    def changes(self) -> bool:
        return self.commits_changes or any(access.changes for access in self.footprint.accesses)

    @property
    def leases_s(self) -> set[float]:
        return leases_s(self.step, self.sent_s) if self.step.store else set()

    @property
    def patterns(self) -> frozenset[str]:
        """The tables that it names, or the keys without their numbers."""
        return frozenset(_pattern(access.name) for access in self.footprint.accesses) - {EVERYTHING}

    @property
    def wait_ns(self) -> int:
        """The time within which it will be sent again."""
        return 2 * self.after_ns + 20 * SLACK_NS + self.late_ns

    def of(self, operation: int) -> Named:
        """Its name in a script in which its operation has this index."""
        return Named(None if self.is_job else operation, self.name)

    def meets(self, others: Collection[Seen]) -> bool:
        """Whether it conflicts with any of them."""
        return Uses(others).meet(self)


class Uses:
    """The tables and keys that some steps use. Only tables count, and keys without their numbers, because the
    rows depend on ids that differ from try to try."""

    def __init__(self, steps: Iterable[Seen]) -> None:
        self._used = defaultdict[str, set[str]](set)
        self._written = defaultdict[str, set[str]](set)
        for step in steps:
            server = step.footprint.server
            self._used[server].update(_pattern(access.name) for access in step.footprint.accesses)
            self._written[server].update(_pattern(access.name) for access in step.footprint.writes)

    def meet(self, step: Seen) -> bool:
        """Whether the step uses one of them, and either side writes or locks it."""
        for access in step.footprint.accesses:
            names = (self._written if access.use == "read" else self._used)[step.footprint.server]
            if _pattern(access.name) in names or EVERYTHING in names or (names and access.name == EVERYTHING):
                return True
        return False


@dataclass(frozen=True)
class Observation:
    """One operation, after the operations `before` it."""

    before: Sequence[Op]
    op: Op
    outcome: str
    took_ns: int
    steps: Sequence[Seen]
    pace: Pace
    label: str
    """What the coverage calls the operation."""

    @property
    def pause_ns(self) -> int:
        return self.pace.pause_ns

    @cached_property
    def own(self) -> list[Seen]:
        """The steps that nodes, or the operation itself, sent to databases and other nodes on its behalf."""
        return [seen for seen in self.steps if not (seen.is_job or self._is_request(seen))]

    @cached_property
    def of_jobs(self) -> list[Seen]:
        return [seen for seen in self.steps if seen.is_job]

    @cached_property
    def work_of_jobs(self) -> list[Seen]:
        """The changes of its jobs, without the bookkeeping of a broker such as Redis."""
        changes = [seen for seen in self.of_jobs if seen.changes and not seen.name.finds]
        queues = {seen.name.receiver for seen in self.of_jobs[:1] if not seen.step.uses_tables}
        return [seen for seen in changes if seen.name.receiver not in queues] or changes

    @cached_property
    def workers(self) -> list[str]:
        """The nodes that have run its jobs, and that have served none of its steps."""
        serving = {seen.name.receiver for seen in self.steps}
        senders = dict.fromkeys(seen.step.sender for seen in self.of_jobs)
        return [sender for sender in senders if sender not in serving]

    @cached_property
    def requests(self) -> list[Seen]:
        """The operation's requests to the service."""
        return [seen for seen in self.steps if self._is_request(seen)]

    @cached_property
    def signature(self) -> tuple[object, ...]:
        """Is equal for operations that took the same path through the application."""
        return self.op.f, self.outcome, *dict.fromkeys((seen.kind, seen.step.is_empty) for seen in self.own)

    @property
    def wait_ns(self) -> int:
        return 2 * self.took_ns + SLACK_NS + self.pace.cold_ns

    def having_changed(self, tables: Collection[str]) -> Observation:
        """If the operation has changed a table that none of its statements seems to change, then we have
        misread one of them. We cannot tell which, so all of them conflict with everything."""
        tables = [table for table in tables if not is_of_files(table)]
        accesses = [access for seen in self.own for access in seen.footprint.accesses if access.changes]
        named = {_last_name(access.name) for access in accesses} | {seen.name.receiver for seen in self.own}
        if EVERYTHING in named or all(_last_name(table.partition(":")[0]) in named for table in tables):
            return self
        steps = []
        for seen in self.steps:
            is_doubtful = seen.step.uses_tables and not (seen.is_job or seen.footprint.commits)
            widened = seen.footprint._replace(accesses=(Access("write", EVERYTHING),))
            steps.append(seen._replace(footprint=widened) if is_doubtful else seen)
        return dataclasses.replace(self, steps=with_commits(steps))

    def prepared(self) -> Draft:
        """A draft in which the operation can start."""
        return one_by_one(self.before, self.pause_ns, self.pace.draft())

    @staticmethod
    def _is_request(seen: Seen) -> bool:
        return seen.name.sender == CLIENTS and seen.step.store is None


def one_by_one(operations: Sequence[Op], pause_ns: int, draft: Draft | None = None) -> Draft:
    """Adds operations that run one after another, each followed by a pause."""
    draft = draft or Draft()
    for op in operations:
        draft.finish(draft.start(op), FINISH_NS)
        draft.pause(pause_ns)
    return draft


@dataclass
class Background:
    """The kinds of step that nodes also send when they have nothing to do. `beats` are those that return
    something even then, such as a heartbeat. The others are polls, and a poll that returns something has
    found a job. `with_leases` has a step of each kind that names a length of time."""

    kinds: set[Kind] = field(default_factory=set)
    beats: set[Kind] = field(default_factory=set)
    with_leases: dict[Kind, Seen] = field(default_factory=dict)

    def learn(self, tried: Tried) -> None:
        """Takes the steps that nodes sent before the first operation."""
        first_ns = tried.recording.start_ns + tried.history[0].time
        for step, (_, name) in tried.names.of_requests.items():
            if step.sent_ns < first_ns:
                self.kinds.add(_kind(name))
                if step.answered_ns is not None and step.answered_ns < first_ns and not step.is_empty:
                    self.beats.add(_kind(name))
        for seen in distinct_steps(tried, 0, tried.history[0].time):
            if seen.leases_s:
                self.with_leases.setdefault(seen.kind, seen)

    def add_beats(self, kinds: Collection[Kind]) -> None:
        self.kinds.update(kinds)
        self.beats.update(kinds)


def observations_of(tried: Tried, pace: Pace, background: Background) -> Iterator[Observation]:
    """One for each operation of a case that `one_by_one` has made."""
    operations, origin_ns = tried.case.operations, tried.recording.start_ns
    events = [event for event in pair(tried.history) if event.start in tried.names.operations]
    for position, (op, event) in enumerate(zip(operations, events, strict=False)):
        if event.completion is None:
            return
        began_ns, ended_ns = origin_ns + event.invoke.time, origin_ns + event.completion.time
        own = [
            (step.sent_ns, step, name)
            for step, (index, name) in tried.names.of_requests.items()
            if index == op.index
        ]
        of_jobs = _of_jobs(tried.names, background, began_ns, ended_ns + pace.pause_ns)
        steps = [
            _seen(tried, step, name, at_ns - began_ns)._replace(late_ns=pace.rest_ns)
            for at_ns, step, name in sorted([*own, *of_jobs], key=lambda timed: timed[0])
        ]
        yield Observation(
            operations[:position], op, event.outcome, ended_ns - began_ns, with_commits(steps), pace, op.f
        )


def steps_between(tried: Tried, from_ns: int, until_ns: int) -> list[Seen]:
    """The steps that nodes sent for no operation, between these times of the history."""
    steps = []
    for step, (operation, name) in tried.names.of_requests.items():
        sent_ns = step.sent_ns - tried.recording.start_ns
        if operation is None and name.sender != CLIENTS and from_ns <= sent_ns < until_ns:
            steps.append(_seen(tried, step, name, sent_ns - from_ns))
    return with_commits(steps)


def distinct_steps(tried: Tried, from_ns: int, until_ns: int) -> list[Seen]:
    """The first of each kind among the `steps_between` these times that got their responses by then."""
    first: dict[Kind, Seen] = {}
    for seen in steps_between(tried, from_ns, until_ns):
        answered_ns = seen.step.answered_ns
        if answered_ns is not None and answered_ns - tried.recording.start_ns < until_ns:
            first.setdefault(seen.kind, seen)
    return list(first.values())


def for_any_worker(observations: Sequence[Observation], workers: Sequence[str]) -> Sequence[Observation]:
    """Renames the steps of jobs, because another worker may get the same job in the next try."""
    serving = {seen.name.receiver for observation in observations for seen in observation.steps}
    workers = [name for name in workers if name not in serving]
    counts = Counter[StepName]()

    def renamed(seen: Seen) -> Seen:
        if len(workers) < 2 or not seen.is_job or seen.name.sender not in workers:
            return seen
        name = replace(seen.name, sender=EITHER.join(workers), number=0)
        counts[name] += 1
        return seen._replace(name=replace(name, number=counts[name]))

    return [dataclasses.replace(each, steps=list(map(renamed, each.steps))) for each in observations]


def with_commits(steps: Sequence[Seen]) -> list[Seen]:
    """Tells the commits of changes from those of transactions that only read."""
    changed: set[int] = set()
    marked = []
    for seen in steps:
        if seen.changes:
            changed.add(seen.step.connection)
        marked.append(
            seen._replace(commits_changes=seen.footprint.is_commit and seen.step.connection in changed)
        )
        if not seen.step.is_in_transaction:
            changed.discard(seen.step.connection)
    return marked


def _of_jobs(
    names: Names, background: Background, from_ns: int, until_ns: int
) -> Iterator[tuple[int, Step, StepName]]:
    """The steps of no operation that were answered in this time, each with its time and its name."""
    for step in {**names.of_requests, **names.of_finds}:
        if (
            step.operation is not None
            or step.answered_ns is None
            or not from_ns <= step.answered_ns < until_ns
        ):
            continue
        if step.sender == CLIENTS:  # which only read or restore the databases
            continue
        asked, found = names.of_requests.get(step), names.of_finds.get(step)
        if asked is not None and step.sent_ns >= from_ns and _kind(asked.name) not in background.kinds:
            yield step.sent_ns, step, asked.name
        elif found is not None and _kind(found.name) not in background.beats:
            yield step.answered_ns, step, found.name


def _seen(tried: Tried, step: Step, name: StepName, after_ns: int) -> Seen:
    sent_s = (tried.recording.epoch_ns + step.sent_ns) / 1e9
    return Seen(name, step.operation is None, step, footprint(step), after_ns, sent_s=sent_s)


def _kind(name: StepName) -> Kind:
    return name.sender, name.receiver, name.shape


@lru_cache(4_096)
def _pattern(name: str) -> str:
    return _GENERATED.sub("?", name)


def _last_name(table: str) -> str:
    return table.rpartition(".")[2].lower()
