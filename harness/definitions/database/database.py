"""The classes of a database under test, for `harness run --system` and `chaos_cluster`. See
docs/how-to/systems.md.

The same `Database` runs on the clusters `local`, `netns`, `vagrant` and `ssh`; if its nodes are Python
programs, on `sim`, too.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from secrets import token_hex
from typing import Any, ClassVar, NamedTuple

from stormcellar.checkers.dumps.comparison import MayDiffer
from stormcellar.harness.core.interfaces.commands import Namespace
from stormcellar.harness.definitions.database.clients import Client
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.traits import Traits
from stormcellar.harness.definitions.fakes.description import Fake, RunningFake
from stormcellar.harness.statements.datastores.base import State

Option = str | int | float | bool


class Example(NamedTuple):
    """Two runs that differ in one setting: the first must be found invalid, the second valid.

    All are options of `harness run` by name, as in a plan file: `{"level": "serializable"}`,
    `{"set": "wait=1"}`. `run` has those of both runs. `about` says in two or three sentences what goes wrong,
    and why the other setting prevents it."""

    invalid: Mapping[str, Option]
    valid: Mapping[str, Option]
    run: Mapping[str, Option]
    about: str


class WrongSetting(Exception):
    """Raise this in `healthy` if waiting cannot help, as after a rejected password. A run on containers then
    fails at once with the message, which should name the remedy."""


class NotReady(Exception):
    """Raised in `healthy` to say why the node does not serve yet."""


class Database:
    """Describes how to start and use a database. Subclass it, set `client`, and define `commands`; in
    containers you do not even need `commands`. Everything else has a default.

    The arguments of your constructor are the database's settings, so `--set min_replicas=1` passes
    `min_replicas=1`."""

    name: ClassVar[str] = ""
    """The name in reports. It defaults to the name of the class in lowercase."""
    client: type[Client]
    """The class of the clients, which is a subclass of `Client`."""
    port: int = 0
    """The port for clients."""
    peer_ports: Sequence[int] = ()
    """All other TCP ports of a node, such as those at which nodes connect to each other. During partitions on
    the cluster `local`, nodes cannot reach each other at any other port, or by UDP. So a system that gossips
    by UDP needs `netns`."""

    packages: Sequence[str] = ()
    """The Debian packages that contain the database's programs."""
    programs: Sequence[str] = ()
    """The programs that a node needs, as names or absolute paths. A path may name any file, such as a jar."""
    conda_package: str = ""
    """The package of conda-forge that contains them, or several with spaces between. `harness doctor
    --install` uses it where `packages` cannot help, and runs then find its programs if `PATH` lacks them. It
    is installed below `~/.local/share/stormcellar`."""
    how_to_install: str = ""
    """The shell command that installs the programs where neither can. It is only printed."""
    versions: Mapping[str, str] = {}
    """The oldest usable version of each program, such as `{"nats-server": "2.10"}`. The harness finds the
    installed version with `--version`."""
    libraries: Sequence[str] = ()
    """The Python packages that the client imports, as for pip."""
    user: str = "root"
    """The user that runs the programs, where the harness can choose one."""
    disk_size_mib: int = 1024
    """The size of the disk that `node.data` gets on hosts, in runs with a fault such as `power` or `disk`."""

    levels: Mapping[str, str] = {"linearizable": "linearizable"}
    """The consistency levels of its operations, the default first, with the model that each promises."""
    may_lose: Collection[str] = ()
    """The levels at which the database may lose acknowledged changes, as a cache does. Losses at these levels
    are counted, but are not violations."""
    every_node_serves: bool = False
    """Whether clients can use any node, so that each one must serve again after the faults. Otherwise one
    node is enough, because followers may refuse."""
    has_failover: bool = True
    """Whether another node takes over from a leader that is gone. A fault at the leader then lasts until that
    has happened. Set it to False if the primary is fixed, or if there is no leader."""
    failover_limit_s: float = 0
    """The time in which another node must acknowledge changes after the leader is gone, if you promise one.
    It is the default of `--failover-limit`."""
    switchover_fault: str = ""
    """The name of your `@fault` that makes the leader hand over, such as `"switch-over"`. `harness drill`
    calls it with the leader as its `node`."""
    coordinator_ports: Sequence[int] = ()
    """The ports of the service that holds the leader's lease, if the nodes run one, such as `[2379, 2380]`
    for etcd. `harness drill` cuts the leader off from its peers at only these ports."""
    expected_exits: Mapping[str, str] = {}
    """The exits of a node that are no bugs, such as `{"checksum mismatch": "files"}`. Each key is a text at
    the end of the node's log, and its value is the fault that must have come before, or `"always"`."""
    bug_patterns: Sequence[str] = ()
    """Regular expressions for the lines in which the server reports a bug of its own, such as
    `["INVARIANT BROKEN: "]`. Such a line is a violation, even if the node keeps running."""
    transactions: str = "strict-serializable"
    """The isolation model that `txn` promises at the first level: one of `MODELS` in
    `checkers/transactions/models.py`."""
    run: Mapping[str, Option] = {}
    """The database's own defaults for the options of `harness run`, such as `{"nodes": 3, "faults":
    "partition,kill"}`. A search in the simulator keeps them fixed, apart from the faults, the workload and
    the level. A search of real servers varies the load around them."""
    search_settings: Mapping[str, Sequence[Option]] = {}
    """The values from which a search chooses a setting for each run, unless the user gives it, such as
    `{"snapshot_every": [2, 10, 10_000]}`. Tiny sizes and timeouts let a short run reach their limits. The
    database must keep its promises with any combination. If a test passes an instance of your class instead
    of the class, no setting varies."""
    search_timeouts: Mapping[str, Option] = {}
    """Shorter timeouts for a search of real servers, such as `{"election_ms": 400, "op-timeout": 1}`. Each
    key is a setting, or `op-timeout` for the clients. A round waits for elections and for requests that hang,
    so these decide how many rounds there are. Some long rounds keep the usual timeouts."""
    vendor_timeouts: Mapping[str, Option] = {}
    """The settings that give the server its own default timeouts, if your constructor shortens them, such as
    `{"election_ms": 10_000}`. A drill and the long rounds of a search have these."""
    server_settings: Sequence[str] = ()
    """The settings that only change the server's configuration. Containers keep their own, so there they are
    refused, and a search does not vary them."""
    search_nodes: Sequence[int] = ()
    """The numbers of nodes from which a search chooses, such as `[1, 3, 5]`, in place of the one in `run`.
    Without either, a search of real servers chooses 3 or 5. It only chooses `wipe`, `replace` and `files` for
    three nodes or more, and it leaves out the sweep if this list lacks 1."""
    search_deployments: Sequence[str] = ()
    """The descriptions of other ways to deploy the same server, as for `--system`, such as
    `["mydb:Sharded"]`. They share a third of the time of a default search. A subclass does not inherit
    them."""
    search_managers: Sequence[str] = ()
    """The names of those `commands` that start the server as their child, such as `["patroni"]`. A search and
    a drill let that server hang while its manager keeps running, with `program:pause-children`."""
    interleaved_shards: int = 1
    """The number of shards, if each node belongs to one. They get the nodes in turn, so with three shards,
    n1 and n4 have the same data. In a situation, the targets `other` and `others` stay within the shard."""
    survives: Mapping[str, bool | Mapping[str, bool]] = {}
    """Tells a search which faults the database promises to survive, such as `{"power": False, "files:flip":
    True}`. A fault without an entry is promised, except for `files`, `wipe`, `replace` and `upgrade`.
    `{"power": {"stream": False}}` makes an exception for one workload. If the constructor sets this
    attribute, a search chooses those of the `search_settings` with which a run's faults are promised."""
    checked_files: Mapping[str, str | float] = {}
    """A shell pattern for each kind of file that has checksums. If `files:flip` is promised, a search damages
    each kind in turn, instead of random bits of all files. If a node seldom writes such a file, its value is
    the fault that makes it do so, which is one of your own or `restart:graceful`, or else the number of
    seconds to wait for it. An example is `{"*.wal": "", "*.snap": "take-snapshot", "index": 30}`."""
    may_differ: Mapping[str, str | MayDiffer] = {}
    """The paths in a dump that the system's documentation allows to differ, as shell patterns, each with its
    reason. An example is `{"*/seen-time": "each node uses its own clock"}`. For a bug, use `--accept`."""
    why_no_replica_dumps: str = ""
    """The reason if a single replica cannot be read, such as `"each node forwards reads to the leader"`. The
    workload `dumps` then takes one dump of the whole cluster, and only compares it across events."""
    namespaces_per_round: int = 200
    """The number of namespaces that share one event in the workload `dumps`, up to 500."""
    releases: Sequence[str] = ()
    """The releases through which the fault `upgrade` moves the nodes, the oldest first. Each is any text,
    such as the path of a program, which `commands` finds in `node.release`. All nodes begin with the
    first."""
    examples: Mapping[str, Example] = {}

    traits: Traits = Traits()
    """Optional abilities that only a few systems have."""

    shared: tuple[Path, ...] = ()
    """The absolute paths of the files and directories that simulated processes may really use. The simulator
    keeps them away from everything else of yours."""

    health_needs_all: bool = False
    """Whether `healthy` may depend on every other node, as a service's does on its database. It is then not
    awaited while a fault has one of them down or paused, because that would keep the fault from ending."""

    queried: Collection[str] = ()
    """The nodes to which other nodes are expected to send queries. See `queries`."""

    embedded: Collection[str] = ()
    """The nodes that stand for a database inside the other nodes' programs. No fault affects them."""

    outside: Collection[str] = ()
    """The databases beside the `queried` ones that its programs may use, as for a `Service`."""

    guards_orms: bool = False
    """Whether the project's SQL database is part of the run, so that clients must not use another one."""

    fakes: Mapping[str, Fake] = {}
    """The stand-ins for outside services, by name. Only a `Service` has any."""
    running_fakes: Mapping[str, RunningFake] = {}
    """The same during a run, with the addresses that the cluster has chosen."""

    preparation: str = ""
    """Names the data that `prepare` makes. Simulated runs with the same name copy the data of the first one,
    instead of preparing them again."""

    @cached_property
    def secret(self) -> str:
        """A random password of 32 hexadecimal digits, which is new for each run. Put it into `files`, which
        only `user` can read. Do not put it on a command line, because everybody on the host can see that."""
        return token_hex(16)

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """Returns the contents of a node's configuration files, by their paths below `node.home`."""
        return {}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str | Sequence[str]]:
        """Returns the command lines of a node's programs, each under a short name, in the order in which they
        start. The programs must stay in the foreground."""
        raise NotImplementedError("commands are missing, without which it runs only in containers")

    def environment(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """Returns the environment variables for the node's programs."""
        return {}

    def client_environment(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """Returns the environment variables for the process of simulated clients, with which the project's
        settings lead to the run's databases. `node` is the first node."""
        return {}

    def scenario_values(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Any]:
        """Returns what the methods of a scenario can ask for by the names of their parameters. `node` is the
        one that the client uses. By default these are the nodes, under their `parameter_name`."""
        return {parameter_name(other.name): other for other in nodes}

    def prepare(self, node: Node, nodes: Sequence[Node]) -> Sequence[str | Sequence[str]]:
        """Returns the commands that create a node's initial data, such as `initdb`. They run once, before the
        node first starts."""
        return ()

    def prepared_after(self, node: Node, nodes: Sequence[Node]) -> Collection[str]:
        """The names of the nodes that must run before `prepare` is carried out for this one, such as the
        database for a migration. Only for the clusters `local` and `sim`."""
        return ()

    def listens(self, node: Node) -> bool:
        """Whether the node accepts connections. A worker without a port counts as ready once it runs."""
        return True

    def has_started(self, node: Node) -> bool:
        """Whether a node that accepts connections has also finished its recovery. Unlike `healthy`, it is
        asked about nodes without clients, too."""
        return True

    def queries(self, node: Node, log: Path) -> int | None:
        """For a node in `queried`: a count that grows when a program other than the harness queries it, and
        that may begin again at 0 after a restart. None or an OSError means that it is unknown."""
        return None

    def states(self, nodes: Sequence[Node]) -> Mapping[str, State[Any]]:
        """The nodes whose contents can be read and restored while they run, by name."""
        return {}

    def disposable(self, node: Node) -> Sequence[str]:
        """The directories of a node that are too large to keep in the run directory. The clusters `local` and
        `sim` remove them at the end, also if the harness is killed."""
        return ()

    def form_cluster(self, nodes: Sequence[Node]) -> Awaitable[None] | None:
        """Joins the running nodes into a cluster, if their configuration does not do that. It is called when
        all nodes are `healthy`, and before `once`. In containers, the Compose file is responsible for it."""
        return None

    def read_container(self, environment: Mapping[str, str], command: Sequence[str]) -> None:
        """Called only for containers, before any request, with the environment and the command line of the
        first node that clients use. Take settings such as the user and the password from them."""
        return

    def watch_other_data(self, nodes: Sequence[Node]) -> Callable[[], list[str]]:
        """Returns a function that names the databases beside its `states` which have been in use since."""
        return list

    def once(self, nodes: Sequence[Node]) -> Awaitable[None] | None:
        """Called once on the running cluster before the first operation, for example to create a table."""
        return None

    def healthy(self, node: Node) -> bool:
        """Returns whether the node serves requests; an exception counts as False. By default, a node is
        healthy once it accepts connections. The harness calls this repeatedly after each start. Like
        `primaries` and `time`, it runs where the clients run.

        Raise `stormcellar.systems.WrongSetting` if waiting cannot help, as after a rejected password. A run
        in containers then fails at once."""
        return True

    def expel(self, node: Node, others: Sequence[Node]) -> Awaitable[None] | None:
        """Removes `node` from the members of the cluster, for the fault `replace`. `others` are the other
        nodes that are running. Like `admit` and `rejoin`, it is repeated until it raises no exception, so it
        must also work if an earlier call has done a part of the job, or all of it. Each call may take 10
        seconds, and the next one has another node at the front of `others`."""
        return None

    def admit(self, node: Node, others: Sequence[Node]) -> Awaitable[None] | None:
        """Tells the cluster about a node that has lost its data, before that node starts again."""
        return None

    def rejoin(self, node: Node, others: Sequence[Node]) -> Awaitable[None] | None:
        """Makes a node that has lost its data join the cluster, once that node runs again."""
        return None

    def has_caught_up(self, node: Node) -> bool:
        """Returns whether a healthy node has got back the data that it lost. No other node is wiped or
        replaced until then. Define it if your nodes count as `healthy` while they are still empty."""
        return True

    def why_no_rejoin(self, node: Node, nodes: Sequence[Node]) -> str:
        """Returns the reason if this node cannot return once it has lost its data, so that `wipe` and
        `replace` never hit it. A run refuses these faults if their target is this node, or any random one. It
        is asked before the nodes have their addresses. The answer does not hold for a subclass that starts or
        admits its nodes in another way."""
        return ""

    def primaries(self, nodes: Sequence[Node]) -> Iterable[str]:
        """Returns the names of the current leaders, for faults such as `kill:primary`. It only gets the nodes
        that accept connections, so ask each one for its role instead of relying on their order."""
        return ()

    def version(self, node: Node) -> str:
        """Returns the version of the running node, for the report. By default, each of its programs is run
        with `--version`, but only if `programs` names it, because an unknown one might do anything."""
        return ""

    def request_in_shell(
        self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]
    ) -> str:
        """Returns a command for bash that does the same as a method of the client, `once`, `healthy` or one
        of your faults, and that fails unless the server has acknowledged the request. It goes into the
        reproducer of a finding, which calls `harness replay` if a command is empty. The result for `open`
        comes first there, so it can define functions. Write passwords as `***`. **These commands are
        executed** when a finding's reproducer is tried, in a network that only has the test's nodes."""
        return ""

    def dump_in_shell(self, space: Namespace, path: Sequence[str], node: Node, nodes: Sequence[Node]) -> str:
        """Returns a command for bash that prints the part of a dump at `path`, so that other differences do
        not make a finding's reproducer fail. By default, it is the `request_in_shell` for the whole dump."""
        return self.request_in_shell("dump", (space,), node, nodes)

    def time(self, node: Node) -> float | None:
        """Returns the node's own wall clock in seconds since 1970, if the database can report it."""
        return None


def parameter_name(name: str) -> str:
    """The parameter with which a scenario asks for a node or a placeholder: `file_store` for `file-store`."""
    return name.replace("-", "_").replace(".", "_")
