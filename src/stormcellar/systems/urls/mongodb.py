"""A replica set of MongoDB. PyMongo reads the URL, so its write concern and its retries are the
application's."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any, Final

import pymongo
from pymongo import MongoClient, ReadPreference, monitoring
from pymongo.errors import PyMongoError
from pymongo.uri_parser import parse_uri

from stormcellar.harness.core.interfaces.cluster import NotSent
from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.core.runner.client_exceptions import message
from stormcellar.systems import Node, Refused, WrongSetting
from stormcellar.systems.urls.connection import CONNECT_S, Connection, Role, Status
from stormcellar.systems.urls.database import UrlDatabase
from stormcellar.systems.urls.hazards import mongodb as hazards
from stormcellar.systems.urls.hazards.hazard import Hazard
from stormcellar.systems.urls.url import Endpoint, Url

ROUTING: Final = (
    *("replicaSet", "directConnection", "loadBalanced"),
    *("readPreference", "readPreferenceTags", "maxStalenessSeconds"),
)
"""The options that choose a server."""


class _Route(monitoring.CommandListener):
    """Knows the connection over which the last command was sent."""

    last: tuple[object, object] | None = None

    def started(self, event: Any) -> None:
        self.last = (event.connection_id, event.server_connection_id)

    def succeeded(self, event: Any) -> None:
        pass

    def failed(self, event: Any) -> None:
        pass


class MongodbConnection(Connection):
    """`read` asks the primary whatever the URL prefers, because a secondary may not have all writes yet."""

    def __init__(self, url: Url, collection: str, timeout_s: float) -> None:
        self._route = _Route()
        self._client: Any = MongoClient(url.text, event_listeners=[self._route])
        self._database = self._client.get_default_database()
        self._collection = self._database.get_collection(collection, read_preference=ReadPreference.PRIMARY)
        self._timeout_s = timeout_s
        self._servers: dict[object, str] = {}

    def status(self) -> Status:
        with self._request():
            hello = self._client.admin.command("hello")
            server = self._servers[self._route.last] = str(hello["topologyVersion"]["processId"])
            version = self._client.admin.command("buildInfo")["version"]
        if hello.get("msg") == "isdbgrid":
            raise WrongSetting("the server routes to shards; pass the URL and the hosts of one replica set")
        is_following = hello.get("secondary") and "primary" in hello
        role = Role.LEADER if hello["isWritablePrimary"] else Role.FOLLOWER if is_following else Role.ADRIFT
        return Status(server, role, f"MongoDB {version}")

    def count_members(self) -> int:
        """Leaves out those that can never lead, such as arbiters."""
        with self._request():
            return len(self._client.admin.command("hello").get("hosts", [""]))

    def hazards(self, writes: int) -> list[Hazard]:
        with self._request():
            return list(hazards.find(self._client.admin))

    def add(self, key: str, element: int) -> str:
        with self._request():
            self._collection.insert_one({"_id": f"{key}/{element}", "name": key, "element": element})
        route = self._route.last
        if route not in self._servers:
            with suppress(ConnectionError, NotSent):
                self.status()
        return self._servers.get(route, "")

    def read(self, key: str) -> tuple[str, list[int]]:
        with self._request():
            elements = self._collection.distinct("element", {"name": key})
        route, status = self._route.last, self.status()
        if status.role is not Role.LEADER or self._servers.get(route) != status.server:
            raise Refused("the server is not the primary")
        return status.server, elements

    def has(self, key: str, element: int) -> bool:
        with self._request():
            return self._collection.find_one({"_id": f"{key}/{element}"}) is not None

    def create(self) -> None:
        """A collection exists once it has a document."""

    def drop(self, keys: Collection[str]) -> None:
        with self._request():
            self._collection.drop()

    def close(self) -> None:
        with pymongo.timeout(CONNECT_S):
            self._client.close()

    @contextmanager
    def _request(self) -> Iterator[None]:
        """The driver may have sent a request twice, so no error proves that it had no effect."""
        self._route.last = None
        try:
            with pymongo.timeout(self._timeout_s):
                yield
        except PyMongoError as error:
            raise (ConnectionError if self._route.last else NotSent)(message(error)) from None


class Mongodb(UrlDatabase):
    port, libraries = 27017, ("pymongo",)
    writes_to = "the new collection"

    def check_url(self) -> None:
        if self.url.scheme != "mongodb":
            raise PlanError("--url begins with mongodb+srv://; write mongodb://, and name the hosts instead")
        if not self.url.path:
            raise PlanError("--url names no database; add the one in which the drill may create a collection")
        try:
            options = parse_uri(self.url.text)["options"]
        except (PyMongoError, ValueError, OSError) as error:
            raise PlanError(f"--url: PyMongo reports {message(error)}; correct that part") from None
        options = {name.lower(): value for name, value in options.items()}
        if options.get("w") == 0:
            raise PlanError("--url has w=0, so no write would be acknowledged; choose w=1 or w=majority")
        has_tls = options.get("tls", options.get("ssl", any(name.startswith("tls") for name in options)))
        self._checks_name = has_tls and not {"tlsinsecure", "tlsallowinvalidhostnames"} & options.keys()

    def connect(self, url: Url, timeout_s: float) -> Connection:
        return MongodbConnection(url, self.table, timeout_s)

    def connect_directly(self, node: Node, timeout_s: float) -> Connection:
        url = self.url.without_options(ROUTING)
        options = [*url.options, ("directConnection", "true")]
        if self._checks_name:
            options.append(("tlsAllowInvalidHostnames", "true"))
        direct = replace(url, endpoints=(Endpoint(node.host, node.port),), options=tuple(options))
        return MongodbConnection(direct, self.table, timeout_s)
