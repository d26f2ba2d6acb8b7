"""MySQL and MariaDB, with any kind of replication. A server leads unless it is `read_only`."""

from __future__ import annotations

import ssl
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import pymysql
from pymysql.charset import charset_by_name
from pymysql.cursors import DictCursor

from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.core.runner.client_exceptions import message
from stormcellar.systems import Node, Refused
from stormcellar.systems.urls.connection import CONNECT_S, Connection, Role, Status, first_serving
from stormcellar.systems.urls.database import UrlDatabase
from stormcellar.systems.urls.hazards import mysql as hazards
from stormcellar.systems.urls.hazards.hazard import Hazard
from stormcellar.systems.urls.tls import tls_context
from stormcellar.systems.urls.url import Endpoint, Url

OPTIONS: Final = ("charset", "ssl-mode", "ssl-ca", "ssl-cert", "ssl-key")
"""As for the program `mysql`. Each may also have an underscore in place of its hyphen."""
MODES: Final = ("DISABLED", "PREFERRED", "REQUIRED", "VERIFY_CA", "VERIFY_IDENTITY")
IDENTIFYING: Final = ("hostname", "port", "server_id", "server_uid", "server_uuid")
"""No server has all of these variables."""
GROUP: Final = "group_replication_group_name"
VARIABLES: Final = (
    *IDENTIFYING,
    "read_only",
    "version",
    "wsrep_on",
    "group_replication_single_primary_mode",
    GROUP,
)
NO_SUCH_TABLE: Final = 1146


class MysqlConnection(Connection):
    """Each request is a transaction, so that a proxy sends all of its statements to the same server."""

    def __init__(self, arguments: dict[str, Any], table: str) -> None:
        self._connection = pymysql.connect(autocommit=True, **arguments)
        self._table = table
        self._has_group = False

    def status(self) -> Status:
        self._rows("BEGIN")
        status = self._status()
        self._rows("COMMIT")
        return status

    def _status(self) -> Status:
        variables = dict(self._rows("SHOW GLOBAL VARIABLES WHERE Variable_name IN %s", VARIABLES))
        self._has_group = bool(variables.get(GROUP))
        server = " ".join([variables.get(name, "") for name in IDENTIFYING])
        return Status(server, self._role(variables), variables["version"])

    def _role(self, variables: dict[str, str]) -> Role:
        """An application's login may not see the state of the replication, so `healthy` relies on writes."""
        is_galera = variables.get("wsrep_on") == "ON"
        if is_galera and self._rows("SHOW GLOBAL STATUS LIKE 'wsrep_ready'")[0][1] != "ON":
            return Role.ADRIFT
        if variables["read_only"] != "OFF":
            return Role.FOLLOWER
        has_peers = is_galera or variables.get("group_replication_single_primary_mode") == "OFF"
        return Role.PEER if has_peers else Role.LEADER

    def count_members(self) -> int:
        """Only Galera tells that to a login without privileges."""
        sizes = self._rows("SHOW GLOBAL STATUS LIKE 'wsrep_cluster_size'")
        return max([1, *[int(size) for _, size in sizes]])

    def hazards(self, writes: int) -> list[Hazard]:
        return list(hazards.find(self._records))

    def add(self, key: str, element: int) -> str:
        """After an error, the client closes the connection, so nothing can commit the row."""
        try:
            server = self._begin_at_leader().server
            self._check_group()
            self._rows(f"INSERT INTO {self._table} VALUES (%s, %s)", key, element)
        except pymysql.MySQLError as error:
            raise Refused(message(error)) from None
        self._rows("COMMIT")
        return server

    def read(self, key: str) -> tuple[str, list[int]]:
        """A member of Galera may lag behind the one that has acknowledged a write, unless it is told to
        wait."""
        status = self.status()
        if status.role is Role.PEER:
            with suppress(pymysql.OperationalError):  # only Galera has this variable
                self._rows("SET SESSION wsrep_sync_wait = 1")
        server = self._begin_at_leader().server
        rows = self._select("WHERE name = %s", key)
        self._rows("COMMIT")
        return server, [element for (element,) in rows]

    def _begin_at_leader(self) -> Status:
        """A login with many privileges could write to a replica, although that is `read_only`."""
        self._rows("BEGIN")
        status = self._status()
        if not status.role.takes_writes:
            raise Refused("the server does not accept writes")
        return status

    def _check_group(self) -> None:
        """A member that has failed to join its group may accept writes, but could never join it after one.
        Any login may call this function, which fails unless the member is online among a majority."""
        if self._has_group:
            self._rows("SELECT group_replication_get_communication_protocol()")

    def has(self, key: str, element: int) -> bool:
        return bool(self._select("WHERE name = %s AND element = %s", key, element))

    def _select(self, condition: str, *values: object) -> Sequence[Any]:
        try:
            return self._rows(f"SELECT element FROM {self._table} {condition}", *values)
        except pymysql.ProgrammingError as error:
            if error.args[0] != NO_SUCH_TABLE:
                raise
            return ()

    def create(self) -> None:
        self.status()
        self._check_group()
        columns = "name varchar(99), element bigint, PRIMARY KEY (name, element)"
        self._rows(f"CREATE TABLE {self._table} ({columns}) ENGINE=InnoDB")

    def drop(self, keys: Collection[str]) -> None:
        self.status()
        self._check_group()
        if self._rows("SHOW TABLES LIKE %s", self._table):  # a login that could not create it may not drop it
            self._rows(f"DROP TABLE IF EXISTS {self._table}")

    def close(self) -> None:
        if self._connection.open:
            self._connection.close()

    def _records(self, statement: str) -> Sequence[Mapping[str, Any]]:
        with self._connection.cursor(DictCursor) as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall())

    def _rows(self, statement: str, *values: object) -> Sequence[Any]:
        with self._connection.cursor() as cursor:
            cursor.execute(statement, values or None)
            return list(cursor.fetchall())


class Mysql(UrlDatabase):
    port, libraries = 3306, ("PyMySQL",)

    def check_url(self) -> None:
        if not self.url.path:
            raise PlanError("--url names no database; add the one in which the drill may create its table")
        spellings = dict.fromkeys([*OPTIONS, *[name.replace("-", "_") for name in OPTIONS]])
        options = {name.replace("_", "-"): value for name, value in self.url.known_options(spellings).items()}
        self._charset = options.get("charset", "utf8mb4")
        if charset_by_name(self._charset) is None:
            raise PlanError(f"--url has the charset {self._charset!r}; allowed: one such as utf8mb4")
        self._tls = _tls_arguments(options, checks_name=True)
        self._direct_tls = _tls_arguments(options, checks_name=False)

    def connect(self, url: Url, timeout_s: float) -> Connection:
        connect = partial(self._connect, tls=self._tls, timeout_s=timeout_s)
        return first_serving(url.endpoints, connect, lambda role: role.takes_writes)

    def connect_directly(self, node: Node, timeout_s: float) -> Connection:
        return self._connect(Endpoint(node.host, node.port), self._direct_tls, timeout_s)

    def _connect(self, endpoint: Endpoint, tls: dict[str, Any], timeout_s: float) -> Connection:
        place = {"host": endpoint.host, "port": endpoint.port or self.usual_port(), "database": self.url.path}
        login = {"user": self.url.user, "password": self.url.password.encode(), "charset": self._charset}
        timeouts = {"connect_timeout": CONNECT_S, "read_timeout": timeout_s, "write_timeout": timeout_s}
        return MysqlConnection(place | login | timeouts | tls, self.table)


def _tls_arguments(options: dict[str, str], checks_name: bool) -> dict[str, Any]:
    """The arguments for PyMySQL. As for the program `mysql`, an authority implies that it is checked."""
    authority, certificate, key = (options.get(name, "") for name in ("ssl-ca", "ssl-cert", "ssl-key"))
    implied = "VERIFY_CA" if authority else "REQUIRED" if certificate or key else "PREFERRED"
    mode = options.get("ssl-mode", implied).upper()
    if mode not in MODES:
        raise PlanError(f"--url has the ssl-mode {mode!r}; allowed: {', '.join(MODES)}")
    if MODES.index(mode) < MODES.index(implied) and implied != "PREFERRED":
        raise PlanError(f"--url has files for TLS that the ssl-mode {mode} would not use; choose {implied}")
    if mode in ("DISABLED", "PREFERRED"):
        return {"ssl_disabled": mode == "DISABLED"}
    context = tls_context(authority, certificate, key, checks_name and mode == "VERIFY_IDENTITY")
    if mode == "REQUIRED":
        context.verify_mode = ssl.CERT_NONE
    return {"ssl": context}
