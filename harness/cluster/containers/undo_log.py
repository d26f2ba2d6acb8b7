"""What a run has done to the user's containers, so that we undo that and nothing else.

The log is a file in the run's helper, because the guard and `harness heal` only have the engine.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from stormcellar.harness.cluster.containers.container import Container
from stormcellar.harness.cluster.containers.helper import Helper

WRITE: Final = 'echo "$1" >>/undo.jsonl'
READ: Final = "[ ! -e /undo.jsonl ] || cat /undo.jsonl"


class Changes(msgspec.Struct, frozen=True):
    """By id, the containers that we have `ended` or `paused`, each with the time of its start. So we leave a
    container alone once anybody has started it again. Until `stop_deadline_s`, on the wall clock, some of
    the ended ones may still be shutting down."""

    ended: Mapping[str, str] = {}
    paused: Mapping[str, str] = {}
    stop_deadline_s: float = 0.0

    def has_ended(self, container: Container) -> bool:
        return self.ended.get(container.id) == container.started

    def has_paused(self, container: Container) -> bool:
        return self.paused.get(container.id) == container.started


async def write_changes(helper: Helper, changes: Changes) -> None:
    """Call it before the change. Raises `ClusterError`."""
    await helper.run("sh", "-c", WRITE, "sh", msgspec.json.encode(changes).decode())


async def read_changes(helper: Helper) -> Changes:
    """The last ones that were written. Raises `ClusterError`."""
    lines = (await helper.run("sh", "-c", READ)).splitlines()
    return msgspec.json.decode(lines[-1], type=Changes) if lines else Changes()
