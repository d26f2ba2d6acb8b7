"""`Service`: the nodes of a test, each given as a command line or as a class."""

from __future__ import annotations

import base64
import http.client
import inspect
import os
import re
import shlex
import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from secrets import token_hex
from tempfile import gettempdir
from typing import Any, Final

from stormcellar.duration import positive_seconds
from stormcellar.harness.core.plan.plan import NODES_MAX, SIMULATED, Plan, PlanError, node_names
from stormcellar.harness.definitions.database import copies
from stormcellar.harness.definitions.database.database import NotReady, parameter_name
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.fakes.description import Fake, RunningFake
from stormcellar.harness.definitions.service import arguments
from stormcellar.harness.definitions.service.command_line import CommandLine, filled, words_of
from stormcellar.harness.definitions.service.frames import OBJECT_FILE, SECRET_FILE
from stormcellar.harness.definitions.service.servers import Server
from stormcellar.harness.definitions.service.sqlite import SQLite, hook_variables
from stormcellar.harness.statements.datastores.base import State
from stormcellar.harness.statements.datastores.elsewhere import SERVER_PROGRAMS, SqliteFiles

Words = Sequence[str | os.PathLike[str]]
Commands = Words | Sequence[Words]
Program = Words | type | Server
"""What runs on a node: a command line, an instance of a class, or a database."""

READY_S: Final = 20.0
HEALTH_S: Final = 2.5
"""The timeout of one request for the path `ready`."""
OBJECT_NODE: Final = (sys.executable, "-P", "-m", "stormcellar.harness.definitions.service.object_node")
SUPERVISOR: Final = (sys.executable, "-P", str(Path(__file__).with_name("supervisor.py")))
OWN_PORT: Final = ("port", "address")
ABSOLUTE_PATH: Final = re.compile(r"(?<![\w}])(?:/[^/?:;\s]+)+")
SEARCH_PATHS: Final = ("PATH", "PYTHONPATH", "LD_LIBRARY_PATH")
USES_HTTP: Final = re.compile(r"\bnode\.url\b|https?://\{node\.")


class Service(CommandLine):
    """The nodes of your service.

    `programs` is what each node runs: either one program for all `nodes` (a number or names; by default
    three, or one for a class), or a program for each node by name, as in `{"app": [...], "db": [...]}`. A
    program is a command line, a database such as `Postgres()`, or a class whose instance lives inside
    the node and whose methods are the operations.

    Command lines, `env` and `prepare` may contain the placeholders `{name}`, `{host}`, `{port}`, `{address}`,
    `{data}` and `{peers}`, and `{db}` for the address of the node `db`. A database also has `{db_url}`. The
    constructor of a class asks for the same values by the names of its parameters.

    `clients` are the nodes that clients use. Any other node is a worker without a port, unless its command
    line has a port or another node has its address. `prepare` is a command, or a list of commands, that runs
    once before a node's first start, such as a migration: one for all nodes but the databases, or one for
    each node by name. Programs run in `cwd`. The nodes in `supervised` are restarted whenever their program
    exits, unless it does so at every start; for any other node, an exit fails the run. In the simulator, only
    Python programs can be `supervised`.

    A node is ready once its program accepts connections, for which it has `ready_s` seconds. With a path such
    as `ready="/health"`, the nodes that clients use must also answer a GET of it with a status below 400.
    After the faults, each of them must serve again. With `every_node_serves=False` one is enough, so
    followers may refuse.

    `shared` lists the files and directories of yours that simulated programs may really use, relative to
    `cwd`. `outside` lists the databases that your programs may use although the harness neither compares nor
    restores them: a server by its port or its socket file, a file of SQLite by its name, or a node.

    `fakes` has a `Fake` or a `FakeSmtp` for each outside service by name, with the placeholders `{NAME}`,
    `{NAME_url}`, `{NAME_host}` and `{NAME_port}`. `files` has configuration files by their path below
    `{data}`, each as its text or as the `Path` of a template. Each of your nodes gets them with its
    placeholders filled in."""

    def __init__(
        self,
        programs: Program | Mapping[str, Program],
        *,
        nodes: int | Sequence[str] | None = None,
        clients: Sequence[str] = (),
        env: Mapping[str, Any] = {},
        prepare: Commands | Mapping[str, Commands] = (),
        cwd: str | os.PathLike[str] | None = None,
        ready: str | None = None,
        ready_s: float | str = READY_S,
        supervised: Sequence[str] = (),
        shared: Sequence[str | os.PathLike[str]] = (),
        outside: Sequence[str | int] = (),
        fakes: Mapping[str, Fake] = {},
        files: Mapping[str, str | os.PathLike[str]] = {},
        every_node_serves: bool = True,
    ) -> None:
        """Raises ValueError."""
        if not isinstance(every_node_serves, bool):
            raise ValueError(f"every_node_serves is {every_node_serves!r}; allowed: True or False")
        self.every_node_serves = every_node_serves
        clients = arguments.list_of_names("clients", clients)
        supervised = arguments.list_of_names("supervised", supervised)
        self.cwd = arguments.directory("cwd", cwd)
        self.ready_s = positive_seconds("ready_s", ready_s)
        self.ready = arguments.health_path(ready)
        self.health_needs_all = True
        self.shared = arguments.shared_paths(shared, self.cwd)
        self.outside = arguments.outside(outside)
        nodes = 1 if nodes is None and isinstance(programs, type | Server) else nodes
        names = names_of_nodes(nodes, tuple(programs) if isinstance(programs, Mapping) else None)
        by_node = programs if isinstance(programs, Mapping) else dict.fromkeys(names, programs)
        if forgotten := [
            each for each in by_node.values() if isinstance(each, type) and issubclass(each, Server)
        ]:
            raise ValueError(f"{forgotten[0].__name__} needs its parentheses: {forgotten[0].__name__}()")
        if misplaced := [name for name, each in by_node.items() if isinstance(each, Fake)]:
            raise ValueError(f"a fake is not a node, so move it to fakes={{{misplaced[0]!r}: ...}}")
        self.fakes = arguments.fakes(fakes, names)
        self.running_fakes = {
            name: RunningFake(name, each.scheme, "", 0) for name, each in self.fakes.items()
        }
        self._templates = arguments.templates(files, self.cwd)
        self.classes = {name: program for name, program in by_node.items() if isinstance(program, type)}
        self.servers = {name: program for name, program in by_node.items() if isinstance(program, Server)}
        lines = {name: _words(program) for name, program in by_node.items()}
        super().__init__(lines, arguments.variables(env))
        own = tuple(name for name in names if name not in self.servers)
        self.embedded = tuple(name for name, server in self.servers.items() if isinstance(server, SQLite))
        if self.embedded and not own:
            raise ValueError("SQLite() runs inside your programs, so add the node that uses it")
        has_tables = any(server.store and server.store.has_tables for server in self.servers.values())
        self.guards_orms = has_tables or _mentions(self._env.values(), "data")
        if self.servers:
            self.preparation = token_hex(8)
            self.name = shlex.join(self._by_node[(own or names)[0]])  # type: ignore[misc]
        if self.classes:
            self.name = ", ".join(dict.fromkeys(kind.__name__ for kind in self.classes.values()))  # type: ignore[misc]
        if databases := [name for name in supervised if name in self.servers]:
            raise ValueError(f"supervised: {databases[0]} is a database, which must not exit by itself")
        self.supervised = supervised
        steps = prepare if isinstance(prepare, Mapping) else dict.fromkeys(own if prepare else (), prepare)
        for option, given in (("clients", clients), ("prepare", steps), ("supervised", supervised)):
            if unknown := [name for name in given if name not in names]:
                raise ValueError(
                    f"{option}: there is no node {unknown[0]!r}; the nodes are {', '.join(names)}"
                )
        self._steps = {name: _commands(given) for name, given in steps.items()}
        self.nodes = names
        chosen = clients or self.classes or (self._with_port(own) if self.servers else names)
        self.clients = tuple(chosen or self.servers)
        self._lacking_port = () if chosen else own
        """The nodes that may have been meant for the clients, if they use the databases for lack of
        others."""
        self.queried = tuple(name for name in self.servers if name not in self.clients)
        if ready and (others := [name for name in self.clients if name in self.classes | self.servers]):
            raise ValueError(f"ready is for nodes that speak HTTP, and {others[0]} is a class or a database")
        self.run = {"nodes": ",".join(names)} | (
            {} if self.clients == names else {"clients": ",".join(self.clients)}
        )
        self.check(names)

    def _with_port(self, own: Sequence[str]) -> Sequence[str]:
        """The nodes that are told their port. `env` and `files` only show that if there is a single node,
        because a worker gets them, too."""
        if told := [name for name in own if _mentions(self._by_node[name], *OWN_PORT)]:
            return told
        if len(own) == 1 and _mentions([*self._env.values(), *self._templates.values()], *OWN_PORT):
            return own
        return [name for name in own if any(_mentions(it, *OWN_PORT) for it in self._steps.get(name, ()))]

    def check_clients(self, operations: Iterable[Any]) -> None:
        """Raises ValueError if these classes or functions would send HTTP to a database. Clients may well use
        a database directly, for example to give jobs to a worker, so only their source can show the
        mistake."""
        for each in operations if self._lacking_port else ():
            with suppress(OSError, TypeError):  # it has no source
                if USES_HTTP.search(inspect.getsource(each)):
                    raise ValueError(
                        f"the clients would send HTTP to the database {self.clients[0]}, because no command "
                        f"line has {{port}} or {{address}}; give {self._lacking_port[0]} its port there, or "
                        f"give it in env or files and add clients={[self._lacking_port[0]]}"
                    )

    def adapt(self, plan: Plan) -> None:
        """Implements `Adapts`. Raises `PlanError` if real processes would reach a real outside service."""
        for name, fake in self.fakes.items() if plan.cluster not in SIMULATED else ():
            if fake.hosts and not self._is_used(*self.running_fakes[name].placeholders()):
                raise PlanError(
                    f"only the simulator can lead {fake.hosts[0]} to the fake {name}, so real processes "
                    f"would reach the real service; use --chaos-sim, or give your programs {{{name}_url}}"
                )

    def _is_used(self, *placeholders: str, besides: str = "") -> bool:
        """Whether a program gets one of these placeholders. `besides` is a node whose command line does not
        count."""
        texts = [word for name, words in self._by_node.items() if name != besides for word in words]
        texts += [word for commands in self._steps.values() for words in commands for word in words]
        texts += [
            f"{{{name}}}" for kind in self.classes.values() for name in inspect.signature(kind).parameters
        ]
        return _mentions([*texts, *self._env.values(), *self._templates.values()], *placeholders)

    def __repr__(self) -> str:
        return f"<Service of {', '.join(self.nodes)}>"

    @property
    def client_class(self) -> type | None:
        """The class of the objects that clients call, if they call objects."""
        return self.classes.get(self.clients[0])

    def check(self, names: Sequence[str]) -> None:
        """Raises ValueError if a node would lack a value, or clients would meet different kinds of node."""
        super().check(names)
        nodes = [Node(name, "", 0) for name in names]
        for node in nodes:
            self.prepare(node, nodes)
            self._arguments(node, nodes)
            self._filled_templates(node, nodes)
        if len({self.classes.get(name) for name in self.clients}) > 1:
            raise ValueError("the nodes that clients use must all hold the same class: name them in clients")

    def placeholders(self, node: Node, nodes: Sequence[Node]) -> dict[str, str]:
        of_servers = {
            f"{other.name}_{key}": value
            for other in nodes
            if other.name in self.servers
            for key, value in self.servers[other.name].values(other).items()
        }
        of_fakes = {
            key: text for fake in self.running_fakes.values() for key, text in fake.placeholders().items()
        }
        return super().placeholders(node, nodes) | of_servers | of_fakes

    def scenario_values(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Any]:
        logins = {parameter_name(name): value for name, value in self._test_values(nodes).items()}
        return {**super().scenario_values(node, nodes), **logins, **self.running_fakes}

    def _test_values(self, nodes: Sequence[Node]) -> dict[str, str]:
        return {
            f"{node.name}_{key}": value
            for node in nodes
            if node.name in self.queried
            for key, value in self.servers[node.name].test_values(node).items()
        }

    def once(self, nodes: Sequence[Node]) -> None:
        for node in nodes:
            if node.name in self.queried:
                self.servers[node.name].restrict(node)

    def watch_other_data(self, nodes: Sequence[Node]) -> Callable[[], list[str]]:
        """A simulated node keeps its copies of the project's files in its own directory, but it may
        change the real files in the temporary directory."""
        own = [node for node in nodes if node.name not in self.servers]
        servers = [node.name for node in own if self.runs_own_server(node.name)]
        named = [path for path in self.named_paths() if not os.path.isdir(path)]
        has_copies = nodes[0].is_simulated and not self.cwd.is_relative_to(gettempdir())
        homes = [Path(node.home) for node in own]
        files = SqliteFiles([*homes, *self.shared, *named], [] if has_copies else [self.cwd])

        def found() -> list[str]:
            return sorted({*servers, *(file.name for file in files.changed())}.difference(self.outside))

        return found

    def uses_data_folder(self) -> bool:
        return self._is_used("data")

    def runs_own_server(self, name: str) -> bool:
        """Whether the user's command line starts a database on this node."""
        return not SERVER_PROGRAMS.isdisjoint(_programs(self._by_node[name]))

    def named_paths(self) -> list[Path]:
        """The absolute paths that the programs are given, apart from those in which they look for code."""
        texts = [text for name, text in self._env.items() if name not in SEARCH_PATHS]
        texts += [word for name, words in self._by_node.items() if name not in self.servers for word in words]
        return [Path(path) for text in texts for path in ABSOLUTE_PATH.findall(text)]

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        if node.name in self.servers:
            return {"service": self.servers[node.name].command(node)}
        before = SUPERVISOR if node.name in self.supervised else ()
        return {name: [*before, *words] for name, words in super().commands(node, nodes).items()}

    def has_started(self, node: Node) -> bool:
        return node.name not in self.servers or self.servers[node.name].has_started(node)

    def healthy(self, node: Node) -> bool:
        """Raises `NotReady`."""
        if self.ready is None:
            return True
        connection = http.client.HTTPConnection(node.host, node.port, timeout=HEALTH_S)
        try:
            connection.request("GET", self.ready)
            response = connection.getresponse()
            response.read()
        except (OSError, http.client.HTTPException) as error:
            raise NotReady(f"GET {self.ready} failed with {error!r}") from None
        finally:
            connection.close()
        if response.status >= 400:
            raise NotReady(f"GET {self.ready} returned {response.status} {response.reason}")
        return True

    def queries(self, node: Node, log: Path) -> int | None:
        return self.servers[node.name].queries(node, log)

    def states(self, nodes: Sequence[Node]) -> Mapping[str, State[Any]]:
        found = {
            node.name: self.servers[node.name].state(node) for node in nodes if node.name in self.servers
        }
        return {**{name: state for name, state in found.items() if state is not None}, **self.running_fakes}

    def disposable(self, node: Node) -> Sequence[str]:
        return [node.data] if node.name in self.servers else []

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        if node.name in self.servers:
            return self.servers[node.name].files(node)
        own = self._filled_templates(node, nodes)
        if node.name not in self.classes:
            return own
        order = copies.dumps((self.classes[node.name], self._arguments(node, nodes)))
        return {OBJECT_FILE: base64.b64encode(order).decode(), SECRET_FILE: self.secret, **own}

    def _filled_templates(self, node: Node, nodes: Sequence[Node]) -> dict[str, str]:
        """By their paths below the node's directory. Raises ValueError."""
        values = self.placeholders(node, nodes)
        try:
            return {
                f"data/{name}": "".join(filled(line, values) for line in text.splitlines(keepends=True))
                for name, text in self._templates.items()
            }
        except ValueError as error:
            raise ValueError(
                f"files: the line {error}; double the braces around a word to keep them"
            ) from None

    def _arguments(self, node: Node, nodes: Sequence[Node]) -> dict[str, str]:
        """The arguments for the constructor of the node's class. Raises ValueError."""
        if node.name not in self.classes:
            return {}
        kind, values = self.classes[node.name], self.placeholders(node, nodes)
        parameters = inspect.signature(kind).parameters.values()
        for each in parameters:
            is_needed = each.default is each.empty and each.kind not in (
                each.VAR_POSITIONAL,
                each.VAR_KEYWORD,
            )
            if is_needed and each.name not in values:
                raise ValueError(
                    f"{kind.__name__} asks for {each.name!r}; it can ask for {', '.join(values)}"
                )
        return {each.name: values[each.name] for each in parameters if each.name in values}

    def environment(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """A node with a class must be able to import it, as the test does."""
        if node.name in self.servers:
            return {}
        env = dict(super().environment(node, nodes))
        if files := [other for other in nodes if other.name in self.embedded]:
            env |= hook_variables(files, () if node.is_simulated else self._own_sqlite_files, env)
        if node.name in self.classes:
            env["PYTHONPATH"] = os.pathsep.join(
                filter(None, [env.get("PYTHONPATH"), *map(os.path.abspath, sys.path)])
            )
        return env

    @cached_property
    def _own_sqlite_files(self) -> list[Path]:
        """Those of the developer, to which the project's settings lead unless they use `env`."""
        return [file for file in SqliteFiles((), [self.cwd]).present() if file.name not in self.outside]

    def client_environment(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """Beside a database, the clients get the application's variables, so that a scenario's ORM has the
        same settings. They get none with `{data}`, because a power failure would undo what they write there,
        and no proxy, because their requests would take it."""
        if not self.servers:
            return {}
        served = next((each for each in nodes if each.name in self.clients), node)
        values = self.placeholders(served, nodes) | self._test_values(nodes)
        return {
            name: filled(text, values)
            for name, text in self._env.items()
            if not (_mentions([text], "data") or name.lower().endswith("_proxy"))
        }

    def prepare(self, node: Node, nodes: Sequence[Node]) -> Sequence[Sequence[str]]:
        values = self.placeholders(node, nodes)
        own = [[filled(word, values) for word in words] for words in self._steps.get(node.name, ())]
        return [*self.servers[node.name].prepare(node), *own] if node.name in self.servers else own

    def prepared_after(self, node: Node, nodes: Sequence[Node]) -> Collection[str]:
        """A migration needs its database. So the nodes that only serve other nodes start first."""
        if self.servers:
            return () if node.name in self.servers else tuple(self.servers)
        backends = [each.name for each in nodes if each.name not in self.clients and self.listens(each)]
        return backends if node.name in self._steps and node.name not in backends else ()

    def listens(self, node: Node) -> bool:
        return (
            node.name in (*self.clients, *self.servers)
            or _mentions(self._by_node[node.name], *OWN_PORT)
            or self._is_used(node.name, besides=node.name)
        )


def _words(program: Program) -> Any:
    """The command line of a program. A database makes its own, so it only has a name here."""
    if isinstance(program, type):
        return (*OBJECT_NODE, "{host}", "{port}", "{data}")
    return (type(program).__name__,) if isinstance(program, Server) else program


def _programs(words: Sequence[str]) -> list[str]:
    """The programs that a command line may run. A plain later word, such as `postgres`, is rather a value."""
    return [os.path.basename(word) for word in (words[0], *(word for word in words if "bin/" in word))]


def _commands(given: Any) -> list[tuple[str, ...]]:
    """Takes one command line, or a list of them. Raises ValueError."""
    is_list = bool(given) and isinstance(given, list | tuple) and isinstance(given[0], list | tuple)
    return [words_of(words, "prepare") for words in (given if is_list else [given])]


def _mentions(texts: Collection[str], *names: str) -> bool:
    return any(f"{{{name}}}" in text for text in texts for name in names)


def names_of_nodes(
    nodes: int | Sequence[str] | None, names: tuple[str, ...] | None = None
) -> tuple[str, ...]:
    """Returns the names for the argument `nodes`. If each node has its own program, they are the given
    `names`. Raises ValueError."""
    if names is not None:
        if not names:
            raise ValueError("argv is empty; it has a command line for each node")
        if nodes not in (None, 1, len(names), names, list(names)):
            raise ValueError(
                f"nodes is {nodes!r}, but there is one node for each program: {', '.join(names)}"
            )
        return names
    if isinstance(nodes, str | float | bool):
        raise ValueError(f"nodes is {nodes!r}; it is a number, or a list of names")
    if not isinstance(nodes, int | None):
        return arguments.list_of_names("nodes", nodes)
    if not 1 <= (count := 3 if nodes is None else nodes) <= NODES_MAX:
        raise ValueError(f"nodes is {nodes}; allowed: 1 to {NODES_MAX}")
    return node_names(count)
