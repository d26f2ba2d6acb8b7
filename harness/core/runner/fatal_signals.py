"""The deaths by a signal that a node's tracer has seen, among all of its processes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Protocol, runtime_checkable

from msgspec import Struct, convert
from msgspec.structs import replace

from stormcellar.checkers.notes import FatalSignal
from stormcellar.harness.core.runner.deaths import ProcessExit


class TracedDeath(Struct, frozen=True):
    """A process of `node` has died `ago_s` before the tracer was asked. The `function` may be empty, and only
    a child has its `panic` and its last `lines`."""

    node: str
    ago_s: float
    signal: int
    is_child: bool
    function: str
    panic: str
    lines: tuple[str, ...]

    def as_note(self, now_s: float, expected: Iterable[str], mask: Callable[[str], str]) -> FatalSignal:
        exit = ProcessExit(-self.signal, self.panic, self.lines)
        crash = exit.as_note(self.node, round(max(0.0, now_s - self.ago_s), 3), expected, mask)
        return FatalSignal(replace(crash, function=self.function), self.is_child)


@runtime_checkable
class SeesFatalSignals(Protocol):
    async def traced_deaths(self) -> list[TracedDeath]:
        """Those since the last call."""


def deaths_in(response: Mapping[str, Any], node: str) -> list[TracedDeath]:
    """Reads a tracer's response to the order `deaths`."""
    return convert([each | {"node": node} for each in response["deaths"]], list[TracedDeath])
