"""What has happened to a swept node besides the operations of its history, from its first start on."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from stormcellar.checkers.dumps.records import Executed
from stormcellar.harness.core.interfaces.step_failures import Failpoint

DIARY: Final = "sweep.jsonl"
Happening = Literal["start", "set-up", "stop", "kill", "commands", "dump", "task", "arm"]


class DiaryEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """It comes just before the event of the history at `position`. `name` is a namespace, or the method of a
    task. `paths` are those below the node's home that fit the step of the armed `strike`."""

    position: int
    happening: Happening
    name: str = ""
    executed: tuple[Executed, ...] = ()
    strike: Failpoint | None = None
    paths: tuple[str, ...] = ()
