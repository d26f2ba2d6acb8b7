"""The records of a run about its real servers, for its report and for the account of its failovers."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

import msgspec

from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.records.run_dir import RunDir, read_lines


class Servers(msgspec.Struct, frozen=True):
    """The contents of `servers.json`. `began_at` is the time 0 of the history, in seconds since 1970."""

    began_at: float
    nodes: dict[str, ServerSetup]


class ServerSample(msgspec.Struct, frozen=True):
    """A line of `servers.jsonl`. It has either the `leaders` at a time of the history, which are None if the
    description could not tell, or the `log_sizes` then, or the `releases` of the nodes, or whether some
    nodes are `healthy` after a fault."""

    time_s: float
    leaders: tuple[str, ...] | None = None
    log_sizes: dict[str, int] | None = None
    releases: dict[str, str] | None = None
    healthy: dict[str, bool] | None = None

    @property
    def is_of_leaders(self) -> bool:
        return self.log_sizes is None and self.releases is None and self.healthy is None


class RecordedServers(NamedTuple):
    servers: Servers
    samples: list[ServerSample]


def read_servers(run: RunDir) -> RecordedServers | None:
    """None for a run without real servers, and for one of an earlier release."""
    with suppress(OSError, ValueError):
        servers = msgspec.json.decode(run.servers.read_bytes(), type=Servers)
        return RecordedServers(servers, read_lines(run.server_samples, ServerSample))
    return None
