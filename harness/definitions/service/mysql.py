"""`MySQL`: the MariaDB or MySQL that is installed on this machine, as a node of a `Service`."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from stormcellar.harness.core.interfaces.way_out import WAY_OUT
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.service import time_zones
from stormcellar.harness.definitions.service.servers import (
    PROBE_S,
    Setting,
    SqlServer,
    installed,
    setting_text,
)
from stormcellar.harness.statements.datastores.base import State
from stormcellar.harness.statements.datastores.mysql.client import MySQLClient, MySQLError, identifier, quoted
from stormcellar.harness.statements.datastores.mysql.state import MySQLState
from stormcellar.harness.statements.datastores.mysql.store import MYSQL

PROGRAMS: Final = ("mariadbd", "mysqld", "/usr/sbin/mariadbd", "/usr/sbin/mysqld", "/usr/libexec/mariadbd")
DEFAULTS: Final[Mapping[str, Setting]] = {
    "character_set_server": "utf8mb4",
    "innodb_buffer_pool_size": "32M",
    "innodb_buffer_pool_load_at_startup": False,
    "innodb_use_native_aio": False,  # the simulator does not see such writes
    "innodb_flush_method": "fsync",
    "performance_schema": False,
    "skip_name_resolve": True,
    "max_allowed_packet": "256M",
}
OF_MARIADB: Final[Mapping[str, Setting]] = {
    "ssl": False,  # the harness could not read the statements
    "loose_innodb_snapshot_isolation": False,  # as in MySQL, where a lost update raises no error
    "innodb_log_file_size": "8M",
    "innodb_log_buffer_size": "2M",
    "aria_pagecache_buffer_size": "4M",
    "key_buffer_size": "1M",
    "tcp_keepalive_time": 2,
    "tcp_keepalive_interval": 1,
    "tcp_keepalive_probes": 5,
}
OF_ORACLE: Final[Mapping[str, Setting]] = {
    "tls_version": "",
    "auto_generate_certs": False,
    "loose_mysqlx": False,
    "loose_innodb_redo_log_capacity": "16M",
    "secure_file_priv": "NULL",
}
_STATEMENTS: Final = (
    "SHOW GLOBAL STATUS WHERE Variable_name RLIKE '^Com_(select|insert|update|delete|replace)'"
)


class MySQL(SqlServer):
    """A MariaDB or MySQL server with one empty database. It has the same placeholders as `Postgres`.

    `driver` goes into the URL as SQLAlchemy expects it: `mysql+pymysql://...`. `program` is the server, if
    you want another than the installed `mariadbd` or `mysqld`. The password is random unless you give one.
    Any other keyword is a setting of the server, for example `MySQL(transaction_isolation="READ-COMMITTED")`.
    It knows the machine's time zones. MariaDB locks as MySQL does, unless you pass
    `innodb_snapshot_isolation=True`, which is its own default since 11.6.2.

    The harness reads the statements, so the server offers no TLS, and your driver must not compress. Your
    application must end each transaction, even one that has only read, because MySQL cannot reset a
    table's ids while it is open. A restore leaves views and stored routines as they are. Reports show
    names in double quotes instead of backticks.

    Raises ValueError, for example if neither is installed."""

    store = MYSQL
    scheme = "mysql"
    reserved = ("port", "bind_address", "datadir", "socket", "ssl", "tls_version")

    def __init__(
        self,
        *,
        driver: str = "",
        database: str = "app",
        user: str = "root",
        password: str = "",
        program: str | os.PathLike[str] | None = None,
        **settings: Setting,
    ) -> None:
        super().__init__(driver, database, user, password, settings)
        if database.lower() in ("mysql", "sys", "information_schema", "performance_schema"):
            raise ValueError(f"MySQL: the database {database} belongs to the server, so choose another name")
        if re.search("ANSI|ORACLE|POSTGRESQL", str(settings.get("sql_mode", "")), re.IGNORECASE):
            raise ValueError(
                "MySQL: with this sql_mode, the harness would take quoted names for strings; let your "
                "application set it for its own connections"
            )
        names = PROGRAMS if program is None else [os.fspath(program)]
        if (found := next(filter(None, map(installed, names)), None)) is None:
            raise ValueError(
                f"MySQL: {program or 'mariadbd or mysqld'} was not found. Install it with "
                "`apt install mariadb-server-core` or `conda install -c conda-forge mysql-server`, or say "
                "where it is: MySQL(program=...)"
            )
        self._program = Path(found).resolve()
        self._system_tables = _system_tables(self._program) if self._program.name == "mariadbd" else None

    def files(self, node: Node) -> Mapping[str, str]:
        """MariaDB's own installer takes longer, and also makes users that we do not want."""
        if self._system_tables is None:
            first = "DROP USER root@localhost"  # it has no password
        else:
            first = f"CREATE DATABASE mysql;\nUSE mysql;\n{self._system_tables.read_text()}\nFLUSH PRIVILEGES"
        statements = (
            first,
            "SET sql_mode = ''",
            f"CREATE USER {quoted(self.user)} IDENTIFIED BY {quoted(self._password_at(node))}",
            f"GRANT ALL ON *.* TO {quoted(self.user)} WITH GRANT OPTION",
            f"CREATE DATABASE {identifier(self.database)}",
            *time_zones.statements(),
        )
        return {"first.sql": "".join(f"{statement};\n" for statement in statements)}

    def prepare(self, node: Node) -> Sequence[Sequence[str]]:
        script = f"{node.home}/first.sql"
        if self._system_tables is not None:
            return [("sh", "-c", 'exec "$@" < "$0"', script, *self._run(node), "--bootstrap")]
        if node.is_simulated:
            raise ValueError(f"MySQL: only MariaDB can be simulated; {WAY_OUT}")
        return [(*self._run(node), "--initialize-insecure", f"--init-file={script}")]

    def command(self, node: Node) -> Sequence[str]:
        return (*self._run(node), f"--bind-address={node.listen or node.host}", f"--port={node.port}")

    def has_started(self, node: Node) -> bool:
        """After this first login, Oracle's MySQL also lets in the drivers that cannot encrypt a password."""
        try:
            MySQLClient(self._login(node), PROBE_S).close()
        except MySQLError:
            return False
        return True

    def state(self, node: Node) -> State[Any]:
        return MySQLState(self._login(node), self._patience_s(node))

    def queries(self, node: Node, log: Path) -> int | None:
        try:
            with closing(MySQLClient(self._login(node), PROBE_S)) as client:
                return sum(int(count) for _, count in client.texts(_STATEMENTS))
        except MySQLError:
            return None

    def _run(self, node: Node) -> list[str]:
        words = [str(self._program), "--no-defaults", f"--datadir={node.data}", "--socket="]
        words.append(f"--tmpdir={node.home}")  # at its start, a server removes the temporary tables there
        if os.geteuid() == 0:
            words.append("--user=root")
        if self._system_tables is None:
            words.append("--skip-log-bin")
        own = OF_ORACLE if self._system_tables is None else OF_MARIADB
        for name, value in {**DEFAULTS, **own, **self.settings}.items():
            words.append(f"--{name.replace('_', '-')}={setting_text(value, 'ON', 'OFF')}")
        return words


def _system_tables(program: Path) -> Path:
    share = program.parents[1] / "share"
    for folder in (share / "mariadb", share / "mysql", share):
        for name in ("mariadb_system_tables.sql", "mysql_system_tables.sql"):
            if (folder / name).exists():
                return folder / name
    raise ValueError(f"MySQL: {share} lacks MariaDB's file mysql_system_tables.sql, so install it again")
