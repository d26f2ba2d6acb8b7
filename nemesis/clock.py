"""Faults of wall clocks: an offset, a strobe between two offsets, or a wrong rate (after
jepsen.nemesis.time).

The healing of each sets every clock right, so it undoes the other two as well.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import ClassVar, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.seeded import fork, uniform_int
from stormcellar.harness.core.interfaces.cluster import Clock, Drift, Evidence, Strobe
from stormcellar.harness.core.interfaces.fault import MAX_SKEW_S, Effect, HostNeed
from stormcellar.nemesis.amounts import Amount, Measure, asked_or
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.targets import Target

EXPONENT_MIN: Final = 2
PERIOD_EXPONENT_MAX: Final = 10
RATE_EXPONENT_MAX: Final = 14
RATE_PPM_MAX: Final = 100_000
"""The limit of a kernel's clock."""
DRIFT_S: Final = 60
"""A clock with a random rate needs at least this long to be wrong by the largest skew."""
YEAR_MS: Final = 365 * 86_400_000
JUMP: Final = Measure("JUMP_MS", -YEAR_MS, YEAR_MS)


def _kind(f: str, amount: Amount) -> dict[str, FaultKind]:
    needs = frozenset({HostNeed.OWN_CLOCK})
    return {"": FaultKind(f, Effect.HARMLESS, ("one", "minority", "majority", "all"), needs, amount)}


class _ClockFault(Fault):
    """An amount that the user sets is the same for all affected nodes; otherwise each node has its own."""

    undone_by = frozenset({"clock-reset", "strobe-end", "drift-end"})
    skews_clocks = True

    def _each(self, target: Target, seed: int, draw: Callable[[int, float], int]) -> dict[str, int]:
        drawn = {node: draw(fork(seed, node), self.max_skew_s) for node in target.nodes}
        return {node: int(asked_or(amount, self._asked)) for node, amount in drawn.items()}


class Offsets(msgspec.Struct, frozen=True):
    target: str
    offsets_ms: dict[str, int]


class ClockFault(_ClockFault):
    """Makes wall clocks jump, which Jepsen calls `bump`.

    On a host with its own kernel, the monotonic clock never jumps, but `drift` also affects it, and so the
    timers. On a shared kernel, waits, the monotonic clock and file times stay right. There, a Go program that
    restarts during the fault sees the true time for its first few milliseconds."""

    name = "clock"
    summary = "skew wall clocks by 4 ms to 4 minutes in either direction, then reset them"
    kinds: ClassVar = _kind("clock-bump", Amount((JUMP,)))
    end = "clock-reset"
    abilities = (Clock,)

    async def invoke(self, op: Op, cluster: Clock) -> Evidence:
        if op.f == self.end:
            return await cluster.reset()
        return await cluster.bump(msgspec.convert(op.value, Offsets).offsets_ms)

    def aim(self, f: str, target: Target, seed: int) -> Op:
        offsets_ms = self._each(target, seed, draw_offset_ms)
        return nemesis_op(f, Offsets(target.target, offsets_ms))


class Strobes(msgspec.Struct, frozen=True):
    target: str
    deltas_ms: dict[str, int]
    period_ms: int


class StrobeFault(_ClockFault):
    """The period is the same for all nodes."""

    name = "strobe"
    summary = "make wall clocks jump back and forth by up to 4 minutes, up to 1000 times a second"
    kinds: ClassVar = _kind("strobe", Amount((JUMP, Measure("PERIOD_MS", 1, 10_000)), needed=2))
    end = "strobe-end"
    abilities = (Strobe,)

    async def invoke(self, op: Op, cluster: Strobe) -> Evidence:
        if op.f == self.end:
            return await cluster.reset()
        strobes = msgspec.convert(op.value, Strobes)
        return await cluster.strobe(strobes.deltas_ms, strobes.period_ms)

    def aim(self, f: str, target: Target, seed: int) -> Op:
        deltas_ms = self._each(target, seed, draw_offset_ms)
        period_ms = int(asked_or(draw_period_ms(fork(seed, "period")), self._asked, 1))
        return nemesis_op(f, Strobes(target.target, deltas_ms, period_ms))


class Rates(msgspec.Struct, frozen=True):
    target: str
    rates_ppm: dict[str, int]


class DriftFault(_ClockFault):
    name = "drift"
    summary = "let wall clocks run up to 8 % too fast or too slow, then reset them"
    kinds: ClassVar = _kind("drift", Amount((Measure("RATE_PPM", -RATE_PPM_MAX, RATE_PPM_MAX),)))
    end = "drift-end"
    abilities = (Drift,)

    async def invoke(self, op: Op, cluster: Drift) -> Evidence:
        if op.f == self.end:
            return await cluster.reset()
        return await cluster.drift(msgspec.convert(op.value, Rates).rates_ppm)

    def aim(self, f: str, target: Target, seed: int) -> Op:
        rates = self._each(target, seed, draw_rate_ppm)
        return nemesis_op(f, Rates(target.target, rates))


def draw_offset_ms(seed: int, max_skew_s: float = MAX_SKEW_S) -> int:
    """Between 4 ms and `max_skew_s` in either direction; every power of two is equally likely."""
    most_ms = round(max_skew_s * 1000)
    low = 1 << EXPONENT_MIN + uniform_int(fork(seed, "exponent"), (most_ms - 1).bit_length() - EXPONENT_MIN)
    magnitude = min(low + uniform_int(fork(seed, "magnitude"), low), most_ms)
    return -magnitude if uniform_int(fork(seed, "sign"), 2) else magnitude


def draw_period_ms(seed: int) -> int:
    """Between 1 ms and 1 s; every power of two is equally likely."""
    low = 1 << uniform_int(fork(seed, "exponent"), PERIOD_EXPONENT_MAX)
    return low + uniform_int(fork(seed, "magnitude"), low)


def draw_rate_ppm(seed: int, max_skew_s: float = MAX_SKEW_S) -> int:
    """Between 10 and at most 81,920 ppm in either direction; every doubling is equally likely."""
    doublings = min(int(max_skew_s / DRIFT_S * 1e6 / 10).bit_length(), RATE_EXPONENT_MAX)
    magnitude = 10 << uniform_int(fork(seed, "exponent"), doublings)
    return -magnitude if uniform_int(fork(seed, "sign"), 2) else magnitude
