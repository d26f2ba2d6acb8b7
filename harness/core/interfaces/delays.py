"""What the fault `delay` and the coverage of a server's functions need of a cluster."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, Protocol, runtime_checkable

from msgspec import Struct

from stormcellar.harness.core.interfaces.cluster import Evidence
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.step_failures import HOLDS, STEP_FAULTS

DELAY: Final = "delay"
SHORT: Final = "short"
LONG: Final = "long"
LONG_DELAY: Final = f"{DELAY}-{LONG}"
"""The operation of the nemesis that begins long holds."""
BETWEEN_PLACES: Final = "+"


def may_pause(spec: FaultSpec) -> bool:
    """Whether this fault may hold a thread for so long that it counts as a pause."""
    kinds = (LONG,) if spec.name == DELAY else HOLDS if spec.name in STEP_FAULTS else ()
    return bool(kinds) and spec.kind in (None, *kinds)


class CodeWatch(Struct, frozen=True):
    """The wish of a search to learn which functions run. `unreached` has the entries of those that have not
    run so far, by the fingerprint of their program. Each cluster appends its `CodeNews` to the file `log`."""

    unreached: Mapping[str, Sequence[int]]
    log: str


class DelaysThreads(Protocol):
    """The coroutines raise `ClusterError`."""

    def prepare(self, is_delayed: bool, watch: CodeWatch | None) -> None:
        """Called before the set-up."""

    async def delay(self, nodes: Sequence[str], is_long: bool, places: Sequence[str], seed: int) -> Evidence:
        """Holds threads at these `places`, or else at random ones."""

    async def end_delays(self) -> Evidence: ...


@runtime_checkable
class TracesCode(Protocol):
    """A cluster whose nodes can get breakpoints."""

    def server_code(self) -> DelaysThreads: ...
