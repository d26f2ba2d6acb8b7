"""A node of a database under test, as its commands, files and clients see it."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import NamedTuple


class Node(NamedTuple):
    """`host`: the address at which clients and other nodes reach it. `port`: the database's port for clients.
    `home`: the absolute path of the node's directory.

    On the cluster `local` a relay stands between nodes that can be partitioned. A node's own programs must
    therefore listen at another address, `listen`, which elsewhere is `host`. Where all nodes have one
    address, as on macOS, their ports are apart by `shift`.

    `python`: the words that run Python with the packages of the harness. `published`: the port at `host` for
    a port of the database, for containers whose own address cannot be reached."""

    name: str
    host: str
    port: int
    home: str = ""
    listen: str = ""
    shift: int = 0
    python: Sequence[str] = (sys.executable, "-P")
    published: Sequence[tuple[int, int]] = ()

    @property
    def data(self) -> str:
        """The directory of the persistent data, which exists and belongs to the database's user."""
        return f"{self.home}/data"

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def url(self) -> str:
        return f"http://{self.address}"

    def at(self, port: int) -> str:
        """HOST:PORT at which others reach one of the database's ports."""
        return f"{self.host}:{self.port_for(port)}"

    def bind(self, port: int) -> str:
        """HOST:PORT at which the node's own program listens."""
        host = self.listen or self.host
        return f"[{host}]:{self.port_for(port)}" if ":" in host else f"{host}:{self.port_for(port)}"

    def port_for(self, port: int) -> int:
        """The number that one of the database's ports has on this node. Raises ValueError for a port that a
        container does not publish, because some other program may listen there on `host`."""
        if self.published and port not in dict(self.published):
            raise ValueError(f"{self.name} does not publish port {port}: add it to the service's ports")
        return dict(self.published).get(port, port + self.shift)
