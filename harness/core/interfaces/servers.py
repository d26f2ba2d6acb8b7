"""What a cluster can tell about its real servers, so that a report is of use to their maintainers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol, runtime_checkable

from msgspec import Struct


class ServerSetup(Struct, frozen=True):
    """How a node was started. `commands` has the command line of each program by its name, and `files` the
    contents of its configuration by path. `version` is empty if it is not known. `prepare` has the commands
    that make its first data. Others reach it at `address`, and it listens at `listens_at`; both are
    HOST:PORT. `passwords` are those of the description, which are never stored."""

    version: str
    commands: dict[str, str]
    environment: dict[str, str] = {}
    files: dict[str, str] = {}
    prepare: tuple[str, ...] = ()
    home: str = ""
    address: str = ""
    listens_at: str = ""
    passwords: tuple[str, ...] = ()


@runtime_checkable
class DescribesServers(Protocol):
    async def server_setups(self) -> dict[str, ServerSetup]:
        """By node. It is called once the nodes serve, and its result still contains their secrets."""

    def releases(self) -> Mapping[str, str]:
        """The release that each node has now. It is empty if the description names none."""

    def log_sizes(self) -> Mapping[str, int]:
        """The last known size of each log, by the name that it has in the run directory."""


@runtime_checkable
class FetchesLogs(Protocol):
    """A cluster that has to ask its nodes for their logs, or for the counts of their steps."""

    async def fetch_logs(self) -> None:
        """Brings the logs there up to date, while the nodes keep running. Raises `ClusterError`."""
