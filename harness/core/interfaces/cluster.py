"""The interface of a cluster: connections to its nodes, and the faults that it can inject.

Every cluster implements `Cluster`, and for each supported fault one of the protocols `Kill`, `Stop`, `Pause`,
`Partition`, `ClientPartition`, `Packets`, `Distances`, `Resets`, `Slowness`, `Disconnects`, `Cancellation`,
`Clock`, `Strobe`, `Drift`, `Disk`, `Rot`, `Files`, `Power`, `Stress`, `Membership`, `Workers` and `Roles`,
either itself or in one of its parts, where `part_of` finds it.
Real clusters run the coroutines under trio, the simulated one in virtual time.

A fault returns `Evidence`, which is measured and not assumed. Applying a fault twice is allowed, and so is
healing one that is not in force.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple, Protocol, runtime_checkable

from msgspec import Struct, field

from stormcellar.checkers.notes import Aftermath
from stormcellar.errors import Failed
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.fault import ASKED, STARTING, HostNeed, OwnFault
from stormcellar.harness.statements.node_steps import NodeStep

Grudge = Mapping[str, frozenset[str]]
"""For each node, the peers whose messages do not reach it; without an entry all do."""

LateMs = Mapping[str, Mapping[str, float]]
"""The delay of messages in ms, by source and target."""

NodeState = Literal["up", "down", "paused"]

Side = Literal["request", "response"]
"""The data that go to the node that accepted a connection, or those that come from it."""


class ClusterError(Failed):
    """An operation of the cluster failed; the message names the node and the reason."""


class TooSlow(ClusterError):
    """Something did not happen in time, and no error explains why, so a busy machine may be the cause."""


class Unavailable(ClusterError):
    """The cluster lacks something that only some faults need. `needs` has the reason for each."""

    def __init__(self, message: str, needs: Mapping[HostNeed, str] = {}) -> None:
        super().__init__(message)
        self.needs = needs


class Unfinished(ClusterError):
    """An operation has failed after it had done a part of its work, of which `evidence` tells."""

    def __init__(self, message: str, evidence: Evidence) -> None:
        super().__init__(message)
        self.evidence = evidence


class DumpTooLarge(ClusterError):
    """The dumps exceed their budget. This ends the run, because only the client's author can help."""


class NotSent(Exception):
    """The request was not sent, so it had no effect."""


class Lost(Exception):
    """The outcome of a sent request is unknown, as the connection broke or the timeout expired."""


class StepStrike(Struct, frozen=True, omit_defaults=True):
    """The `failure` of a real node's `step`, at `at_s` in the history. Only a hold has `held_s`."""

    node: str
    step: str
    failure: str
    at_s: float
    held_s: float | None = None

    @property
    def moment(self) -> str:
        """For example, `just after sync.db`."""
        return f"just {'after' if self.failure.endswith('-after') else 'before'} {self.step}"


class ThreadHold(Struct, frozen=True, array_like=True):
    """A thread that the fault `delay` has held, from `at_s` in the history. `place` is a function with its
    line, and `file` is empty if the binary does not say."""

    node: str
    place: str
    file: str
    at_s: float
    held_s: float
    is_long: bool

    def __str__(self) -> str:
        where = f"{self.place} in {self.file}" if self.file else self.place
        return f"{where} for {self.held_s * 1000:.0f} ms ({self.node}, {self.at_s:.2f} s)"


class Evidence(Struct, frozen=True, omit_defaults=True):
    """The measured effect of a fault, or of its healing.

    `took_effect`: a probe showed it. `detail`: the measurement in words, with figures and affected nodes.
    `begun`: False if the cluster did nothing at all, so that probes at the healing prove nothing.
    `remedy`: how the user can give the fault an effect, if it is known why it had none. At the healing it
    overrules what probes showed before: a partition between silent nodes works, and changes nothing.

    An operation whose name does not tell what it does to processes lists the nodes that it has `stopped`,
    each with a word such as "wiped", and those that it has `started`. The healing of a fault at the steps of
    real nodes lists its `strikes`, and that of `delay` its `holds`. `failed_assertion` describes one in the
    method of a user's own fault. `restarting` are the killed nodes that their own manager brings back. In a
    drill, `stranded` are those of which it leaves a program down, as it would after a real crash.

    If the nodes were restarted one after another, `turns` says how many seconds ago each one stopped and
    started."""

    took_effect: bool = field(name="bit")
    detail: str
    begun: bool = True
    remedy: str = ""
    stopped: dict[str, str] = {}
    started: list[str] = []
    strikes: list[StepStrike] = []
    failed_assertion: str = ""
    holds: list[ThreadHold] = []
    restarting: list[str] = []
    stranded: list[str] = []
    turns: dict[str, tuple[float, float]] = {}


EVIDENCE: Final = frozenset({*Evidence.__struct_encode_fields__, "situation", "ended", ASKED, STARTING})
"""The keys of a completion's value that describe its effect; the others hold the chosen parameters."""


def chosen(done: Any, asked: Any) -> Any:
    """The parameters of an injection, given the values of its completion and its invocation: its nodes are
    known only from the completion."""
    found = (
        {name: part for name, part in done.items() if name not in EVIDENCE} if isinstance(done, dict) else {}
    )
    return found or asked


SILENT_NODES: Final = "choose links over which nodes exchange messages, or hold the fault for longer"
SILENT_CLIENTS: Final = "raise --concurrency or --rate, so that clients use these nodes"
"""Remedies for network faults that met no message."""
AROUND_RELAY: Final = (
    "use --cluster netns, or list every port in peer_ports and make the nodes announce and use node.at(PORT) "
    "instead of the address at which they listen"
)
"""The remedy for a partition that is known to have leaked."""
KEEP_DATA: Final = "let the system keep all its files in its data directory (node.data)"
UNREAD_CLOCK: Final = "no node read the clock through the C library: leave this fault out, or use vagrant"


def listed(names: Iterable[str]) -> str:
    return ", ".join(names) or "none"


def by_step(steps: Mapping[str, str]) -> list[tuple[str, str]]:
    """Groups the hosts that are at the same step, as in `[("n1, n3", "booting"), ("n2", "ready")]`."""
    return [
        (listed(name for name in steps if steps[name] == step), step)
        for step in dict.fromkeys(steps.values())
    ]


def check_nodes(names: Iterable[str], nodes: Sequence[str]) -> None:
    """Raises `ClusterError` for a name that is not in `nodes`."""
    for name in names:
        if name not in nodes:
            raise ClusterError(f"there is no node {name!r}; the nodes are {', '.join(nodes)}")


class Session(Protocol):
    """The connection of one client to one node, for one request at a time. It takes the messages of the
    bundled store, whereas a `Caller` takes operations by name.

    The optional attribute `via` is the name of the server that answered the last request.
    """

    async def request(self, body: Any, timeout_s: float) -> Any:
        """The response of the node. Raises `NotSent` or `Lost`; after `Lost` the session is closed."""

    async def close(self) -> None: ...


class Cluster(Protocol):
    """`nodes`: their names, in the order in which clients are assigned to them. Optional: `client_nodes`,
    those that clients use."""

    name: str
    nodes: tuple[str, ...]

    async def setup(self, run_dir: Path) -> None:
        """Starts all nodes and waits until they serve; raises `ClusterError`. Logs go into `run_dir`."""

    async def connect(self, node: str) -> Session | Caller:
        """Raises `NotSent` if the node cannot be reached."""

    def states(self) -> dict[str, NodeState]:
        """The last known state of each node, without a request to it."""

    def unexpected_deaths(self) -> list[str]:
        """A sentence with the reason for each node that ended without a fault."""

    async def teardown(self) -> None:
        """Removes everything. Safe at any time, after a failed setup and more than once."""


def antithesis_output(log: Path, user: str = "root") -> dict[str, str]:
    """The environment that makes Antithesis' SDK write its assertions into a file beside a program's log.
    Each start gets a new file, because the SDK empties it. A program of another `user` could not create
    it."""
    paths = (log.with_suffix(f".{number}.antithesis") for number in count(1))
    return (
        {"ANTITHESIS_SDK_LOCAL_OUTPUT": str(next(path for path in paths if not path.exists()))}
        if user == "root"
        else {}
    )


def client_nodes(cluster: Cluster) -> tuple[str, ...]:
    return getattr(cluster, "client_nodes", cluster.nodes)


@runtime_checkable
class HasParts(Protocol):
    def parts(self) -> Sequence[object]:
        """The objects that carry out those of its faults that it does not implement itself. They must exist
        before `setup`, because a run is assembled from what they can do."""


def part_of(cluster: object, *abilities: type) -> Any:
    """Whatever implements all these protocols: the cluster itself, or one of its parts. None if nothing
    does."""
    for part in (cluster, *(cluster.parts() if isinstance(cluster, HasParts) else ())):
        if all(isinstance(part, ability) for ability in abilities):
            return part
    return None


@runtime_checkable
class NeedsConsent(Protocol):
    def consent(self, nodes: Collection[str]) -> None:
        """Passes on the names that the user has typed. `setup` refuses unless they are exactly its nodes."""


@runtime_checkable
class ReportsAftermath(Protocol):
    aftermath: Aftermath | None
    """Set by `teardown`, even if that fails, once the run has begun on a cluster that somebody else runs."""


@runtime_checkable
class LacksAbilities(Protocol):
    def why_lacking(self, abilities: Collection[type]) -> str:
        """The reason and the remedy if this cluster cannot use one of these protocols, although it has their
        methods. It can be called before `setup`."""


@runtime_checkable
class HasSlowFaults(Protocol):
    slow_fault_s: float
    """The time that one operation of the nemesis may take beyond the usual limit."""


@runtime_checkable
class NamesPrograms(Protocol):
    programs: tuple[str, ...]
    """The names that the fault `program` takes, in place of those of the description's commands."""


@runtime_checkable
class Confirming(Protocol):
    def confirm(self) -> None:
        """Tells the user which of their own things the run is about to use, and may ask on the terminal. It
        is called before anything else is displayed, and leaves all errors to `setup`."""


@runtime_checkable
class Settling(Protocol):
    async def settle(self) -> None:
        """Called after the last operation, to find out whether nodes that keep restarting stay up."""


@runtime_checkable
class Noting(Protocol):
    def notes(self) -> list[str]:
        """Sentences for the report about harmless incidents."""


@runtime_checkable
class Starting(Protocol):
    def steps(self) -> Mapping[str, str]:
        """What each host is doing during `setup`, such as "booting"."""


@runtime_checkable
class Restarted(Protocol):
    def stayed_down(self) -> dict[str, str]:
        """By node, why it does not run again after a fault had ended it."""


@runtime_checkable
class StartsSlowly(Protocol):
    """A cluster whose `start` stops waiting as soon as the nemesis `is_needed_elsewhere`. The nodes that did
    not serve by then keep running, and are `starting` until a later `start` has waited for them."""

    is_needed_elsewhere: Callable[[], bool]
    starting: set[str]

    def still_starting(self) -> list[str]:
        """Those of `starting` that have neither exited nor been paused since."""


@runtime_checkable
class Rewinds(Protocol):
    """A cluster that can outlive its run, so that the next try finds the service already started."""

    def keep(self) -> bool:
        """Called before `setup`. Returns False if this service needs a fresh start for each run.

        Otherwise, the first `setup` starts the nodes, and their state is saved once the workload's set-up has
        run. After that, `setup` and `teardown` do nothing, and the owner calls `rewind` between runs and
        `close` after the last. All runs must use the same directory."""

    def rewind(self) -> bool:
        """Restores the saved state. Returns False if the next run needs a fresh start."""

    def close(self) -> None: ...


@runtime_checkable
class CountsQueries(Protocol):
    async def unused_servers(self) -> list[str]:
        """The databases that the other nodes should have queried since `prepare`, but never did."""

    def watch_other_data(self) -> Callable[[], list[str]]:
        """As `Database.watch_other_data`."""


@runtime_checkable
class GuardsServers(Protocol):
    def refusals(self) -> list[str]:
        """A sentence for each node that was kept from a database server outside the run."""


@runtime_checkable
class ShowsStacks(Protocol):
    async def show_stacks(self) -> None:
        """Makes each running Python program write into its log where its threads and tasks are waiting."""


@runtime_checkable
class Awaited(Protocol):
    async def until_serving(self, nodes: Iterable[str], limit_s: float) -> list[str]:
        """Waits until all of these nodes serve; returns those that do not in time."""


@runtime_checkable
class Measured(Protocol):
    def processors(self) -> dict[str, tuple[int, int]]:
        """By node, the last known busy and whole time of its host's processors, without a request to it."""


THIS_MACHINE: Final = "this machine"


@runtime_checkable
class MetersNodes(Protocol):
    def node_ticks(self) -> dict[str, int]:
        """The processor time that the running nodes have used, on `THIS_MACHINE` and on each host of
        `Measured`. It needs no request."""


@runtime_checkable
class Timed(Protocol):
    """The time of the cluster, real or virtual."""

    def now_s(self) -> float: ...

    async def sleep(self, seconds: float) -> None: ...


@runtime_checkable
class Kill(Protocol):
    async def kill(self, nodes: tuple[str, ...]) -> Evidence:
        """Ends the processes without warning (SIGKILL); unsynced data may be lost."""

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        """Starts the processes from their disks, and waits until they serve."""


@runtime_checkable
class Launches(Protocol):
    async def launch(self, nodes: tuple[str, ...]) -> Evidence:
        """Starts killed processes without waiting for them. They may exit until `start` is called."""


@runtime_checkable
class Stop(Kill, Protocol):
    async def stop(self, nodes: tuple[str, ...]) -> Evidence:
        """Ends the processes gracefully (SIGTERM); `start` starts them again."""


@runtime_checkable
class Workers(Protocol):
    def expects_workers(self) -> bool:
        """Whether the command lines show that a node will have workers. It can be called before `setup`."""

    async def with_workers(self, nodes: Collection[str]) -> list[str]:
        """Those of these nodes that are up and have a worker. Waits a little if there is none."""

    async def kill_workers(self, nodes: tuple[str, ...], seed: int) -> Evidence:
        """Kills one child process on each of these nodes (SIGKILL), and leaves its parent alone."""

    async def replace_workers(self) -> Evidence:
        """Waits for the parents to replace their workers, and starts the nodes that have exited instead."""


@runtime_checkable
class Pause(Protocol):
    async def pause(self, nodes: tuple[str, ...]) -> Evidence:
        """Pauses the processes (SIGSTOP); connections stay open."""

    async def resume(self, nodes: tuple[str, ...]) -> Evidence: ...


@runtime_checkable
class Programs(Protocol):
    async def signal_program(self, nodes: tuple[str, ...], program: str, kills: bool) -> Evidence:
        """Kills or pauses the process group of the program with this name. Its node still counts as up."""

    async def pause_children(self, nodes: tuple[str, ...], program: str) -> Evidence:
        """Pauses all processes that have come from the program with this name, but not the program itself."""

    async def restore_programs(self, nodes: tuple[str, ...]) -> Evidence:
        """Resumes such programs and their children, or starts them again."""


ROLLOUT: Final = "rollout"
POD_FAULTS: Final = ("delete", "force", "evict", ROLLOUT)


@runtime_checkable
class ReplacesPods(Protocol):
    refusals: Mapping[str, str]
    """The reason for each of the `POD_FAULTS` that cannot work here. It is known before `setup`."""

    async def remove_pods(self, kind: str, nodes: tuple[str, ...]) -> Evidence:
        """Deletes or evicts the pods of these nodes, which their controller then replaces."""

    async def roll_out(self) -> Evidence:
        """Has all pods restarted in turn, and returns when they are ready."""

    async def await_pods(self, nodes: Sequence[str]) -> Evidence:
        """Waits for the successors of those that have been removed."""


@runtime_checkable
class Partition(Protocol):
    async def cut(self, grudge: Grudge) -> Evidence:
        """Drops exactly the messages between nodes that `grudge` names, in place of an earlier cut. Clients
        are not affected."""

    async def heal(self) -> Evidence:
        """Ends the cut. The evidence counts the messages that it held back or dropped."""


@runtime_checkable
class PortPartition(Protocol):
    async def cut_ports(self, grudge: Grudge, ports: Sequence[int]) -> Evidence:
        """As `Partition.cut`, but only for the messages to and from these ports. `heal` ends it."""


@runtime_checkable
class Talking(Protocol):
    def talking(self) -> Collection[tuple[str, str]]:
        """The links (source, target) with recent messages, without a request to a node."""


@runtime_checkable
class ClientPartition(Protocol):
    async def cut_clients(self, nodes: tuple[str, ...]) -> Evidence:
        """Drops all messages between clients and exactly these nodes."""

    async def heal_clients(self) -> Evidence: ...


class PacketConditions(Struct, frozen=True, omit_defaults=True):
    """The conditions on a link; the defaults change nothing. Fractions are 0..1.

    `reorder`: the fraction of packets without the delay, which overtake others, so it needs a `delay_ms`.
    `jitter_ms`: the standard deviation of the delay."""

    delay_ms: float = 0
    jitter_ms: float = 0
    loss: float = 0
    duplicate: float = 0
    reorder: float = 0
    corrupt: float = 0
    rate_kbit: int = 0
    """0: no limit."""

    def __post_init__(self) -> None:
        for name in ("loss", "duplicate", "reorder", "corrupt"):
            if not 0 <= getattr(self, name) <= 1:
                raise ValueError(f"{name} must be from 0 to 1, not {getattr(self, name)}")
        for name in ("delay_ms", "jitter_ms", "rate_kbit"):
            if not getattr(self, name) >= 0:
                raise ValueError(f"{name} must be 0 or more, not {getattr(self, name)}")
        for name in ("jitter_ms", "reorder"):
            if getattr(self, name) and not self.delay_ms:
                raise ValueError(f"{name} needs a delay_ms")


@runtime_checkable
class Packets(Protocol):
    async def shape(self, nodes: tuple[str, ...], behaviour: PacketConditions) -> Evidence:
        """Applies the conditions to packets from exactly these nodes to their peers, in place of earlier
        ones. Raises `ClusterError` if a host does not support them."""

    async def unshape(self) -> Evidence:
        """Removes the conditions. The evidence counts the affected packets."""


@runtime_checkable
class Distances(Protocol):
    async def set_apart(self, late_ms: LateMs) -> Evidence:
        """Delays messages between nodes as if they were far apart, in place of earlier delays and of `shape`,
        which also replaces this one. It took effect if every delay was measured. Raises `ClusterError` if a
        host does not support it."""

    async def bring_together(self) -> Evidence: ...


@runtime_checkable
class Resets(Protocol):
    async def reset_connections(self, nodes: tuple[str, ...], side: Side, fraction: float) -> Evidence:
        """Resets the connection in place of this fraction of the requests to these nodes, or of their
        responses. It strikes the connections of clients and those of other nodes."""

    async def stop_resetting(self) -> Evidence:
        """The evidence counts the resets."""


@runtime_checkable
class Slowness(Protocol):
    async def slow_down(self, nodes: tuple[str, ...], side: Side, fraction: float, delay_ms: int) -> Evidence:
        """Delays this fraction of the requests to these nodes, or of their responses, and with each of them
        all that follows on its connection. It strikes the connections of clients and those of other nodes."""

    async def speed_up(self) -> Evidence:
        """Returns when no data are delayed any more. The evidence counts the delays."""


@runtime_checkable
class Disconnects(Protocol):
    async def disconnect_clients(self, nodes: tuple[str, ...], fraction: float) -> Evidence:
        """Closes the client's connection during this fraction of the clients' requests to these nodes."""

    async def stop_disconnecting(self) -> Evidence:
        """The evidence counts the closed connections."""


@runtime_checkable
class Cancellation(Protocol):
    async def cancel_operations(self, nodes: tuple[str, ...], fraction: float, seed: int) -> Evidence:
        """Chooses an `await` for this fraction of the operations at these nodes, and cancels those that
        reach it."""

    async def stop_cancelling(self) -> Evidence:
        """The evidence counts the cancelled operations."""


@runtime_checkable
class Clock(Protocol):
    async def bump(self, offsets_ms: Mapping[str, int]) -> Evidence:
        """Changes the wall clocks of the named nodes by these offsets."""

    async def reset(self) -> Evidence:
        """Sets every wall clock right."""


@runtime_checkable
class Strobe(Clock, Protocol):
    async def strobe(self, deltas_ms: Mapping[str, int], period_ms: int) -> Evidence:
        """Adds these offsets to the wall clocks of the named nodes, removes them after `period_ms`, and so
        on, until `reset`."""


@runtime_checkable
class Drift(Clock, Protocol):
    async def drift(self, rates_ppm: Mapping[str, int]) -> Evidence:
        """Changes the rates of the wall clocks of the named nodes, until `reset`."""


@runtime_checkable
class Disk(Protocol):
    async def fill(self, nodes: tuple[str, ...]) -> Evidence:
        """Fills the disks of these nodes."""

    async def slow(self, nodes: tuple[str, ...], delay_ms: int | None = None) -> Evidence:
        """Makes every sync of these nodes take `delay_ms` longer, or else many times as long."""

    async def mend_disks(self) -> Evidence:
        """Ends the faults of all disks."""


@runtime_checkable
class Rot(Protocol):
    async def rot(self, nodes: tuple[str, ...]) -> Evidence:
        """Damages some records on the disks of these nodes, only one copy of each key. Only the system's own
        repair can undo it."""

    async def survey(self) -> Evidence:
        """Measures the damage that is left on all nodes."""


@runtime_checkable
class Files(Kill, Protocol):
    """Damage to the files of a node, which only the system's own repair can undo.

    All methods but `snapshot` first end the process (SIGKILL), as a running one would hardly notice the
    damage; `start` starts it again. `files`: a shell pattern for names, or for paths in the data
    directory."""

    async def flip(self, nodes: tuple[str, ...], files: str, bits: int, seed: int) -> Evidence:
        """Flips this number of bits in the files of each node."""

    async def truncate(self, nodes: tuple[str, ...], files: str, bytes_lost: int) -> Evidence:
        """Removes the last bytes of the most recently written of these files."""

    async def snapshot(self, nodes: tuple[str, ...]) -> Evidence:
        """Copies the data of each running node; no fault yet."""

    async def roll_back(self, nodes: tuple[str, ...], files: str, fraction: float, seed: int) -> Evidence:
        """Restores this fraction of the chunks that have changed since `snapshot`."""

    async def restore_files(self, nodes: tuple[str, ...]) -> Evidence:
        """Restores all data as it was at `snapshot`, as from a backup."""


@runtime_checkable
class Power(Kill, Protocol):
    async def power_off(self, nodes: tuple[str, ...]) -> Evidence:
        """Ends the processes and loses their unsynced data; `start` starts them again."""


@runtime_checkable
class Stress(Protocol):
    async def burn_cpu(self, nodes: tuple[str, ...]) -> Evidence:
        """Runs a busy process for each processor of these nodes."""

    async def hog_memory(self, nodes: tuple[str, ...], fraction: float) -> Evidence:
        """Allocates this fraction of the available memory."""

    async def relax(self) -> Evidence: ...


@runtime_checkable
class Roles(Protocol):
    role_names: tuple[str, ...]

    async def roles(self) -> Mapping[str, tuple[str, ...]]:
        """The nodes by their current role; raises `ClusterError` if it is not known."""


class Failpoint(NamedTuple):
    """The `failure` of the next step with this name (`harness/core/interfaces/step_failures.py`)."""

    failure: str
    step: str


class StepFailure(NamedTuple):
    """The `failpoints` strike in their order, on the occasion `after`. Each has `wait_s` for that."""

    failpoints: tuple[Failpoint, ...]
    after: str
    wait_s: float


class DiskStall(Struct, frozen=True, omit_defaults=True):
    """Once `spared_syncs` have begun at the `nodes`, no further sync finishes there. Their power fails
    `stall_ms` after the first of those, and the nodes in `isolated` are then cut off. `target` is the one
    for which the nodes were chosen."""

    target: str
    nodes: list[str]
    stall_ms: int
    spared_syncs: int = 0
    isolated: list[str] = field(default_factory=list)


class RecordedSteps(NamedTuple):
    """`start_ns` is the time at which the history began, on the same clock as the times of the `steps`."""

    steps: Collection[NodeStep]
    start_ns: int


@runtime_checkable
class ReportsSteps(Protocol):
    """A cluster that sees the steps of its nodes, such as their messages and syncs. A search aims its tries
    at those steps, and an invalid run keeps them in `messages.jsonl`."""

    def prepare_steps(self, are_needed: bool, with_restored_files: tuple[str, ...]) -> None:
        """Called before `setup`. If the steps `are_needed`, a fault strikes at them, so the cluster records
        them even where that has a cost. `with_restored_files` names the nodes whose folders `{data}` the
        workload restores; their uses of those files are steps, too."""

    def begin_steps(self) -> None:
        """Called when the history begins. Forgets the earlier steps."""

    def recorded_steps(self) -> RecordedSteps:
        """The steps since `begin_steps`, or the last of them if there are too many. It can be called after
        `teardown`."""

    def step_counts(self) -> Counter[str]:
        """How often each step has occurred since the first call of `FailsSteps.fail_steps`, by its name. A
        real cluster counts since `begin_steps`, if it has tracers, and is up to date after `fetch_logs` and
        `teardown`."""


@runtime_checkable
class FailsSteps(Protocol):
    def step_names(self) -> list[str]:
        """The names of the messages and syncs so far."""

    async def fail_steps(self, asked: StepFailure, loses_power: bool) -> Evidence:
        """Returns when the last failpoint has struck, or its step has not come."""

    async def end_step_faults(self) -> Evidence: ...


class StruckStep(NamedTuple):
    """`is_held` says whether the thread that has taken the step is still held."""

    node: str
    step: str
    failure: str
    is_held: bool


@runtime_checkable
class ArmsSteps(Protocol):
    """A real cluster whose nodes can fail at their file calls and log lines, with the `REAL_FAILURES`. Only
    one step is armed at a time. `loses_power` tells the fault `power-step` from `step`."""

    async def seen_steps(self, are_recent: bool) -> list[str]:
        """The names of the steps since `ReportsSteps.begin_steps`. Those that `are_recent` have come since
        the last healing, if any have. That leaves out the many steps of a restart."""

    async def fail_steps(self, asked: StepFailure, loses_power: bool) -> Evidence:
        """As in `FailsSteps`."""

    async def arm_step(
        self, failpoint: Failpoint | None, hold_s: float, loses_power: bool, *later: Failpoint
    ) -> Evidence:
        """Returns at once. The step stays armed at all nodes, also while they restart, until it has struck
        once. A node that it crashes restarts at once. The `later` failpoints are then armed in turn. Without
        a failpoint, it only lists the steps."""

    async def disarm_step(self, loses_power: bool) -> Evidence:
        """Heals either of those, and releases the thread. The evidence says what has struck."""

    def struck_step(self) -> StruckStep | None:
        """The strike at the last of the armed steps, without a request to a node."""


@runtime_checkable
class MarksMoves(Protocol):
    def mark_moves(self, are_over: bool, position: int = 0) -> None:
        """Limits `ReportsSteps.step_counts` to the time of the moves, in which a step can be armed. Unless
        they `are_over`, the situation at this `position` of a chain begins. Any thread may call it, and
        calling it again changes nothing."""

    def steps_by_situation(self) -> list[Counter[str]]:
        """The same counts for each situation that has begun."""


@runtime_checkable
class StallsDisks(Protocol):
    """The optional attribute `usual_stalls_ms` is the range of a stall that the user has not set."""

    async def stall_disks(self, stall: DiskStall) -> Evidence:
        """Returns when the nodes have lost their power and restarted."""

    async def end_step_faults(self) -> Evidence:
        """Reconnects the nodes that a stall has cut off."""


@runtime_checkable
class OwnFaults(Protocol):
    async def own_fault(self, own: OwnFault, nodes: Sequence[str] | None, workload: Any) -> Evidence:
        """Injects the fault at these nodes, or undoes it everywhere if they are None."""


@runtime_checkable
class ControlsNodes(Protocol):
    def own_control(self) -> object:
        """What lets a fault of the user's own stop and start nodes."""


class NodeOperator(Protocol):
    """Carries out the faults `wipe`, `replace` and `upgrade`."""

    def why_not(self, fault: str) -> str:
        """What the system lacks for this fault. It is empty if nothing, and can be called before `setup`."""

    def unable_to_rejoin(self) -> Mapping[str, str]:
        """The nodes that must not lose their data, each with the reason. It can be called before `setup`.
        Raises `ClusterError`."""

    def note_success(self) -> None:
        """Called when a client's operation has succeeded."""

    async def begin(self, fault: str, kind: str, nodes: Sequence[str]) -> Evidence:
        """Takes the steps of the injection, unless an earlier change is still under way."""

    async def finish(self, fault: str, limit_s: float | None) -> Evidence:
        """Takes the remaining steps, and repeats each for up to `limit_s`. Without a limit, it is the last
        chance, because all other faults are healed. Raises `Unfinished`."""


@runtime_checkable
class ChangesNodes(Protocol):
    def node_changes(self) -> NodeOperator: ...


@runtime_checkable
class Membership(Protocol):
    spares: tuple[str, ...]
    """Nodes that are no members at first."""

    async def join(self, node: str) -> Evidence:
        """Starts `node` with an empty disk, unless it runs, and makes it an owner."""

    async def leave(self, node: str) -> Evidence:
        """Moves the data of `node` to the others; it keeps running as a spare."""

    async def replace(self, node: str, by: str) -> Evidence:
        """Ends `node` for good, and replaces it by the spare `by`."""

    async def wipe(self, node: str) -> Evidence:
        """Ends `node`, empties its disk, and starts it again under the same name."""

    async def restore(self, limit_s: float = ...) -> Evidence:
        """Makes exactly `nodes` the owners again; raises `ClusterError` if it takes longer than `limit_s`."""
