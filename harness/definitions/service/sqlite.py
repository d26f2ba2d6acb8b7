"""`SQLite`: a file that the Python programs of a `Service` share."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from stormcellar.harness.core.records.log_file import count_in
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.service import sqlite_node
from stormcellar.harness.definitions.service.servers import Server
from stormcellar.harness.statements.call_stacks import sitecustomize
from stormcellar.harness.statements.datastores.base import State
from stormcellar.harness.statements.datastores.sqlite.store import SQLITE

FILE: Final = "data/db.sqlite3"


class SQLite(Server):
    """An empty database of SQLite, for programs in Python. For a node called `db`, other nodes get the
    placeholders `{db_url}` and `{db_path}`. `{db_name}` is the path, too, as Django's settings expect it.

    `driver` goes into the URL as SQLAlchemy expects it: `sqlite+aiosqlite://...`. Your programs open the file
    themselves, with their own settings. It is no server, so no fault hits this node.

    To test power failures and full disks, keep an ordinary file below `{data}` instead.

    A hook in the module `sqlite3` sees the statements. On real processes it needs `PYTHONPATH`, so do not
    start Python with `-I` or `-E`. It refuses to open a database in the top few levels of your project,
    unless you name that file in `outside`. Attached databases are not compared.

    A held request may own the only write lock, so the hook raises a timeout that is not 0 to at least 30
    seconds, and the search does not show whether yours is long enough. The hook reads up to 1,000 rows at
    once, so an open cursor with fewer keeps no lock. A transaction that reads before it writes can get
    "database is locked" at once, as in production. That is reported as a deadlock, and `BEGIN IMMEDIATE`
    prevents it."""

    store = SQLITE

    def __init__(self, *, driver: str = "") -> None:
        super().__init__({}, ())
        if driver not in ("", "pysqlite", "aiosqlite"):
            raise ValueError(f"SQLite: driver is {driver!r}; allowed: pysqlite or aiosqlite")
        self._scheme = f"sqlite+{driver}" if driver else "sqlite"

    @staticmethod
    def path(node: Node) -> str:
        return f"{node.home}/{FILE}"

    def url(self, node: Node) -> str:
        return f"{self._scheme}:///{self.path(node)}"

    def values(self, node: Node) -> dict[str, str]:
        return {"url": self.url(node), "path": self.path(node), "name": self.path(node)}

    def command(self, node: Node) -> Sequence[str]:
        return (sys.executable, "-P", "-m", sqlite_node.__name__, node.listen or node.host, str(node.port))

    def has_started(self, node: Node) -> bool:
        return True

    def state(self, node: Node) -> State[Any]:
        from stormcellar.harness.statements.datastores.sqlite.state import (
            SQLiteState,  # some Pythons lack sqlite3
        )

        return SQLiteState(self.path(node), self._patience_s(node))

    def queries(self, node: Node, log: Path) -> int | None:
        """Counts the connections that have executed a statement."""
        return count_in(log, sqlite_node.CONNECTED)


def hook_variables(
    nodes: Sequence[Node], protected: Sequence[Path], env: Mapping[str, str]
) -> dict[str, str]:
    """What `env` lacks so that a program reports its statements to these nodes, and refuses to open the
    `protected` files. The simulator loads the hook by itself."""
    settings = {
        "databases": [(SQLite.path(node), node.host, node.port) for node in nodes],
        "protected": [str(path) for path in protected],
    }
    variables = {sitecustomize.SQLITE_VARIABLE: json.dumps(settings)}
    if not nodes[0].is_simulated:
        folders = os.path.dirname(sitecustomize.__file__), env.get("PYTHONPATH", os.environ.get("PYTHONPATH"))
        variables["PYTHONPATH"] = os.pathsep.join(filter(None, folders))
    return variables
