"""The checks that a single node allows, their order, and what has become of them.

Crashes between the same two calls leave the same kind of state, and so do errors of the same call. A *pass*
has its own settings and data, and checks each kind once."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Final, Literal, NamedTuple

import msgspec

from stormcellar.harness.core.generators.seeded import fork, uniform_int
from stormcellar.harness.core.interfaces.step_failures import (
    CRASH,
    ERRORS,
    LOG,
    NO_DESCRIPTORS,
    OPEN,
    READ,
    STOP,
    Failpoint,
    LifePhase,
)
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.statements.node_steps import SYNC
from stormcellar.old_names import keep_attributes, keep_members

keep_attributes(__name__)

TRIES_EACH: Final = 3
NTH_MAX: Final = 20
PHASE_WEIGHTS: Final = {"work": 4, "tasks": 4, "recovery": 2, "shutdown": 1, "first start": 0.2}
"""For the time of the checks. A first start is slow, and has nothing to lose."""
CHECKS_BEFORE_FIRST_START: Final = 100

Failpoints = tuple[Failpoint, ...]
"""Those of one check. Each ends a life of the node, so a second one meets the recovery from the first."""
Outcome = Literal["passed", "failed", "missed", "excused", "undecided"]


class StepPair(NamedTuple):
    """A step, the change before it, and the errors that it could have returned."""

    previous: str
    step: str
    errors: Sequence[str]
    times: int


@keep_members
class Checked(msgspec.Struct, frozen=True, omit_defaults=True):
    """The record of one check. It is `missed` if a step did not come, and `excused` if the node need not have
    recovered."""

    failpoints: Failpoints = msgspec.field(name="strikes")
    outcome: Outcome
    seconds: float
    reason: str = ""


class SessionRecord(msgspec.Struct, frozen=True, tag="sweep", omit_defaults=True):
    """What one case has covered on a single node, in the pass with this `number`. `seen` are the checks that
    it has added to the queue. An `obstacle` has ended it early. It `is_suspect` if it has seen a violation
    without any failpoint."""

    number: int
    seen: tuple[Failpoints, ...] = ()
    checked: tuple[Checked, ...] = ()
    unseen_writes: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    obstacle: str = ""
    is_suspect: bool = False
    lacks_commands: bool = False
    settings: tuple[str, ...] | None = None
    """The settings of its node. Earlier releases did not store them."""
    as_rounds: tuple[RoundRecord, ...] = ()
    """The rounds in which other strategies can get to its steps."""


def kind_of(failpoints: Failpoints) -> Failpoints:
    return tuple([failpoint._replace(nth=1) for failpoint in failpoints])


def seed_label(value: Failpoint | Failpoints) -> str:
    """The text from which random choices derive. It keeps the class's first name, so that a seed chooses the
    same checks in every release."""
    return repr(value).replace("Failpoint(", "SweepStrike(")


def failpoints_at(
    phase: LifePhase, pairs: Iterable[StepPair], failures: Collection[str], seed: int
) -> list[Failpoint]:
    """One of each kind. A later call has more to lose, but the last ones may not come again. Of several
    syncs in a row, only the first gets a crash, because they all leave the same state."""
    times = Counter[Failpoint]()
    first_syncs: dict[str, str] = {}
    for pair in pairs:
        is_later_sync = (
            pair.step.startswith(SYNC) and first_syncs.setdefault(pair.previous, pair.step) != pair.step
        )
        for failure in pair.errors if is_later_sync else _failures_at(phase, pair):
            if failure in failures:
                after = pair.previous if failure == CRASH else ""
                times[Failpoint(phase, failure, pair.step, after)] += pair.times
    return [
        failpoint._replace(
            nth=1 + uniform_int(fork(seed, seed_label(failpoint)), min(NTH_MAX, (count + 1) // 2))
        )
        for failpoint, count in times.items()
    ]


def _failures_at(phase: LifePhase, pair: StepPair) -> list[str]:
    """Opens, reads and log lines change nothing that a crash leaves behind.
    Descriptors only run out once there are clients."""
    is_starting = phase in ("first start", "recovery")
    if pair.step.startswith(LOG):
        return [STOP] if phase == "recovery" else []
    errors = [error for error in pair.errors if not (is_starting and error == NO_DESCRIPTORS)]
    if pair.step.startswith(READ):
        return errors if phase == "recovery" else []
    if pair.step.startswith(OPEN):
        return (
            [STOP, *errors] if phase == "recovery" else [error for error in errors if error == NO_DESCRIPTORS]
        )
    return [CRASH, *errors] if phase == "shutdown" else [CRASH, STOP, *errors]


class CrashPointQueue:
    """The checks that each pass has still to make. `tries` has all kinds of state that were seen, with the
    number of their checks."""

    def __init__(self, records: Iterable[SessionRecord] = ()) -> None:
        self.tries: dict[Failpoints, int] = {}
        self.misses = Counter[Failpoints]()
        self._offered = defaultdict[int, set[Failpoints]](set)
        self._waiting = defaultdict[int, dict[Failpoints, Failpoints]](dict)
        self._spent_s = defaultdict[tuple[int, str, str], float](float)
        self._turns = Counter[tuple[int, tuple[str, str, str]]]()
        for record in records:
            self.add(record)

    def add(self, record: SessionRecord) -> None:
        self.offer(record.number, record.seen)
        for checked in record.checked:
            self.note(record.number, checked)

    def offer(self, number: int, checks: Iterable[Failpoints]) -> list[Failpoints]:
        """Returns those that are new to this pass."""
        new = []
        for failpoints in checks:
            if (kind := kind_of(failpoints)) not in self._offered[number]:
                self._offered[number].add(kind)
                new.append(failpoints)
                if self.tries.setdefault(kind, 0) + self.misses[kind] < TRIES_EACH:
                    self._waiting[number][kind] = failpoints
        return new

    def note(self, number: int, checked: Checked) -> None:
        kind = kind_of(checked.failpoints)
        self._waiting[number].pop(kind, None)
        weight = PHASE_WEIGHTS[kind[0].phase] / len(kind)
        if kind[-1].failure == STOP and kind[-1].phase != "recovery":  # the rounds have such stops, too
            weight /= 4
        self._spent_s[_group(kind)] += checked.seconds / weight
        self._turns[len(kind), _place(kind)] += 1
        if checked.outcome in ("missed", "undecided"):
            self.misses[kind] += 1
        else:
            self.tries[kind] = self.tries.get(kind, 0) + 1

    def has_begun(self, number: int) -> bool:
        return bool(self._offered[number])

    def has_seen(self, number: int, failpoints: Failpoints) -> bool:
        return kind_of(failpoints) in self._offered[number]

    def has_news(self, number: int) -> bool:
        return any(not (self.tries[kind] or self.misses[kind]) for kind in self._waiting[number])

    def next(self, number: int, seed: int = 0) -> Failpoints | None:
        """Among the kinds with the fewest tries, the phases and failures share the time, and within those
        the steps take turns."""
        is_early = self._turns.total() < CHECKS_BEFORE_FIRST_START

        def due(kind: Failpoints) -> tuple[float, ...]:
            last = kind[-1]
            tries = self.tries[kind] + self.misses[kind]
            must_wait = is_early and last.phase == "first start"
            return (
                tries,
                must_wait,
                self._spent_s[_group(kind)],
                self._turns[len(kind), _place(kind)],
                not _is_promising(last),
            )

        dues = {kind: due(kind) for kind in self._waiting[number]}
        if not dues:
            return None
        soonest = min(dues.values())
        kinds = [kind for kind in dues if dues[kind] == soonest]
        return self._waiting[number][kinds[uniform_int(fork(seed, str(len(dues))), len(kinds))]]


def _is_promising(failpoint: Failpoint) -> bool:
    """A stop matters most while a node reads its data, and any other failure at a read, or at what
    cannot be taken back."""
    kinds = (LOG, OPEN) if failpoint.failure == STOP else ("rename.", "unlink.", "truncate.", READ)
    return failpoint.step.startswith(kinds) or failpoint.after.startswith(kinds)


def _group(kind: Failpoints) -> tuple[int, str, str]:
    phase = kind[0].phase
    return len(kind), phase, "" if phase == "first start" else _place(kind)[1]


def _place(kind: Failpoints) -> tuple[str, str, str]:
    last = kind[-1]
    return last.phase, "error" if last.failure in ERRORS else last.failure, last.step


def as_faults(failpoints: Failpoints) -> tuple[str, ...]:
    """The failpoints that have a step, as values of `--faults`."""
    return tuple([f"step:{each.failure}={each.step}" for each in failpoints if each.step])


def in_words(failpoints: Failpoints) -> str:
    return f"after {', and then '.join(map(_failpoint, failpoints))}"


def _failpoint(failpoint: Failpoint) -> str:
    if not failpoint.step:
        return (
            "a graceful stop"
            if failpoint.phase == "shutdown"
            else f"a crash at the end of the node's {failpoint.phase}"
        )
    if failpoint.failure in ERRORS:
        event = f"{ERRORS[failpoint.failure].result} at {failpoint.step}"
    elif failpoint.failure == STOP:
        event = f"SIGTERM at {failpoint.step}"
    elif failpoint.after:
        event = f"a crash between {failpoint.after} and {failpoint.step}"
    else:
        event = f"a crash before {failpoint.step}"
    return f"{event} in the node's {failpoint.phase}"
