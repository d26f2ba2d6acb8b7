"""What the workload `dumps` passes to a client."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

import msgspec

from stormcellar.checkers.dumps.records import Batch, Executed

DUMPS: Final = "dumps"
"""The name of the workload, and of the offer of a system whose client has its methods."""
METHODS: Final = {"script": ("random",), "execute": ("space", "command"), "dump": ("space",)}
"""Those methods, with their parameters."""
NAMESPACES_MAX: Final = 2047
"""The highest number of a namespace on one cluster."""
SCRIPTS_MAX: Final = 500
"""The most resting namespaces in one run."""
DUMP_BYTES_MAX: Final = 200_000_000
"""The size of the dumps of all namespaces and nodes in a round, as JSON. Its history keeps them in memory."""
SEND_BATCH: Final = "send a batch"
DUMP_REPLICAS: Final = "dump all replicas"
GENERATE: Final = "generate a script"
DUMP_HERE: Final = "dump one replica"
"""The calls that the harness carries out with those methods."""


class OverDumpBudget(Exception):
    """The dumps of a round exceed `DUMP_BYTES_MAX`."""


class DumpBudget:
    """Limits the memory that the dumps of one round take. A namespace that is dumped again and again, while
    its replicas differ, only counts once, so that a finding does not become a failed run."""

    def __init__(self) -> None:
        self._sizes: dict[str, int] = {}

    def spend(self, space: str, snapshot: object) -> None:
        """Raises `OverDumpBudget`."""
        self._sizes[space] = len(msgspec.json.encode(snapshot))
        if sum(self._sizes.values()) > DUMP_BYTES_MAX:
            largest = max(self._sizes, key=self._sizes.__getitem__)
            raise OverDumpBudget(
                f"the dumps of this round exceed {DUMP_BYTES_MAX:,} bytes as "
                f"JSON, and those of {largest} alone have {self._sizes[largest]:,}; let `dump` return the "
                "length and a checksum in place of each long value, or lower namespaces_per_round"
            )


class Namespace(str):
    """The name of a namespace, such as `ns17`. Use it as the name of a schema, a stream or a bucket, or use
    its `number`, which is between 1 and 2047."""

    __slots__ = ()

    @classmethod
    def numbered(cls, number: int) -> Namespace:
        return cls(f"ns{number}")

    @property
    def number(self) -> int:
        return int(self.removeprefix("ns"))


@dataclass(frozen=True)
class Unsupported:
    """Stands in a dump for a part that the server lacks, as in `{"triggers": Unsupported(str(error))}`. The
    output lists that part as not compared, with the `reason`. If a node had the part before an event, or if
    another node has it, the dumps still differ."""

    reason: str


@dataclass
class Sending:
    """A batch in a client's thread. `executed` grows with each command, so it is also known after a timeout.
    The thread sends no more once the batch `is_abandoned`, or if it `must_end` after a command."""

    batch: Batch
    executed: list[Executed] = field(default_factory=list)
    is_abandoned: bool = False
    must_end: Callable[[], bool] | None = None
