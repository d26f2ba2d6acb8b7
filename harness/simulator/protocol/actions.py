"""What a simulated process asks of the harness at the end of its turn."""

from typing import Any, NamedTuple, get_args

from stormcellar.harness.simulator.protocol import Address, Key, Message, Port, ProtocolError, Route

# For the host and its network --------------------------------------------------------------------------


class Connect(NamedTuple):
    """Opens a connection, whose number the process has chosen. `own` is the address of its own end."""

    connection: int
    address: str
    port: Port
    own: Address | str


class Send(NamedTuple):
    """`origins` have the file, the line and the function of the application that sends a request, and those
    of its callers."""

    connection: int
    data: bytes
    traceparent: str
    origins: tuple[tuple[str, int, str], ...] = ()


class GiveRoom(NamedTuple):
    """The program has read `size` bytes, so the peer may send as many again."""

    connection: int
    size: int


class SetPatience(NamedTuple):
    """The options that say when a silent peer is given up. An `idle_s` of 0 means no keepalive."""

    connection: int
    idle_s: int
    interval_s: int
    probes: int
    user_timeout_ms: int


class Shut(NamedTuple):
    """The process sends no more, but still receives."""

    connection: int


class Close(NamedTuple):
    connection: int


class Abort(NamedTuple):
    """Closes a connection with a reset."""

    connection: int


class Listen(NamedTuple):
    port: Port
    backlog: int


class Take(NamedTuple):
    """`accept` has returned this connection, which makes room in the backlog."""

    port: Port
    connection: int


class Unlisten(NamedTuple):
    port: Port


class Receive(NamedTuple):
    """The process receives the datagrams for this port from now on."""

    port: int


class Unreceive(NamedTuple):
    port: int


class SendDatagram(NamedTuple):
    sender: Address
    address: str
    port: int
    data: bytes


class Sync(NamedTuple):
    """The sync of a file begins, or `is_done`. `origins` are as for `Send`."""

    file: str
    is_done: bool
    origins: tuple[tuple[str, int, str], ...]


class HeldUp(NamedTuple):
    """Preemption or lag has set the process back by `duration_s`."""

    duration_s: float
    stop: tuple[str, str, int, int, float] | None
    """For a preemption, the fields of the `events.Stop` that would repeat it."""


class Used(NamedTuple):
    """A thread was at this place, as in `events.Stop`, and the line uses a variable that threads share."""

    traceparent: str
    thread: int
    time_ns: int
    file: str
    line: int
    call: int
    variable: tuple[int, int]
    """The id of the process, and a number within it."""
    changes: bool


# For the program that the process belongs to -----------------------------------------------------------


class Loaded(NamedTuple):
    """The process has imported these libraries itself, which a fork server could share."""

    modules: list[str]


class UseFile(NamedTuple):
    """A thread waits for `events.Proceed` with this `number`, and then makes a `call` such as `read`. The
    `names` are paths below `{data}`, and the last fields are as for `Send`."""

    number: int
    thread: int
    call: str
    names: tuple[str, ...]
    traceparent: str
    origins: tuple[tuple[str, int, str], ...]


class Share(NamedTuple):
    """The new state of a shared object (`inside/replicas.py`). `audience` has the processes with replicas."""

    key: Key
    route: Route | None
    holders: list[int]
    audience: list[int]
    snapshot: Any


class Watch(NamedTuple):
    """The shared objects whose changes wake the process."""

    keys: list[Key]


class Reap(NamedTuple):
    """The process has waited for this child."""

    pid: int


class Exec(NamedTuple):
    """Another program replaces the process. The fields are those of its `Order`."""

    argv: list[str]
    env: dict[str, str]
    cwd: str
    inherited: tuple[Any, ...]


class Refuse(NamedTuple):
    """The process did something that cannot be simulated. `line` goes to the log, and the program stops."""

    line: bytes


class Exit(NamedTuple):
    """`status` is negative for a signal, and None if it has to be taken from the real process."""

    status: int | None


class Killed(NamedTuple):
    """The process has ended as `events.Doom` demanded. `status` is as in `Exit`."""

    status: int | None


# System calls, after which the process waits for `events.Answer` ---------------------------------------


class NewPid(NamedTuple):
    """Returns the id and the seed for a child."""


class Fork(NamedTuple):
    """The child with this id exists, and the descriptor of its link comes with the turn."""

    pid: int


class Spawn(NamedTuple):
    """Starts a child with another program, whose fields are those of `Exec`. `group` is 0 for a new process
    group, and -1 for the caller's."""

    pid: int
    has_session: bool
    group: int
    argv: list[str]
    env: dict[str, str]
    cwd: str
    inherited: tuple[Any, ...]


class IsRouted(NamedTuple):
    """Returns whether any process of the program holds this socket."""

    route: Route


class Kill(NamedTuple):
    pid: int
    number: int


class GetGroup(NamedTuple):
    pid: int


class SetGroup(NamedTuple):
    pid: int
    group: int


class GetSession(NamedTuple):
    pid: int


class NewSession(NamedTuple):
    """The system call `setsid`."""


ConnectionAction = Connect | Send | GiveRoom | SetPatience | Shut | Close | Abort
HostAction = (
    ConnectionAction | Listen | Take | Unlisten | Receive | Unreceive | SendDatagram | Sync | HeldUp | Used
)
Call = NewPid | Fork | Spawn | IsRouted | Kill | GetGroup | SetGroup | GetSession | NewSession
Action = HostAction | Loaded | UseFile | Share | Watch | Reap | Exec | Refuse | Exit | Killed | Call

_BY_NAME = {kind.__name__: kind for kind in get_args(Action)}


def decoded(messages: list[Message]) -> list[Action]:
    """Raises `ProtocolError` for an unknown action, or one with too few or too many fields."""
    actions = []
    for message in messages:
        try:
            actions.append(_BY_NAME[message[0]]._make(message[1:]))
        except (KeyError, TypeError):
            raise ProtocolError(f"{message!r:.200} is not an action of the simulator") from None
    return actions
