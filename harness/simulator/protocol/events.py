"""What the harness tells a simulated process at the beginning of its turn."""

from typing import Any, NamedTuple, get_args

from stormcellar.harness.simulator.protocol import Address, Key, Message, Port, ProtocolError

# The network. The first field of each event names the socket. ------------------------------------------


class Accepted(NamedTuple):
    """A new connection waits for `accept`. The harness has chosen its number, which is negative."""

    port: Port
    connection: int
    peer: Address | str


class Connected(NamedTuple):
    connection: int


class Failed(NamedTuple):
    """The connection was refused or has timed out. `reason` is the error number."""

    connection: int
    reason: int


class Data(NamedTuple):
    connection: int
    data: bytes
    traceparent: str


class Ended(NamedTuple):
    """The peer sends no more."""

    connection: int


class Reset(NamedTuple):
    connection: int


class Room(NamedTuple):
    """The peer has read `size` bytes, so the process may send as many again."""

    connection: int
    size: int


class Datagram(NamedTuple):
    port: int
    data: bytes
    sender: Address


class Unreachable(NamedTuple):
    """A datagram from `port` has met a closed port."""

    port: int
    target: Address


# The host ----------------------------------------------------------------------------------------------


class Disk(NamedTuple):
    """The state of the disk has changed. `slowness` multiplies the duration of a sync."""

    is_full: bool
    slowness: float


class Calm(NamedTuple):
    """Threads are no longer preempted or woken late, and no earlier `Stop` takes place."""


class Spare(NamedTuple):
    """While `is_spared`, the seed neither preempts threads nor wakes them late."""

    is_spared: bool


class Stop(NamedTuple):
    """The first thread that reaches this place for the operation in `traceparent`, or for any if that is
    empty, is preempted there: before the line if `call` is 0, and otherwise after that call within it."""

    traceparent: str
    file: str
    line: int
    call: int
    duration_s: float


class WatchVariables(NamedTuple):
    """Until the next `Calm`, the process reports with `actions.Used` which variables its threads share."""


class Stacks(NamedTuple):
    """The process writes the stacks of its threads to its log."""


class Signal(NamedTuple):
    number: int


class Doom(NamedTuple):
    """The process is killed after this many calls that change files or, if that is 0, lines of Python."""

    lines: int
    calls: int


class Proceed(NamedTuple):
    """The thread that has sent `actions.UseFile` with this number may continue."""

    number: int


# Other processes of the program ------------------------------------------------------------------------


class Answer(NamedTuple):
    """The outcome of an `actions.Call`. `error` is an error number, or 0."""

    error: int
    result: Any


class ChildExited(NamedTuple):
    """`status` is negative for a signal."""

    pid: int
    status: int


class Orphaned(NamedTuple):
    """The parent has exited."""


class Exited(NamedTuple):
    """A process of the program has exited, and no longer holds any shared object."""

    pid: int


class Shared(NamedTuple):
    """The new state of a shared object, which another process has sent with `actions.Share`."""

    key: Key
    holders: list[int]
    snapshot: Any


SocketEvent = Accepted | Connected | Failed | Data | Ended | Reset | Room | Datagram | Unreachable
Event = (
    SocketEvent
    | Disk
    | Calm
    | Spare
    | Stop
    | WatchVariables
    | Stacks
    | Signal
    | Doom
    | Proceed
    | Answer
    | ChildExited
    | Orphaned
    | Exited
    | Shared
)

NAMES: dict[type, str] = {kind: kind.__name__ for kind in get_args(Event)}


def encoded(events: list[Event]) -> list[Message]:
    """Raises `ProtocolError` for a value that is not an event."""
    try:
        return [(NAMES[type(event)], *event) for event in events]
    except KeyError as kind:
        raise ProtocolError(f"{kind} is not an event of the simulator") from None
