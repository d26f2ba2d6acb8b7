"""Notes: what a reader should know besides a verdict, as values that code can tell apart.

A note has fields and no wording, which `harness/one_run/analysis/notes.py` adds. The kinds in this module are
about one run, and are stored with it under the names of their classes. To add one, write its class, list it
in `RunNote`, and give it words. A note that is never stored can subclass `Note` in any other module.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from enum import Enum
from typing import TypeAlias, TypeVar

import msgspec


class Note(msgspec.Struct, frozen=True, tag=True, tag_field="note"):
    @property
    def topic(self) -> Hashable:
        """Is equal for notes that only differ in particulars, so that a search shows one of them."""
        return self


N = TypeVar("N", bound=Note)


def first_of(kind: type[N], notes: Iterable[Note]) -> N | None:
    return next((note for note in notes if isinstance(note, kind)), None)


class Accepted(Note, frozen=True):
    """The user's `text` in `accept=` has matched a violation with this `summary`."""

    text: str
    summary: str

    @property
    def topic(self) -> Hashable:
        return Accepted, self.text


class LeftScript(Note, frozen=True):
    """The run's script waited in vain for this step."""

    sender: str
    receiver: str
    shape: str


class NodeExited(Note, frozen=True):
    """A node has exited without a fault. `account` is the cluster's, with the program's last output."""

    node: str
    account: str

    @property
    def topic(self) -> Hashable:
        return NodeExited, self.node


class _BeforeMasking(Note, frozen=True, kw_only=True):
    """What a node's last words showed before they were masked. `matches` are the positions of the plan's
    `expected_exits` whose texts were in them, and `is_defect` marks a memory error or a failed assertion."""

    matches: tuple[int, ...] = ()
    is_defect: bool = False


class _Traced(_BeforeMasking, frozen=True, kw_only=True):
    """Only a tracer knows the `function` that has got a fatal signal."""

    function: str = ""


class NodeCrashed(_Traced, frozen=True):
    """A database's node has exited by itself, which the run noticed at `at_s`. `status` is as in
    `subprocess`, or None if it is not known. `log` has the lines around its `panic`, or else the last
    ones."""

    node: str
    at_s: float
    status: int | None
    panic: str = ""
    log: tuple[str, ...] = ()

    @property
    def topic(self) -> Hashable:
        return NodeCrashed, self.panic


class FatalSignal(Note, frozen=True):
    """A node's tracer has seen this `crash`. Unless its process `is_child`, the run has started it."""

    crash: NodeCrashed
    is_child: bool


class RefusedToStart(Note, frozen=True):
    """A database's node has exited in an orderly way when it was started after a fault, and has stayed down.
    `log` has its last lines."""

    node: str
    status: int | None
    log: tuple[str, ...]


class Departure(Note, frozen=True):
    """During a drill, a node has gone away although no fault had ended it, and without a sign of a defect. It
    may have been fenced, or have exited on purpose. The run noticed that at `at_s`.

    `subject` names the program that has exited with this `status`, which is as in `NodeCrashed`, unless it
    `is_reboot` of the whole host. If it `stays_down`, its own manager does not start it again.

    If it has a `successor`, we have stopped it ourselves, because it led beside that node after our start."""

    node: str
    subject: str = ""
    status: int | None = None
    is_reboot: bool = False
    stays_down: bool = False
    at_s: float = 0.0
    successor: str = ""


class Aftermath(Note, frozen=True):
    """How a run has left a cluster that somebody else runs. `problems` has a sentence for each node or
    program that does not work, and `leftovers` names all that the run could not remove. `taken_back` has the
    former leaders that we have started, and then had to stop again."""

    leaders: tuple[str, ...] = ()
    problems: tuple[str, ...] = ()
    leftovers: tuple[str, ...] = ()
    taken_back: tuple[Departure, ...] = ()

    @property
    def topic(self) -> Hashable:
        return Aftermath, bool(self.problems)


class ServedBefore(Note, frozen=True):
    """The kinds of operation, each with its node, that the same cluster has served in earlier rounds."""

    served: tuple[tuple[str, str], ...]


class EarlierFault(Note, frozen=True):
    """A fault of an earlier round on the same cluster, which may explain an exit in this one. It has hit
    the `nodes`, and has given those that `may_exit` a reason to. `healed_s` is on the clock of this round,
    and so usually negative."""

    fault: str
    nodes: tuple[str, ...]
    may_exit: tuple[str, ...]
    healed_s: float


class DataElsewhere(Note, frozen=True):
    """The application uses a database that is not compared. `name` is that of its file or its node."""

    name: str


class PatternTested(Note, frozen=True):
    """The run was played again without the pattern of this `name`, such as `lost update`, in this `table`.
    The pattern `is_cause` if the failure then disappeared."""

    name: str
    table: str
    is_cause: bool


class Remark(Note, frozen=True):
    """An observation that code only needs to know by its `subject`, such as `overload`."""

    subject: str
    text: str

    @property
    def topic(self) -> Hashable:
        return Remark, self.subject


class LesserDifference(Note, frozen=True):
    """A journey's finding that only fails a strict test."""

    name: str
    sentence: str

    @property
    def topic(self) -> Hashable:
        return LesserDifference, self.name


class NotCompared(Note, frozen=True):
    """Overlapping requests of a journey have overwritten these `columns`, whose values vary too much to be
    checked."""

    columns: tuple[str, ...]


class NotJudged(Note, frozen=True):
    """A journey's try could not be compared. Leaving out the tables and columns in `ignore` would settle
    it."""

    reason: str
    ignore: tuple[str, ...] = ()


class OutdatedName(Note, frozen=True):
    """The user's `text` has accepted a violation whose `name` is another one now."""

    text: str
    name: str


class Awaiting(Enum):
    """The events for which a run waits."""

    SUCCESSOR = "successor"
    FIRST_CHANGE = "first-change"
    """That of a successor which the description has named."""
    PROGRESS = "progress"
    """The changes that a situation needs before its next step."""
    REQUESTS = "requests"
    SERVICE = "service"
    NAME_OF_LEADER = "name-of-leader"
    ONE_LEADER = "one-leader"
    WHOLENESS = "wholeness"
    """That of the cluster after a drill's last incident."""
    END = "end"
    """That of the final operations."""


class WaitExpired(Note, frozen=True):
    """The run stopped waiting for this `event` at `at_s`, because its limit was reached."""

    event: Awaiting
    at_s: float

    @property
    def topic(self) -> Hashable:
        return WaitExpired, self.event


RunNote: TypeAlias = (
    LesserDifference
    | NotCompared
    | NotJudged
    | OutdatedName
    | Accepted
    | Aftermath
    | DataElsewhere
    | Departure
    | EarlierFault
    | FatalSignal
    | LeftScript
    | NodeCrashed
    | NodeExited
    | PatternTested
    | RefusedToStart
    | Remark
    | ServedBefore
    | WaitExpired
)
"""The notes that a verdict or a run can carry."""
