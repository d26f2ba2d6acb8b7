"""etcd, through its JSON interface. The options are named as for `etcdctl`, and a path is a prefix of keys.

etcd://db1,db2,db3
etcds://USER:PASSWORD@db1,db2,db3/PREFIX?cacert=FILE&cert=FILE&key=FILE
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Collection
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from itertools import count
from ssl import SSLContext
from typing import Any, Final
from urllib.error import HTTPError

from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.systems import Node, WrongSetting
from stormcellar.systems.clients.etcd import post
from stormcellar.systems.urls.connection import CONNECT_S, Connection, Role, Status, first_serving
from stormcellar.systems.urls.database import UrlDatabase
from stormcellar.systems.urls.hazards import etcd as hazards
from stormcellar.systems.urls.hazards.hazard import Hazard
from stormcellar.systems.urls.tls import tls_context
from stormcellar.systems.urls.url import SECRET, Endpoint, Url

OPTIONS: Final = ("cacert", "cert", "key")
UNAUTHORIZED: Final = 401
NOT_FOUND: Final = 404
STATUS: Final = "maintenance/status"


class EtcdConnection(Connection):
    def __init__(self, connection: HTTPConnection, url: Url, prefix: str, timeout_s: float) -> None:
        self._connection = connection
        self._url = url
        self._prefix = prefix
        self._timeout_s = timeout_s
        self._headers: dict[str, str] = {}

    def status(self) -> Status:
        status = self._ask(STATUS, CONNECT_S)
        leader, header = status.get("leader"), status["header"]
        role = Role.LEADER if leader == header["member_id"] else Role.FOLLOWER if leader else Role.ADRIFT
        return Status(_server(header), role, f"etcd {status['version']}")

    def count_members(self) -> int:
        members = self._ask("cluster/member/list", CONNECT_S)["members"]
        return sum(not member.get("isLearner") for member in members)

    def hazards(self, writes: int) -> list[Hazard]:
        return list(hazards.find(self._ask(STATUS, self._timeout_s), self._metrics, writes))

    def _metrics(self) -> str:
        self._connection.request("GET", "/metrics")
        return self._connection.getresponse().read().decode(errors="replace")

    def add(self, key: str, element: int) -> str:
        return _server(self._ask("kv/put", self._timeout_s, key=self._encoded(f"{key}/{element}"))["header"])

    def read(self, key: str) -> tuple[str, list[int]]:
        """It names the leader as its server, because the leader confirms the read of any member."""
        found = self._ask("kv/range", self._timeout_s, **self._below(f"/{key}"))
        elements = [int(b64decode(entry["key"]).rpartition(b"/")[2]) for entry in found.get("kvs", ())]
        leader = self._ask(STATUS, CONNECT_S).get("leader")
        return _server({**found["header"], "member_id": leader}) if leader else "", elements

    def has(self, key: str, element: int) -> bool:
        return "kvs" in self._ask(
            "kv/range", CONNECT_S, key=self._encoded(f"{key}/{element}"), serializable=True
        )

    def create(self) -> None:
        """Keys need no table."""

    def drop(self, keys: Collection[str]) -> None:
        self._ask("kv/deleterange", self._timeout_s, **self._below(""))

    def close(self) -> None:
        self._connection.close()

    def _encoded(self, name: str) -> str:
        return _base64(f"{self._prefix}/{name}")

    def _below(self, path: str) -> dict[str, str]:
        """The range of all keys below this path. In ASCII, the digit 0 follows the slash."""
        return {"key": _base64(f"{self._prefix}{path}/"), "range_end": _base64(f"{self._prefix}{path}0")}

    def _ask(self, path: str, timeout_s: float, **request: Any) -> Any:
        """A token expires, and a member that restarts forgets it."""
        try:
            if self._url.user and not self._headers:
                self._log_in()
            try:
                return self._post(path, timeout_s, request)
            except HTTPError as error:
                if error.code != UNAUTHORIZED or not self._headers:
                    raise
            self._log_in()
            return self._post(path, timeout_s, request)
        except HTTPError as error:
            if error.code == NOT_FOUND and path == STATUS:
                raise WrongSetting(
                    f"the server at {self._connection.host}:{self._connection.port} has no JSON gateway at "
                    "/v3/; check that this is its port for clients, usually 2379, and that it is etcd 3.4 or "
                    "later, without --enable-grpc-gateway=false"
                ) from None
            text = error.read().decode(errors="replace")
            raise ConnectionError(f"etcd has responded with {error.code}: {text}") from None
        except HTTPException as error:
            raise ConnectionError(f"the response is not etcd's: {error!r}") from None

    def _log_in(self) -> None:
        self._headers = {}
        login = {"name": self._url.user, "password": self._url.password}
        self._headers = {"Authorization": self._post("auth/authenticate", CONNECT_S, login)["token"]}

    def _post(self, path: str, timeout_s: float, request: dict[str, Any]) -> Any:
        if self._connection.sock is not None:
            self._connection.sock.settimeout(timeout_s)
        return post(self._connection, path, request, self._headers)


def _server(header: dict[str, str]) -> str:
    return f"{header['cluster_id']}/{header['member_id']}"


def _base64(text: str) -> str:
    return b64encode(text.encode()).decode()


class Etcd(UrlDatabase):
    port = 2379
    writes_to = "new keys with the prefix"
    followers_forward = True

    @property
    def full_name(self) -> str:
        return f"/{self.url.path.rstrip('/')}/{self.table}" if self.url.path else self.table

    def check_url(self) -> None:
        options = self.url.known_options(OPTIONS)
        if self.url.password and not self.url.user:
            raise PlanError(
                f"--url or {SECRET} has a password, but there is no user; write etcd://USER@HOST, or leave "
                "out the password"
            )
        self._turns = count()
        self._tls: SSLContext | None = None
        self._direct_tls: SSLContext | None = None
        if self.url.scheme == "etcds":
            authority, certificate, key = (options.get(name, "") for name in OPTIONS)
            self._tls = tls_context(authority, certificate, key, checks_name=True)
            self._direct_tls = tls_context(authority, certificate, key, checks_name=False)
        elif options:
            raise PlanError(f"--url has the option {next(iter(options))}, which is for TLS; write etcds://")

    def connect(self, url: Url, timeout_s: float) -> Connection:
        """Each connection begins at the next host, as etcd's own client spreads its requests."""
        first = next(self._turns) % len(url.endpoints)
        endpoints = [*url.endpoints[first:], *url.endpoints[:first]]
        connect = partial(self._connect, tls=self._tls, timeout_s=timeout_s)
        return first_serving(endpoints, connect, lambda role: role is not Role.ADRIFT)

    def connect_directly(self, node: Node, timeout_s: float) -> Connection:
        return self._connect(Endpoint(node.host, node.port), self._direct_tls, timeout_s)

    def _connect(self, endpoint: Endpoint, tls: SSLContext | None, timeout_s: float) -> Connection:
        host, port = endpoint.host, endpoint.port or self.usual_port()
        if tls is None:
            connection = HTTPConnection(host, port, timeout=CONNECT_S)
        else:
            connection = HTTPSConnection(host, port, timeout=CONNECT_S, context=tls)
        connection.connect()
        return EtcdConnection(connection, self.url, self.full_name, timeout_s)
