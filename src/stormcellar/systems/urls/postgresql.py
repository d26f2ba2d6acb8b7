"""PostgreSQL under any manager, such as Patroni or repmgr. libpq reads the URL, and chooses a host."""

from __future__ import annotations

import os
import socket
from collections.abc import Collection, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from threading import Timer
from typing import Any, Final

import psycopg
from psycopg import errors
from psycopg.conninfo import conninfo_to_dict

from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.core.runner.client_exceptions import message
from stormcellar.systems import Node, Refused
from stormcellar.systems.urls.connection import CONNECT_S, Connection, Role, Status
from stormcellar.systems.urls.database import UrlDatabase
from stormcellar.systems.urls.hazards import postgresql as hazards
from stormcellar.systems.urls.hazards.hazard import Hazard
from stormcellar.systems.urls.url import Url

SERVER: Final = "extract(epoch FROM pg_postmaster_start_time())::text"
"""The time of its start, in microseconds. Each statement asks for it, because a pooler may change servers."""
LEADS: Final = "NOT pg_is_in_recovery()"
STATUS: Final = (
    f"SELECT {SERVER}, {LEADS}, EXISTS (SELECT FROM pg_stat_wal_receiver), current_setting('server_version')"
)
STANDBYS: Final = (
    "SELECT count(*) FROM pg_stat_replication WHERE NOT EXISTS "
    "(SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical')"
)
MAY_CREATE: Final = "SELECT current_user, has_schema_privilege(current_schema(), 'CREATE')"


class PostgresqlConnection(Connection):
    def __init__(
        self,
        parameters: dict[str, Any],
        table: str,
        timeout_s: float,
        files: hazards.UnloggedFiles | None = None,
    ) -> None:
        """`files` is what the server's data directory has shown, if we could read it."""
        self._connection = psycopg.connect(autocommit=True, prepare_threshold=None, **parameters)
        self._parameters = parameters
        self._table = table
        self._timeout_s = timeout_s
        self._files = files

    def status(self) -> Status:
        [(server, leads, is_receiving, version)] = self._rows(STATUS)
        role = Role.LEADER if leads else Role.FOLLOWER if is_receiving else Role.ADRIFT
        return Status(server, role, f"PostgreSQL {version}")

    def count_members(self) -> int:
        return 1 + int(self._rows(STANDBYS)[0][0])

    def why_unfit(self) -> str:
        [(user, may_create)] = self._rows(MAY_CREATE)
        if may_create:
            return ""
        return (
            f"the user {user} may not create a table; grant it CREATE on the first schema of its search_path"
        )

    def hazards(self, writes: int) -> list[Hazard]:
        found = list(hazards.of_server(self._rows))
        if self.status().role is Role.LEADER:
            found += [*hazards.of_new_table(self._rows), *hazards.of_database(self._rows)]
            for name in hazards.names(self._rows, hazards.OTHER_DATABASES):
                found += self._hazards_in(name)
        return found

    def _hazards_in(self, database: str) -> list[Hazard]:
        try:
            other = PostgresqlConnection(
                self._parameters | {"dbname": database}, self._table, self._timeout_s
            )
        except psycopg.OperationalError as error:
            [(oid,)] = self._rows(hazards.OID, database)
            refusal = " ".join(str(error).split()).rpartition("FATAL: ")[2]
            return list(hazards.of_closed_database(database, oid, refusal, self._files))
        with closing(other):
            return list(hazards.of_database(other._rows))

    def slots(self) -> set[str]:
        return set(hazards.names(self._rows, hazards.SLOTS))

    def add(self, key: str, element: int) -> str:
        try:
            [(server,)] = self._rows(
                f"INSERT INTO {self._table} VALUES (%s, %s) RETURNING {SERVER}", key, element
            )
        except (errors.ReadOnlySqlTransaction, errors.UndefinedTable) as error:
            raise Refused(message(error)) from None
        return str(server)

    def read(self, key: str) -> tuple[str, list[int]]:
        """The transaction keeps a proxy from sending the read to a standby."""
        elements = f"ARRAY(SELECT element FROM {self._table} WHERE name = %s)"
        self._rows("BEGIN")
        try:
            [(server, leads, found)] = self._rows(f"SELECT {SERVER}, {LEADS}, {elements}", key)
        except errors.UndefinedTable:
            self._rows("ROLLBACK")
            [(server, leads)], found = self._rows(f"SELECT {SERVER}, {LEADS}"), []
        else:
            self._rows("COMMIT")
        if not leads:
            raise Refused("the server is a standby")
        return server, found

    def has(self, key: str, element: int) -> bool:
        try:
            return bool(
                self._rows(f"SELECT 1 FROM {self._table} WHERE name = %s AND element = %s", key, element)
            )
        except errors.UndefinedTable:
            return False

    def create(self) -> None:
        self._rows(f"CREATE TABLE {self._table} (name text, element bigint, PRIMARY KEY (name, element))")

    def drop(self, keys: Collection[str]) -> None:
        self._rows(f"DROP TABLE IF EXISTS {self._table}")

    def close(self) -> None:
        self._connection.close()

    def _rows(self, statement: str, *values: object) -> Sequence[Any]:
        """A frozen server still acknowledges TCP segments, so none of libpq's timeouts would end the wait."""
        with socket.socket(fileno=os.dup(self._connection.fileno())) as line:

            def hang_up() -> None:
                with suppress(OSError):
                    line.shutdown(socket.SHUT_RDWR)

            timer = Timer(self._timeout_s, hang_up)
            timer.daemon = True
            timer.start()
            try:
                cursor = self._connection.execute(statement, values or None)
                return cursor.fetchall() if cursor.description else []
            finally:
                timer.cancel()
                timer.join()


class Postgresql(UrlDatabase):
    port, libraries = 5432, ("psycopg", "psycopg-binary")
    file_survey = hazards.FILE_SURVEY
    _files: Mapping[str, hazards.UnloggedFiles | None] = {}

    def note_files(self, outputs: Mapping[str, str]) -> None:
        """Implements `SurveysFiles`, because pg_hba.conf often admits a login to its own database only."""
        self._files = {node: hazards.read_file_survey(output) for node, output in outputs.items()}

    def check_url(self) -> None:
        try:
            _parameters(self.url)
        except psycopg.ProgrammingError as error:
            raise PlanError(f"--url: libpq reports {message(error)}; leave that part out") from None

    def connect(self, url: Url, timeout_s: float) -> Connection:
        parameters = _parameters(url)
        if self._is_relayed:  # psycopg would keep the URL's ports, and only look up the hosts
            found = [
                socket.getaddrinfo(host, port or self.usual_port())[0][4] for host, port in url.endpoints
            ]
            parameters["host"] = ",".join([endpoint.host for endpoint in url.endpoints])
            parameters["hostaddr"] = ",".join([str(address[0]) for address in found])
            parameters["port"] = ",".join([str(address[1]) for address in found])
        return PostgresqlConnection(parameters, self.table, timeout_s)

    def connect_directly(self, node: Node, timeout_s: float) -> Connection:
        """libpq insists on checking the name if the system's authorities have signed the certificate."""
        parameters = _parameters(self.url)
        place = {
            "host": node.name,
            "hostaddr": socket.getaddrinfo(node.host, None)[0][4][0],
            "port": node.port,
        }
        parameters |= {**place, "target_session_attrs": "any", "connect_timeout": CONNECT_S}
        mode = parameters.get("sslmode", os.environ.get("PGSSLMODE"))
        if mode == "verify-full" and parameters.get("sslrootcert") != "system":
            parameters["sslmode"] = "verify-ca"
        return PostgresqlConnection(parameters, self.table, timeout_s, self._files.get(node.name))


def _parameters(url: Url) -> dict[str, Any]:
    """Without a `hostaddr` of ours, the one in `PGHOSTADDR` would take the place of the URL's hosts."""
    defaults = {"connect_timeout": CONNECT_S, "application_name": "stormcellar", "hostaddr": ""}
    return defaults | conninfo_to_dict(replace(url, scheme="postgresql").text)
