"""Calls those methods of a `Database` that ask its running nodes, in a thread where the clients are."""

from __future__ import annotations

import shlex
import socket
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import takewhile
from os import PathLike
from pathlib import Path
from typing import Any, Final, TypeVar, cast, get_type_hints

import msgspec
import trio

from stormcellar.dialing import Dial
from stormcellar.dialing import dial as dial_directly
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import (
    ClusterError,
    Evidence,
    NotSent,
    Session,
    TooSlow,
    listed,
)
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.readers import own_node_first
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.runner.client_exceptions import recorded
from stormcellar.harness.core.runner.masking import passwords_of
from stormcellar.harness.definitions.database.cancellation import Cancellations
from stormcellar.harness.definitions.database.client_session import ClientSession, ClientThread
from stormcellar.harness.definitions.database.database import Database, NotReady, WrongSetting
from stormcellar.harness.definitions.database.event_loops import EventLoops
from stormcellar.harness.definitions.database.function_session import FunctionSession
from stormcellar.harness.definitions.database.late_calls import LateCalls
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.node_control import PARAMETER, NodeControl
from stormcellar.harness.definitions.database.own_faults import NAMESPACES, OwnFaultCalls
from stormcellar.harness.definitions.database.traits import OpensSessions

CONNECT_S: Final = 10.0
DIAL_S: Final = 1.0
HEALTHY_S: Final = 3.0
VERSION_S: Final = 5.0
MEMBERS_S: Final = 10.0
PREPARE_S: Final = 120.0
"""For each command that makes a node's first data, and for `Database.once`."""
PREPARE_TRIES: Final = 4
REJOINING: Final = ("files", "prepare", "commands", "admit", "rejoin", "has_caught_up")
"""The methods that decide how an empty node returns."""

T = TypeVar("T")


class RunningDatabase:
    """All methods but `connect` raise `ClusterError`. Each thread calls `enter` first. `dial` opens the
    connections of clients in the harness' own loop."""

    def __init__(
        self,
        database: Database,
        nodes: Sequence[Node],
        enter: Callable[[], None] | None = None,
        dial: Dial = dial_directly,
    ) -> None:
        self.database = database
        self.releases = releases_of(database)
        self.nodes = tuple([node._replace(release=next(iter(self.releases), "")) for node in nodes])
        self.refusal = ""
        """Why nothing may be sent any more. The cluster sets it if a stranger listens at a node's port."""
        self.check_ports: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        """Lets the cluster look for such a stranger before each administrative request."""
        self.check_start: Callable[[str], Awaitable[None]] | None = None
        """The same before any other request to a node. It only looks if that node is starting."""
        self._control: NodeControl | None = None
        self._resting: Sequence[str] = ()
        self._is_watched = False
        self.cancellations = Cancellations()
        self._own_network = enter
        self._enter = enter or (lambda: None)
        self._loops = EventLoops()
        self._dial = dial
        self._own_faults = OwnFaultCalls(self._call, self._fault_values)
        self._late = defaultdict[str, LateCalls](LateCalls)
        self._lacks: dict[str, str] = {}
        """By node: why it does not serve; empty if it does."""
        self._errors: dict[str, BaseException | None] = {}
        """By node: what `healthy` raised when it was last called."""

    def node(self, name: str) -> Node:
        return next(node for node in self.nodes if node.name == name)

    def change(self, name: str, **fields: Any) -> None:
        """Gives a node another `release` or `generation`."""
        self.nodes = tuple([node._replace(**fields) if node.name == name else node for node in self.nodes])

    def running_releases(self) -> dict[str, str]:
        return {node.name: node.release for node in self.nodes if node.release}

    def _current(self, node: Node) -> Node:
        """Clusters keep their own records of where a node is, which know nothing of its later life."""
        known = next((each for each in self.nodes if each.name == node.name), node)
        return node._replace(release=known.release, generation=known.generation)

    def defines(self, method: str) -> bool:
        return getattr(type(self.database), method) is not getattr(Database, method)

    def describe(self, method: Callable[[Node, Sequence[Node]], T], node: Node, release: str = "") -> T:
        """Calls a method such as `commands`, and checks the type of its result. With `release`, it asks what
        would be if the node had that one. Raises `ClusterError`."""
        node, nodes = self._current(node), self.nodes
        if release:
            node = node._replace(release=release)
            nodes = tuple(
                [each._replace(release=release) if each.name == node.name else each for each in nodes]
            )
        try:
            result = method(node, nodes)
        except Exception as error:  # user code
            raise self._failure(method, error) from None
        declared: Any = getattr(Database, method.__name__)
        try:
            plain = msgspec.to_builtins(result, builtin_types=(bytes,), enc_hook=_plain)
            return cast(T, msgspec.convert(plain, get_type_hints(declared)["return"]))
        except (msgspec.ValidationError, TypeError) as error:
            allowed = declared.__annotations__["return"]
            raise ClusterError(
                f"{name_of(self.database)}: {method.__name__}: {error}; allowed: {allowed}"
            ) from None

    def write_files(self, node: Node, files: Mapping[str, str] | None = None) -> list[Path]:
        """Makes the directories and files of a node on this machine, or only these `files`, and returns them.
        Raises `ClusterError` and OSError."""
        home = Path(node.home)
        made = [home, Path(node.data)]
        for directory in made:
            directory.mkdir(mode=0o750, parents=True, exist_ok=True)
        for path, text in (self.describe(self.database.files, node) if files is None else files).items():
            file = home / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text, encoding="utf-8")
            file.chmod(0o600)
            made += [file, *[parent for parent in file.parents if home in parent.parents]]
        return made

    def disposable(self) -> list[str]:
        return [directory for node in self.nodes for directory in self.database.disposable(node)]

    def starting_order(self, names: Collection[str]) -> list[tuple[str, ...]]:
        """Splits these nodes into those that others need, such as a database, and the rest."""
        needed = {name for node in self.nodes for name in self.database.prepared_after(node, self.nodes)}
        groups = [tuple(name for name in names if (name in needed) == is_first) for is_first in (True, False)]
        return [group for group in groups if group]

    async def prepare_all(
        self,
        prepare: Callable[[Node], Awaitable[object]],
        start: Callable[[tuple[str, ...]], Awaitable[object]],
        sleep: Callable[[float], Awaitable[object]],
    ) -> None:
        """Prepares each node, after starting those that it needs. A server may accept connections a little
        before it serves, so a step that needs one is tried a few times, unless it hangs."""
        needs = {node: tuple(self.database.prepared_after(node, self.nodes)) for node in self.nodes}
        for node in sorted(needs, key=lambda node: bool(needs[node])):
            if needs[node]:
                await start(needs[node])
            for left in reversed(range(PREPARE_TRIES if needs[node] else 1)):
                try:
                    await prepare(node)
                    break
                except ClusterError as error:
                    if not left or isinstance(error, TooSlow):
                        raise
                    await sleep(1.0)

    @property
    def role_names(self) -> tuple[str, ...]:
        if (rules := self.database.traits.rules) is not None:
            return rules.role_names
        return ("primary", "replica") if type(self.database).primaries is not Database.primaries else ()

    @property
    def has_free_clients(self) -> bool:
        """Whether a client may reach other nodes than its own, and so works while that one is down."""
        database = self.database
        if (
            database.traits.functions is not None
            or isinstance(database, OpensSessions)
            or len(self.nodes) < 2
        ):
            return False
        client = getattr(database, "client", None)  # a service may have none
        return client is not None and getattr(client, "uses_own_node", False) is not True

    async def connect(self, node: Node) -> Caller | Session:
        """Raises `NotSent`."""
        before_call = partial(self._admit_client, node.name)
        await before_call()
        node = self._current(node)
        if (functions := self.database.traits.functions) is not None:
            return FunctionSession(
                node,
                functions,
                late=self._late[node.name],
                loops=self._loops,
                enter=self._own_network,
                cancellations=self.cancellations,
                values=partial(self.database.scenario_values, node, self.nodes),
                before_call=before_call,
            )
        if isinstance(self.database, OpensSessions):
            return await self.database.session(node, self._dial)
        nodes = self._beginning_with(node) if own_node_first.get() else self.nodes
        client = self.database.client(self.database, node, nodes)
        session = await ClientSession.open(client, self._enter, CONNECT_S, self._late[node.name])
        session.before_call = before_call
        return session

    async def _admit_client(self, node: str) -> None:
        """Raises `NotSent`. Sessions need this, too, because many clients reconnect by themselves."""
        await self._check_starts([node])
        if self.refusal:
            raise NotSent(self.refusal)

    async def _check_starts(self, nodes: Iterable[str]) -> None:
        if self.check_start is not None:
            for node in nodes:
                await self.check_start(node)

    def _beginning_with(self, node: Node) -> tuple[Node, ...]:
        """Lets this node change places with the first one of its shard, so that all stay in their shards."""
        nodes = list(self.nodes)
        own = [each.name for each in nodes].index(node.name)
        first = own % self.database.interleaved_shards
        nodes[first], nodes[own] = nodes[own], nodes[first]
        return tuple(nodes)

    def watch_other_data(self) -> Callable[[], list[str]]:
        """Only looks the first time, because the later runs of a kept cluster have no set-up."""
        was_watched, self._is_watched = self._is_watched, True
        return list if was_watched else self.database.watch_other_data(self.nodes)

    async def once(self, is_configured: bool = False) -> None:
        """`is_configured`: the nodes are a cluster already."""
        await self._require_own_ports()
        if not is_configured:
            await self._call(PREPARE_S, self.database.form_cluster, self.nodes)
        await self._call(PREPARE_S, self.database.once, self.nodes)

    async def serves(self, node: Node, has_clients: bool = True) -> bool:
        """A node without clients only has to have started."""
        node = self._current(node)
        await self._check_starts([node.name])

        def healthy() -> str:
            if not _accepts(node):
                return f"does not accept connections at {node.host}:{node.port}"
            if not self.database.has_started(node):
                return "is still starting"
            try:
                return "healthy: False" if has_clients and self.database.healthy(node) is False else ""
            except NotReady as reason:
                return str(reason)

        try:
            self._lacks[node.name], self._errors[node.name] = await self._call(HEALTHY_S, healthy), None
        except ClusterError as error:
            self._lacks[node.name], self._errors[node.name] = str(error), error.__cause__
        return not self._lacks[node.name]

    async def change_members(self, method: str, node: str, others: Sequence[str]) -> None:
        """Calls `expel`, `admit` or `rejoin`."""
        await self._require_own_ports()
        await self._call(
            MEMBERS_S, getattr(self.database, method), self.node(node), [*map(self.node, others)]
        )

    def status_requests(self, name: str) -> list[Callable[[], Awaitable[object]]]:
        """A call for each way in which the description asks a node about itself."""
        node = self.node(name)
        arguments = {"healthy": node, "version": node, "primaries": [node]}
        return [
            partial(self._call, HEALTHY_S, getattr(self.database, method), argument)
            for method, argument in arguments.items()
            if method == "healthy" or self.defines(method)
        ]

    async def has_caught_up(self, node: str) -> bool:
        try:
            return bool(await self._call(MEMBERS_S, self.database.has_caught_up, self.node(node)))
        except TooSlow:
            return False

    def check_settings(self, node: str) -> None:
        """Raises `ClusterError` if `healthy` has found that waiting for this node cannot help."""
        if isinstance(error := self._errors.get(node), WrongSetting):
            raise ClusterError(f"{name_of(self.database)}: {node}: {error}")

    def late(self, nodes: Sequence[str], limit_s: float, is_relayed: bool = False) -> ClusterError:
        """The error for nodes that have not started in time. It is `TooSlow` unless one of them answered
        with an error. A node that `is_relayed` can only be reached at the ports of its description."""
        errors = [self._errors.get(name) for name in nodes]
        text = f"nodes do not serve after {limit_s:g} s: {self.not_serving(nodes)}"
        if is_relayed and self.database.port and any(map(_is_refusal, errors)):
            ports = ", ".join(map(str, dict.fromkeys((self.database.port, *self.database.peer_ports))))
            return ClusterError(
                f"{text}; with network faults on the cluster local, node.host only forwards port {ports}, "
                "so list any other port that the description connects to in peer_ports"
            )
        kind = TooSlow if all(error is None or _is_silence(error) for error in errors) else ClusterError
        return kind(text)

    def not_serving(self, nodes: Iterable[str]) -> str:
        """Lists them, each with the reason found when it was last asked."""
        return listed([f"{name} ({self._lacks.get(name) or 'no answer'})" for name in nodes])

    async def server_setup(
        self, node: Node, own: Node, run: Callable[[Sequence[str]], Awaitable[str]]
    ) -> ServerSetup:
        """`own` is the node as its command line sees it, and `run` returns the output of a command beside
        it."""
        database = self.database
        commands = {
            name: command_as("root", text) for name, text in self.describe(database.commands, own).items()
        }
        version = await self.version(node) or await self._program_versions(commands, run)
        return ServerSetup(
            version,
            {name: shlex.join(words) for name, words in commands.items()},
            dict(self.describe(database.environment, own)),
            dict(self.describe(database.files, own)),
            tuple([shlex.join(command_as("root", each)) for each in self.describe(database.prepare, own)]),
            own.home,
            node.address,
            f"{own.listen or own.host}:{own.port}",
            passwords_of(database),
        )

    async def _program_versions(
        self, commands: Mapping[str, Sequence[str]], run: Callable[[Sequence[str]], Awaitable[str]]
    ) -> str:
        """What the `programs` among these commands print for `--version`. If they differ, each has the name
        of its command in front."""
        known = tuple([Path(program).name for program in self.database.programs])
        names_by_version: dict[str, str] = {}
        for name, words in commands.items():
            if words and Path(words[0]).name.startswith(known):
                with suppress(ClusterError, OSError), trio.move_on_after(VERSION_S):
                    if version := (await run([words[0], "--version"])).strip().partition("\n")[0]:
                        names_by_version.setdefault(version, name)
        if len(names_by_version) == 1:
            return next(iter(names_by_version))
        return "; ".join(f"{name}: {version}" for version, name in names_by_version.items())

    async def version(self, node: Node) -> str:
        """Empty if the description does not tell."""
        if type(self.database).version is Database.version:
            return ""
        try:
            return str(await self._call(HEALTHY_S, self.database.version, self._current(node)))
        except ClusterError as error:
            return f"not known ({error})"

    async def time(self, node: Node) -> float | None:
        seconds: float | None = await self._call(HEALTHY_S, self.database.time, self._current(node))
        return seconds

    async def roles(self, running: Collection[str]) -> Mapping[str, tuple[str, ...]]:
        """Asks only nodes that accept connections, since clients may be cut off from the others."""
        await self._check_starts(running)
        if (rules := self.database.traits.rules) is not None:
            by_name = {node.name: node for node in self.nodes}

            async def connect(name: str) -> Any:
                return await self.connect(by_name[name])

            return await rules.roles(connect, tuple(running), tuple(by_name))

        def primaries() -> str | tuple[str, ...]:
            nodes = [node for node in self.nodes if node.name in running and _accepts(node)]
            found = self.database.primaries(nodes) if nodes else ()
            return found if isinstance(found, str) else tuple(found)

        first = await self._call(HEALTHY_S + DIAL_S * len(running), primaries)
        if isinstance(first, str) or any(isinstance(each, Node) for each in first):
            kind = "text" if isinstance(first, str) else "nodes"
            remedy = "return a list of names, such as [node.name]"
            raise ClusterError(f"{name_of(self.database)}: primaries has returned {kind}; {remedy}")
        return {
            "primary": tuple(node.name for node in self.nodes if node.name in first),
            "replica": tuple(node.name for node in self.nodes if node.name not in first),
        }

    async def own_fault(
        self,
        own: OwnFault,
        nodes: Sequence[str] | None,
        workload: Workload | None,
        node_named: Callable[[str], Node] | None = None,
        control: NodeControl | None = None,
    ) -> Evidence:
        """See `OwnFaults`. `node_named` is for a cluster that has further nodes."""
        await self._require_own_ports()
        node_named = node_named or {node.name: node for node in self.nodes}.__getitem__
        self._control = control
        self._resting = workload.resting_namespaces() if workload and own.at_rest else ()
        owner = workload.scenario() if workload and own.of_scenario else self.database
        if nodes is None:
            return await self._own_faults.undo(own, owner, node_named)
        return await self._own_faults.inject(own, owner, [*map(node_named, nodes)])

    def _fault_values(self, node: Node) -> Mapping[str, Any]:
        values = self.database.scenario_values(node, self.nodes)
        if self._resting:
            values = {**values, NAMESPACES: self._resting}
        return {**values, "node": node, "nodes": self.nodes, PARAMETER: self._control}

    async def _require_own_ports(self) -> None:
        await self.check_ports()
        if self.refusal:
            raise ClusterError(self.refusal)

    async def call(self, limit_s: float, function: Callable[..., T], *arguments: Any) -> T:
        """Calls any other method of the description."""
        return cast(T, await self._call(limit_s, function, *arguments))

    async def _call(self, limit_s: float, function: Callable[..., Any], *arguments: Any) -> Any:
        if self.refusal:
            raise ClusterError(self.refusal)
        thread = ClientThread(self._enter)
        try:
            return await thread.run(limit_s, function, *arguments)
        except trio.TooSlowError:
            text = f"{name_of(self.database)}: {function.__name__}: still running after {limit_s:g} s"
            ports = ", ".join(map(str, dict.fromkeys((self.database.port, *self.database.peer_ports))))
            hint = f"; in runs with partitions nodes reach each other only at port {ports}"
            raise TooSlow(text + hint * (function == self.database.form_cluster)) from None
        except Exception as error:
            raise self._failure(function, error) from error
        finally:
            thread.end()

    def _failure(self, function: Callable[..., Any], error: Exception) -> ClusterError:
        if isinstance(error, WrongSetting):
            return ClusterError(f"{name_of(self.database)}: {error}")
        kind = TooSlow if _is_silence(error) else ClusterError
        return kind(f"{name_of(self.database)}: {function.__name__}: {recorded(error)}")


def name_of(database: Database) -> str:
    return database.name or type(database).__name__.lower()


def releases_of(database: Database) -> tuple[str, ...]:
    """A description may be older than this attribute, and use its name for something else."""
    releases: object = database.releases
    return tuple(dict.fromkeys(map(str, releases))) if isinstance(releases, list | tuple) else ()


def command_as(user: str, command: str | Sequence[str], *options: str) -> tuple[str, ...]:
    """The words of a command that root runs as this user, with further options of setpriv(1)."""
    words = shlex.split(command) if isinstance(command, str) else command
    become = ("setpriv", "--reuid", user, "--regid", user, "--init-groups", *options)
    return (*(become if user != "root" else ()), *words)


def _is_refusal(error: BaseException | None) -> bool:
    """Whether nothing has listened at a port. Client libraries wrap that in exceptions of their own."""
    while error is not None and not isinstance(error, ConnectionRefusedError):
        error = error.__context__
    return error is not None


def _is_silence(error: BaseException) -> bool:
    """Whether a node did not answer. Client libraries have exceptions of their own for timeouts."""
    cause = getattr(error, "reason", error)  # urllib wraps it
    return isinstance(cause, ConnectionError) or any(
        "Timeout" in kind.__name__ for kind in type(cause).__mro__
    )


def _plain(value: Any) -> Any:
    if isinstance(value, (str, PathLike)):
        return str(value)
    return dict(value) if isinstance(value, Mapping) else list(value)


def _accepts(node: Node) -> bool:
    try:
        socket.create_connection((node.host, node.port), DIAL_S).close()
    except OSError:
        return False
    return True


def unable_to_rejoin(database: Database, names: Sequence[str]) -> dict[str, str]:
    """The answers of `why_no_rejoin` for nodes with these names, unless a subclass has changed what they rest
    on. Raises `ClusterError`."""
    heirs = takewhile(lambda kind: "why_no_rejoin" not in vars(kind), type(database).__mro__)
    if any(method in vars(kind) for kind in heirs for method in REJOINING):
        return {}
    nodes = _placeholders(database, names)
    describe = RunningDatabase(database, nodes).describe
    return {node.name: why for node in nodes if (why := describe(database.why_no_rejoin, node))}


def _placeholders(database: Database, names: Sequence[str]) -> list[Node]:
    return [Node(name, "127.0.0.1", database.port, f"/{name}", "127.0.0.1") for name in names]


def command_lines(database: Database, names: Sequence[str]) -> list[str | Sequence[str]]:
    """The commands of nodes with these names."""
    return [command for commands in early_commands(database, names) for command in commands.values()]


def program_names(system: object, names: Sequence[str]) -> list[str]:
    """The names of those commands."""
    early = early_commands(system, names) if isinstance(system, Database) else ()
    return list(dict.fromkeys(name for commands in early for name in commands))


def early_commands(database: Database, names: Sequence[str]) -> list[Mapping[str, str | Sequence[str]]]:
    """Asks before the nodes have their real addresses and directories. It is empty if the description needs
    those, or is wrong, which the run itself then reports."""
    nodes = _placeholders(database, names)
    describe = RunningDatabase(database, nodes).describe
    try:
        return [describe(database.commands, node) for node in nodes]
    except ClusterError:
        return []
