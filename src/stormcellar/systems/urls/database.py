"""A cluster that somebody else runs, as its application's URL and its hosts describe it.

The clients go through the URL, as the application does. Each host is also asked directly, with the same
login, whether it leads and whether it has the latest writes. A server's response says which server it is, so
we know who has acknowledged each write, even behind a proxy, and never write to a server on another host.
"""

from __future__ import annotations

import re
import socket
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from typing import ClassVar, Final

from stormcellar.checkers.op_errors import REFUSAL_PREFIX
from stormcellar.checkers.operations import joined
from stormcellar.harness.core.interfaces.calls import Undecided
from stormcellar.harness.core.interfaces.cluster import NotSent
from stormcellar.harness.core.interfaces.readers import own_node_first
from stormcellar.harness.core.plan.plan import KUBERNETES, Plan, PlanError
from stormcellar.harness.core.runner.client_exceptions import message, recorded
from stormcellar.harness.definitions.database.database import NotReady
from stormcellar.systems import Answer, Client, Database, Node, WrongSetting
from stormcellar.systems.urls.connection import CONNECT_S, Connection, Role, Status
from stormcellar.systems.urls.hazards.guard import Guard
from stormcellar.systems.urls.servers import RELAYED_SURVEY_S, Servers
from stormcellar.systems.urls.url import SECRET, Endpoint, Url, admitted

PREFIX: Final = "stormcellar_"
FIRST_WRITE: Final = ("first", 0)
REPLICATION_S: Final = 15.0
"""The time in which all hosts must have the first write."""
SET_UP_S: Final = 20.0
"""The timeout for creating and for removing the table."""
RECENT_WRITES: Final = 100
"""A follower that is further behind has not caught up. These are two seconds at a drill's usual rate."""
IN_USE_S: Final = 2.0
"""A peer that has not served the clients for this long is no longer the one that they use."""


class UrlClient(Client):
    """Connects again after any error, as a pool does that checks its connections."""

    database: UrlDatabase
    _connection: Connection | None = None

    def __init__(self, database: UrlDatabase, node: Node, nodes: Sequence[Node]) -> None:
        super().__init__(database, node, nodes)
        self._is_direct = own_node_first.get()
        self._hang_ups = database.hang_ups

    def open(self) -> None:
        database = self.database
        if self._is_direct:
            self._connection = database.connect_directly(self.node, database.timeout_s)
        else:
            self._connection = database.connect_to_cluster(self.nodes, database.timeout_s)

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            with suppress(Exception):  # it may be broken in any way
                connection.close()

    def add(self, key: str, element: int) -> Answer:
        self.database.keys.add(key)
        with self._connected() as connection:
            server = connection.add(key, element)
        self.database.recent_writes.append((key, element))
        return Answer(None, self.database.served_by(server, self.nodes))

    def read(self, key: str) -> Answer:
        with self._connected() as connection:
            server, elements = connection.read(key)
        return Answer(elements, self.database.served_by(server, self.nodes))

    @contextmanager
    def _connected(self) -> Iterator[Connection]:
        if self._hang_ups != self.database.hang_ups:
            self._hang_ups = self.database.hang_ups
            self.close()
        if self._connection is None:
            try:
                self.open()
            except Exception as error:  # each driver has its own
                raise NotSent(f"no connection: {message(error)}") from None
        assert self._connection is not None
        try:
            yield self._connection
        except Exception as error:
            self.close()
            if recorded(error).startswith(
                REFUSAL_PREFIX
            ):  # or a note would ask the user to change our client
                raise Undecided(message(error)) from None
            raise


class UrlDatabase(Database, ABC):
    """A subclass only has to connect. `table` is the name of the drill's table, or its keys' prefix."""

    client = UrlClient
    run = {"workload": "set", "concurrency": 6, "faults": "partition,kill"}
    writes_to: ClassVar[str] = "the new table"
    """The words before `full_name` in a sentence."""
    followers_forward: ClassVar[bool] = False
    """Whether a follower passes writes on to the leader."""
    guard: Guard

    def __init__(
        self, url: str = "", table: str = "", port: int = 0, coordinator_ports: str = "", outsiders: int = 0
    ) -> None:
        """`port` is the one at which the server itself listens on each host, unless it is the protocol's
        usual one. `coordinator_ports` are joined by `+`. `outsiders` is the number of members that are on
        none of the hosts, and can never lead. The drill chooses the `table`, so that its plan records it."""
        self.url = admitted(url)
        self.password = self.url.password
        self.secret = "" if self.password == self.url.user else self.password
        self.port = port or self.port
        ports = coordinator_ports.split("+") if coordinator_ports else []
        if not 0 < self.port < 2**16:
            raise PlanError(f"--set: port is {port}; allowed: 1 to 65535")
        if not all(each.isdecimal() for each in ports):
            raise PlanError(f"--set: coordinator_ports is {coordinator_ports!r}; allowed: as in 2379+2380")
        self.coordinator_ports = [*map(int, ports)]
        if not re.fullmatch(rf"{PREFIX}[0-9a-f]+", table):
            raise PlanError(f"--set: table is {table!r}; leave it out, because a drill chooses a new name")
        self.table = table
        self.outsiders = outsiders
        self.timeout_s = 5.0
        self.hang_ups = 0
        self.keys = {FIRST_WRITE[0]}
        self.recent_writes = deque[tuple[str, int]](maxlen=RECENT_WRITES)
        self._servers = Servers(lambda node: self.connect_directly(node, CONNECT_S))
        self._nodes: dict[str, Node] = {}
        self._has_written = False
        self._names_services = False
        self._is_relayed = False
        """Whether each host and port must be looked up together, with `socket.getaddrinfo`."""
        self._served_s: dict[str, float] = {}
        self._peer_in_use = ""
        self.check_url()

    @property
    def full_name(self) -> str:
        """The name by which an operator would remove what the drill has written."""
        return self.table

    @abstractmethod
    def check_url(self) -> None:
        """Raises `PlanError` for a part of the URL that cannot be used. It makes no connection."""

    @abstractmethod
    def connect(self, url: Url, timeout_s: float) -> Connection:
        """Connects as the application would. `timeout_s` is for each request."""

    @abstractmethod
    def connect_directly(self, node: Node, timeout_s: float) -> Connection:
        """Connects to the host's own server, whatever its role. With TLS, it checks who has signed the
        certificate, but not the name in it, because that is often the name of the proxy."""

    def adapt(self, plan: Plan) -> None:
        """Implements `Adapts`. The harness gives up on a request first, and the driver then frees its
        thread."""
        self.timeout_s = plan.op_timeout_s + 0.5
        self.guard = Guard(plan, self.connect_directly)
        self._names_services = bool(plan.compose)
        self._is_relayed = plan.cluster == KUBERNETES
        if self._is_relayed:
            self._servers.survey_s = RELAYED_SURVEY_S

    # Clients ---------------------------------------------------------------------------------------

    def connect_to_cluster(self, nodes: Sequence[Node], timeout_s: float) -> Connection:
        """Connects through the URL, and raises `ConnectionError` unless that leads to one of the hosts."""
        connection = self.connect(self._reachable_url(nodes), timeout_s)
        try:
            if self._servers.name_of(connection.status().server, nodes) is None:
                raise ConnectionError("the URL leads to a server that no host has confirmed as its own")
        except BaseException:
            connection.close()
            raise
        return connection

    def hang_up(self) -> None:
        """Implements `HangsUp`. Each client connects again before its next request."""
        self.hang_ups += 1
        self._servers.close()

    def _reachable_url(self, nodes: Sequence[Node]) -> Url:
        """An application in a Compose project names services, which only resolve inside the project."""
        by_name = {node.name: node for node in nodes if self._names_services}

        def reachable(endpoint: Endpoint) -> Endpoint:
            if (node := by_name.get(endpoint.host)) is None:
                return endpoint
            port = endpoint.port or self.usual_port()
            return Endpoint(node.host, node.port_for(port))

        return replace(self.url, endpoints=tuple(map(reachable, self.url.endpoints)))

    def usual_port(self) -> int:
        """The port of a host for which the URL names none."""
        return type(self).port

    def proxies(self) -> set[tuple[str, int]]:
        """The addresses and ports in the URL at which something else than a server takes the requests."""
        found = set()
        for endpoint in self.url.endpoints:
            if (port := endpoint.port or self.usual_port()) != self.port:
                with suppress(OSError):  # such a host takes no requests
                    found |= {(str(info[4][0]), port) for info in socket.getaddrinfo(endpoint.host, port)}
        return found

    def has_proxy(self, servers: Collection[str]) -> bool:
        """Whether the URL leads to anything but the servers at these addresses."""
        for endpoint in self.url.endpoints:
            if (endpoint.port or self.usual_port()) != self.port:
                return True
            with suppress(OSError):  # such a host takes no requests
                if not any(info[4][0] in servers for info in socket.getaddrinfo(endpoint.host, self.port)):
                    return True
        return False

    def served_by(self, server: str, nodes: Sequence[Node]) -> str | None:
        """Notes that this server has just responded to a client, and returns the name of its host."""
        name = self._servers.name_of(server, nodes)
        if name is not None:
            self._served_s[name] = time.monotonic()
        return name

    # The hosts -------------------------------------------------------------------------------------

    def healthy(self, node: Node) -> bool:
        """A follower must also have a recent write, because one that has diverged may still claim to
        follow. A leader must be the only one, because a deposed one may take long to step down."""
        role = self._servers.status(node).role
        if role is Role.ADRIFT:
            raise NotReady(role.value)
        if role is not Role.LEADER and self._has_recent_write(node):
            return True
        leaders = self._other_leaders(node)
        if role is Role.LEADER and leaders:
            raise NotReady(f"accepts writes, and so does {leaders[0].name}")
        # Nobody can catch up with writes that the leader has lost.
        if role is Role.LEADER or (leaders and not any(map(self._has_recent_write, leaders))):
            return True
        raise NotReady("lacks the latest writes")

    def _other_leaders(self, node: Node) -> list[Node]:
        others = {name: other for name, other in self._nodes.copy().items() if name != node.name}
        statuses = self._servers.survey(list(others.values()))
        return [others[name] for name, status in statuses if status.role.takes_writes]

    def _has_recent_write(self, node: Node) -> bool:
        writes = self.recent_writes.copy()
        return not writes or self._has(node, writes[0]) or self._has(node, writes[-1])

    def _has(self, node: Node, write: tuple[str, int]) -> bool:
        return self._servers.ask(node, lambda connection: connection.has(*write))

    def primaries(self, nodes: Sequence[Node]) -> list[str]:
        """Where all servers accept writes by design, as in Galera, the one that the clients use leads."""
        self._nodes |= {node.name: node for node in nodes}  # a container's address may change
        roles = {name: status.role for name, status in self._servers.survey(nodes)}
        if peers := [name for name, role in roles.items() if role is Role.PEER]:
            return self._in_use(peers)
        return [name for name, role in roles.items() if role is Role.LEADER]

    def _in_use(self, peers: Sequence[str]) -> list[str]:
        served_s = self._served_s.copy()
        latest = max(served_s, key=served_s.__getitem__, default="")
        is_idle = served_s.get(self._peer_in_use, 0) < served_s.get(latest, 0) - IN_USE_S
        if is_idle or self._peer_in_use not in peers:
            self._peer_in_use = latest
        return [self._peer_in_use] if self._peer_in_use in peers else []

    def version(self, node: Node) -> str:
        return self._servers.status(node).version

    # The beginning and the end ---------------------------------------------------------------------

    def examine(self, nodes: Sequence[Node]) -> str:
        """Checks without any write that the hosts are one whole cluster, and that the URL leads to it.
        Returns a sentence on who leads. Raises `WrongSetting`."""
        try:
            statuses = {node.name: self._first_status(node) for node in nodes}
            _check_distinct(statuses)
            self._check_members(nodes)
            leaders = _leaders_of(statuses)
            reached = self._reached(nodes, statuses)
        finally:
            self._servers.close()
        if reached not in leaders and not self.followers_forward:
            raise WrongSetting(
                f"the URL leads to {reached}, but {joined(leaders)} leads; pass the URL with which your "
                "application writes, such as that of a proxy, or one with all hosts"
            )
        verb = "leads" if len(leaders) == 1 else "all accept writes"
        return f"{joined(leaders)} {verb}, and the URL leads to {reached}"

    def _first_status(self, node: Node) -> Status:
        try:
            return self._servers.status(node)
        except WrongSetting:
            raise
        except Exception as error:  # each driver has its own
            raise WrongSetting(
                f"{node.name} cannot be asked directly at {node.address} ({message(error)}). Check the "
                "URL's scheme, user, password and database. Each server must admit that login from this "
                f"machine, and if it has another port, pass --set port=NUMBER{self._advice_on_password()}"
            ) from None

    def _check_members(self, nodes: Sequence[Node]) -> None:
        """A leader that keeps an unlisted member is never isolated, and we could not see that member lead."""
        count = max(
            [self._servers.ask(node, lambda connection: connection.count_members()) for node in nodes]
        )
        if count > len(nodes) + self.outsiders:
            raise WrongSetting(
                f"the cluster has {count} members, but the drill would only use "
                f"{joined([node.name for node in nodes])}; name all of its hosts. If the others can never "
                f"lead, as a server for backups cannot, pass --set outsiders={count - len(nodes)}"
            )

    def _advice_on_password(self) -> str:
        return "" if self.password else f". If it needs a password, set {SECRET}"

    def _reached(self, nodes: Sequence[Node], statuses: dict[str, Status]) -> str:
        """The host to which the URL leads."""
        try:
            with closing(self.connect(self._reachable_url(nodes), self.timeout_s)) as connection:
                server = connection.status().server
                why_unfit = connection.why_unfit()
        except WrongSetting:
            raise
        except Exception as error:  # each driver has its own
            place = "this machine"
            if self._is_relayed:
                place = "the relay pod, which closes the connection if the host or the port is wrong"
            raise WrongSetting(
                f"{self.url} does not work from {place}: {message(error)}{self._advice_on_password()}"
            ) from None
        reached = next((name for name, status in statuses.items() if status.server == server), None)
        if reached is None:
            raise WrongSetting(
                f"{self.url} leads to a server on none of the hosts {joined(list(statuses))}; pass the URL "
                "of this cluster, or name all of its hosts"
            )
        if why_unfit:
            raise WrongSetting(why_unfit)
        return reached

    def protect_data(self, nodes: Sequence[Node]) -> None:
        """Implements `GuardsData`."""
        self.guard.protect(nodes)

    def once(self, nodes: Sequence[Node]) -> None:
        """Only a write can show that the servers really replicate."""
        self.examine(nodes)
        self._nodes = {node.name: node for node in nodes}
        with closing(self.connect_to_cluster(nodes, SET_UP_S)) as connection:
            self._has_written = True
            try:
                connection.create()
                self.served_by(connection.add(*FIRST_WRITE), nodes)
            except Exception as error:  # each driver has its own
                raise WrongSetting(
                    f"the URL's login cannot write to {self.full_name}: {message(error)}; grant it the "
                    f"right to use names that begin with {PREFIX}"
                ) from None
        deadline_s = time.monotonic() + REPLICATION_S
        while lacking := [node.name for node in nodes if not self._has(node, FIRST_WRITE)]:
            if time.monotonic() > deadline_s:
                raise WrongSetting(
                    f"the cluster is not whole, because a write has not reached {joined(lacking)} within "
                    f"{REPLICATION_S:g} s; repair the replication first"
                )
            time.sleep(0.1)

    def clean_up(self, nodes: Sequence[Node], prefix: str) -> None:
        """Implements `CleansUp`. If the cluster has split, each leader has its own copy of the table."""
        try:
            if self._has_written:
                self._drop(nodes)
        except Exception as error:  # each driver has its own
            raise WrongSetting(f"{self.full_name} is left, so remove it yourself: {message(error)}") from None
        finally:
            self._servers.close()

    def _drop(self, nodes: Sequence[Node]) -> None:
        writers = [name for name, status in self._servers.survey(nodes) if status.role.takes_writes]
        if self.followers_forward:
            writers = writers or [node.name for node in nodes[:1]]
        if not writers:
            raise ConnectionError("none of the hosts accepts writes")
        for node in nodes:
            if node.name in writers:
                with closing(self.connect_directly(node, SET_UP_S)) as connection:
                    connection.drop(self.keys.copy())


def _check_distinct(statuses: dict[str, Status]) -> None:
    servers = [status.server for status in statuses.values()]
    if alike := [name for name, status in statuses.items() if servers.count(status.server) > 1]:
        raise WrongSetting(
            f"the same server responds at {joined(alike)}, so a proxy has that port; pass the servers' own "
            "port as --set port=NUMBER"
        )


def _leaders_of(statuses: dict[str, Status]) -> list[str]:
    """Raises `WrongSetting` unless these are the servers of one whole cluster."""
    roles = [status.role for status in statuses.values()]
    has_one_leader = roles.count(Role.LEADER) == 1 and roles.count(Role.FOLLOWER) == len(roles) - 1
    if not (has_one_leader or set(roles) == {Role.PEER}):
        states = ", ".join([f"{name} {status.role.value}" for name, status in statuses.items()])
        if set(roles) == {Role.FOLLOWER}:
            raise WrongSetting(f"none of these servers leads ({states}); name all of the cluster's hosts")
        raise WrongSetting(
            f"the cluster is not whole ({states}); one server must lead, and all others must follow it"
        )
    return [name for name, status in statuses.items() if status.role.takes_writes]
