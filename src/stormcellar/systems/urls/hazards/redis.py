"""The hazards of Redis and Valkey. Whatever a primary loses in a restart, its replicas then lose, too."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

import redis

from stormcellar.systems.urls.hazards.hazard import Disruption, Hazard, caused_by, in_mib

WRITE_BYTES: Final = 100
"""The memory for one element of a set, with its share of the replicas' buffers."""
APPEND_ONLY: Final = "set appendonly to yes, in the running server and in its configuration file"


def find(client: Any, writes: int) -> Iterator[Hazard]:
    info = client.info()
    needed_bytes, free_bytes = writes * WRITE_BYTES, info["maxmemory"] - info["used_memory"]
    if info["maxmemory"] and free_bytes < needed_bytes:
        is_evicting = info["maxmemory_policy"] != "noeviction"
        harm = "evict your keys" if is_evicting else "refuse your application's writes"
        problem = f"the run's keys could fill maxmemory, so that the server would {harm}"
        remedy = f"raise maxmemory until {in_mib(needed_bytes)} are free"
        yield Hazard(caused_by(Disruption.WRITE), problem, remedy)
    if has_keys(info):
        yield from _of_persistence(client, info)


def has_keys(info: Mapping[str, Any]) -> bool:
    return any(re.fullmatch(r"db\d+", name) for name in info)


def _of_persistence(client: Any, info: Mapping[str, Any]) -> Iterator[Hazard]:
    """Snapshots are enough, because a server takes one when it stops, and we ask for one before any crash."""
    restart = caused_by(Disruption.RESTART)
    if info["aof_last_write_status" if info["aof_enabled"] else "rdb_last_bgsave_status"] != "ok":
        problem = "the server has failed to save its data, so a restart would erase keys"
        yield Hazard(restart, problem, "its log has the reason")
    elif not info["aof_enabled"]:
        try:
            has_snapshots = any(client.config_get("save").values())
        except redis.ResponseError:
            problem = "the login cannot see whether the server takes snapshots, or would restart empty"
            yield Hazard(restart, problem, f"allow it CONFIG GET and BGSAVE, or {APPEND_ONLY}")
            return
        if not has_snapshots:
            yield Hazard(
                restart, "the server has no persistence, so a restart would erase all keys", APPEND_ONLY
            )
