"""What a run finds out about the stored data, apart from its history.

A million keys would swamp a history and its reports, so only these summaries are recorded.
`harness/one_run/analysis/stored_data.py` judges them.
"""

from __future__ import annotations

from typing import Final, Protocol

from msgspec import Struct

EXAMPLES_MAX: Final = 5
PATIENCE_S: Final = 60.0
"""How long a check waits without any progress, unless `--recovery-limit` is longer."""
ADVANCING_MAX_S: Final = 3600.0
"""How long the replicas may keep advancing before their check gives up without a verdict."""


class PreloadReport(Struct, frozen=True, tag=True):
    """The numbers of preloaded keys that were found `intact`, `lost` or `changed` at the end. The others
    could not be read, most recently because of this `error`. `examples` describe some lost or changed
    keys."""

    intact: int = 0
    lost: int = 0
    changed: int = 0
    examples: tuple[str, ...] = ()
    error: str = ""


class ReplicaReport(Struct, frozen=True, tag=True):
    """The latest look at the replicas, `waited_s` after the first one, which was at `began_ns` of the
    history. The store `is_stuck` if it had long stopped to make progress.

    At most one of three things kept the look from succeeding: some nodes were `silent`, a change of the
    members was `unfinished`, or some of the `keys` were `differing` between their owners, as in the
    `examples`. The `excused` keys differ, too, but the run has given the store no means to repair them."""

    began_ns: int = 0
    waited_s: float = 0.0
    is_stuck: bool = False
    silent: tuple[str, ...] = ()
    unfinished: str = ""
    keys: int = 0
    differing: int = 0
    excused: int = 0
    examples: tuple[str, ...] = ()

    @property
    def is_settled(self) -> bool:
        return not (self.silent or self.unfinished or self.differing)


class BlockedNode(Struct, frozen=True, tag=True):
    """A simulated node has read so much in one step that it was busy for longer than `limit_ms`, the time for
    which its peers wait for the response to a probe."""

    node: str
    read_bytes: int
    busy_ms: int
    limit_ms: int


DataReport = PreloadReport | ReplicaReport | BlockedNode


class ReplicaCheck(Protocol):
    """Waits until the members have settled, and each owner holds each of its keys."""

    is_over: bool
    report: ReplicaReport | None
    """None before the first look."""

    async def look(self, now_ns: int) -> None:
        """Looks at all nodes once. Unless the check is then over, it pauses before it returns."""
