"""Redis and Valkey, with or without Sentinel. redis-py reads the URL's options.

redis://:PASSWORD@proxy:6379/0
redis+sentinel://:PASSWORD@db1,db2,db3/NAME/0?sentinel_password=OTHER
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from functools import partial
from typing import Any, Final

import redis
from redis.backoff import NoBackoff
from redis.connection import parse_url
from redis.retry import Retry

from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.core.runner.client_exceptions import message
from stormcellar.systems import Node, Refused, WrongSetting
from stormcellar.systems.urls.connection import CONNECT_S, Connection, Role, Status, first_serving
from stormcellar.systems.urls.database import UrlDatabase
from stormcellar.systems.urls.hazards import redis as hazards
from stormcellar.systems.urls.hazards.hazard import Hazard
from stormcellar.systems.urls.url import Endpoint, Url

SENTINEL_PORT: Final = 26379
SENTINEL_LOGIN: Final = {"sentinel_username": "username", "sentinel_password": "password"}


class RedisConnection(Connection):
    """Each request also asks who responds, because redis-py connects again without telling us."""

    def __init__(self, client: Any, prefix: str) -> None:
        self._client = client
        self._prefix = prefix

    def status(self) -> Status:
        info = self._client.info()
        if info.get("cluster_enabled") or "role" not in info:
            raise WrongSetting(
                "the server is a Sentinel or part of a Redis Cluster; write redis+sentinel:// for the "
                "former, and pass a client with --system for the latter"
            )
        is_following = info.get("master_link_status") == "up"
        role = Role.LEADER if info["role"] == "master" else Role.FOLLOWER if is_following else Role.ADRIFT
        version = f"Valkey {info['valkey_version']}" if "valkey_version" in info else ""
        return Status(str(info["run_id"]), role, version or f"Redis {info['redis_version']}")

    def count_members(self) -> int:
        return 1 + int(self._client.info("replication")["connected_slaves"])

    def hazards(self, writes: int) -> list[Hazard]:
        return list(hazards.find(self._client, writes))

    def add(self, key: str, element: int) -> str:
        return self._at_leader("SADD", self._prefix + key, element)[0]

    def read(self, key: str) -> tuple[str, list[int]]:
        server, elements = self._at_leader("SMEMBERS", self._prefix + key)
        return server, [*map(int, elements)]

    def _at_leader(self, command: str, *arguments: object) -> tuple[str, Any]:
        pipeline = self._client.pipeline(transaction=False)
        pipeline.execute_command(command, *arguments).info("server").info("replication")
        try:
            result, server, replication = pipeline.execute(raise_on_error=False)
        finally:
            pipeline.reset()
        if isinstance(result, Exception):
            raise Refused(message(result))
        if isinstance(server, Exception) or isinstance(replication, Exception):
            raise ConnectionError("the server has not said who it is")
        if command == "SMEMBERS" and replication["role"] != "master":
            raise Refused("the server is a replica")
        return str(server["run_id"]), result

    def has(self, key: str, element: int) -> bool:
        return bool(self._client.sismember(self._prefix + key, element))

    def create(self) -> None:
        """A set exists once it has an element."""

    def drop(self, keys: Collection[str]) -> None:
        self._client.delete(*[self._prefix + key for key in keys])

    def close(self) -> None:
        self._client.connection_pool.disconnect()


class Redis(UrlDatabase):
    port, libraries = 6379, ("redis",)
    writes_to = "new keys with the prefix"

    def check_url(self) -> None:
        url, self._service = self.url, ""
        scheme, _, sentinel = url.scheme.partition("+")
        if sentinel:
            self._service, _, number = url.path.partition("/")
            if not self._service:
                raise PlanError(
                    f"--url lacks the name that Sentinel monitors, as in {url.scheme}://HOST/NAME"
                )
            url = replace(url, path=number).without_options(SENTINEL_LOGIN)
        if url.path and not url.path.isdecimal():
            raise PlanError(f"--url has the database {url.path!r}; allowed: a number")
        single = replace(url, scheme=scheme.replace("valkey", "redis"), endpoints=url.endpoints[:1])
        try:
            self._arguments: dict[str, Any] = dict(parse_url(single.text))  # type: ignore[no-untyped-call]
            self._client(url.endpoints[0], CONNECT_S).connection_pool.make_connection()
        except (TypeError, ValueError, redis.RedisError) as error:
            raise PlanError(f"--url: redis-py reports {message(error)}; leave that part out") from None

    def usual_port(self) -> int:
        return SENTINEL_PORT if self._service else super().usual_port()

    def proxies(self) -> set[tuple[str, int]]:
        return set() if self._service else super().proxies()

    def connect(self, url: Url, timeout_s: float) -> Connection:
        endpoints = [self._ask_sentinels(url)] if self._service else url.endpoints
        return first_serving(endpoints, partial(self._connect, timeout_s), lambda role: role.takes_writes)

    def connect_directly(self, node: Node, timeout_s: float) -> Connection:
        tls = {"ssl_check_hostname": False} if "connection_class" in self._arguments else {}
        timeouts = {"socket_timeout": timeout_s, "socket_connect_timeout": CONNECT_S}
        return self._connect(timeout_s, Endpoint(node.host, node.port), **tls, **timeouts)

    def _ask_sentinels(self, url: Url) -> Endpoint:
        """Like redis-py, it takes the first Sentinel that has a primary which it does not suspect."""
        options = dict(url.options)
        login = {argument: options.get(option) for option, argument in SENTINEL_LOGIN.items()}
        problem = ""
        for endpoint in url.endpoints:
            sentinel = self._client(endpoint, CONNECT_S, db=0, **login)
            try:
                state = sentinel.sentinel_masters().get(self._service)
            except redis.RedisError as error:
                problem = f"{endpoint} reports {message(error)}"
                continue
            finally:
                sentinel.connection_pool.disconnect()
            if state and not (state["is_sdown"] or state["is_odown"]):
                return Endpoint(state["ip"], state["port"])
            problem = f"{endpoint} {'suspects it' if state else 'does not monitor that name'}"
        raise ConnectionError(f"no Sentinel names a primary for {self._service}; {problem}")

    def _connect(self, timeout_s: float, endpoint: Endpoint, **changes: Any) -> Connection:
        return RedisConnection(self._client(endpoint, timeout_s, **changes), f"{self.table}:")

    def _client(self, endpoint: Endpoint, timeout_s: float, /, **changes: Any) -> Any:
        """It never repeats a request, and speaks the protocol that every release has."""
        defaults = {"socket_timeout": timeout_s, "socket_connect_timeout": CONNECT_S, "protocol": 2}
        place = {"host": endpoint.host, "port": endpoint.port or self.usual_port()}
        arguments: dict[str, Any] = (
            defaults | self._arguments | place | changes | {"retry": Retry(NoBackoff(), 0)}
        )
        return redis.Redis(connection_pool=redis.ConnectionPool(**arguments))
