"""The hazards of Redis and Valkey. Whatever a primary loses in a restart, its replicas then lose, too."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

import redis

from stormcellar.systems.urls.hazards.hazard import Disruption, Hazard, caused_by, in_mib

WRITE_BYTES: Final = 100
"""The memory for one element of a set, with its share of the replicas' buffers."""
APPEND_ONLY: Final = (
    "turn on appendonly, first with CONFIG SET and then in the configuration file, and restart the server "
    "once it has written its append-only file"
)
"""With only the line in the file, the server would restart empty."""
CHANGES_OF_SETTINGS: Final = ("cmdstat_config|set", "cmdstat_config|resetstat", "cmdstat_config")
"""A reset hides earlier changes. Before release 7, all uses of CONFIG are counted together."""


def find(client: Any, writes: int) -> Iterator[Hazard]:
    info = client.info()
    needed_bytes, free_bytes = writes * WRITE_BYTES, info["maxmemory"] - info["used_memory"]
    if info["maxmemory"] and free_bytes < needed_bytes:
        is_evicting = info["maxmemory_policy"] != "noeviction"
        harm = "evict your keys" if is_evicting else "refuse your application's writes"
        problem = f"the run's keys could fill maxmemory, so that the server would {harm}"
        remedy = f"raise maxmemory until {in_mib(needed_bytes)} are free"
        yield Hazard(caused_by(Disruption.WRITE), problem, remedy)
    if _has_keys(info):
        yield from _of_persistence(client, info)


def _has_keys(info: Mapping[str, Any]) -> bool:
    return any(re.fullmatch(r"db\d+", name) for name in info)


def _of_persistence(client: Any, info: Mapping[str, Any]) -> Iterator[Hazard]:
    """A server takes a snapshot when it stops gracefully, but only an append-only file survives a crash."""
    restart = caused_by(Disruption.RESTART)
    has_log = info["aof_enabled"]
    try:
        saves = has_log or any(client.config_get("save").values())
    except redis.ResponseError:
        problem = "the login cannot see whether the server takes snapshots, or would restart empty"
        yield Hazard(restart, problem, f"allow it CONFIG GET, or {APPEND_ONLY}")
        return
    if info["aof_last_write_status" if has_log else "rdb_last_bgsave_status"] != "ok":
        problem = "the server has failed to save its data, so a restart would erase keys"
        yield Hazard(restart, problem, "its log has the reason")
    elif not saves:
        yield Hazard(restart, "the server has no persistence, so a restart would erase all keys", APPEND_ONLY)
    elif not _has_first_settings(client):
        problem = (
            "CONFIG SET may have changed the settings since the server's start, so a restart might read an "
            "old file or none, and erase keys"
        )
        remedy = "make sure that the configuration file has appendonly yes, and restart the server yourself"
        yield Hazard(restart, problem, remedy if has_log else APPEND_ONLY)
    elif not has_log:
        problem = "the server only takes snapshots, so a crash would erase all changes since the last one"
        yield Hazard(caused_by(Disruption.CRASH), problem, APPEND_ONLY)


def _has_first_settings(client: Any) -> bool:
    """Whether the server surely has the settings with which it has started. It does not tell which of them
    were changed, or what its configuration file has, but it counts its commands, such as our own INFO."""
    counts = client.info("commandstats")
    is_changed = any(counts[name]["calls"] for name in CHANGES_OF_SETTINGS if name in counts)
    return "cmdstat_info" in counts and not is_changed
