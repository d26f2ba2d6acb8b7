"""The wall clock of a simulated node: the true time plus an offset, a drift and a strobe, computed at each
read.

The monotonic clock of every node is that of the simulated world, which no fault changes.
"""

from __future__ import annotations

from typing import Final

from stormcellar.harness.core.world.world import MS, SECOND

EPOCH_NS: Final = 1_700_000_000 * SECOND
"""The date at the start of the simulation (2023-11-14 UTC)."""
PPM_MAX: Final = 1_000_000


class WallClock:
    def __init__(self, epoch_ns: int = EPOCH_NS) -> None:
        """`epoch_ns`: the true time at the start of the simulation."""
        self._base = self._epoch = epoch_ns
        self._ppm = 0
        self._drifts_since = 0
        self._delta = 0
        self._period = 0
        self._strobes_since = 0

    def read(self, now: int) -> int:
        """Nanoseconds since 1970, at least 0, at the virtual time `now`."""
        if self._ppm or self._period:
            return max(0, self._base + now + self._drifted(now) + self._strobed(now))
        return max(0, self._base + now)

    def offset_ms(self, now: int) -> float:
        """The offset from the true time; positive if the clock is ahead."""
        return (self.read(now) - self._epoch - now) / MS

    def bump(self, offset_ms: int) -> None:
        self._base += offset_ms * MS

    def drift(self, ppm: int, now: int) -> None:
        """Sets the rate from `now` on: microseconds gained each second. The time gained before stays."""
        if not -PPM_MAX < ppm <= PPM_MAX:
            raise ValueError(f"a clock drifts by more than {-PPM_MAX} and up to {PPM_MAX} ppm, not by {ppm}")
        self._base += self._drifted(now)
        self._ppm, self._drifts_since = ppm, now

    def strobe(self, delta_ms: int, period_ms: int, now: int) -> None:
        """Adds `delta_ms` at `now`, removes it `period_ms` later, and so on."""
        if period_ms <= 0:
            raise ValueError(f"the period of a strobe must be 1 ms or more, not {period_ms}")
        self._delta, self._period, self._strobes_since = delta_ms * MS, period_ms * MS, now

    def jumps(self, now: int) -> int:
        """The number of jumps since the strobe began."""
        return (now - self._strobes_since) // self._period + 1 if self._period else 0

    def is_right(self, now: int) -> bool:
        """Whether it shows the true time, without a drift or a strobe."""
        return not (self._ppm or self._period or self.offset_ms(now))

    def reset(self) -> None:
        self._base = self._epoch
        self._ppm = self._period = 0

    def _drifted(self, now: int) -> int:
        return (now - self._drifts_since) * self._ppm // 1_000_000

    def _strobed(self, now: int) -> int:
        return self._delta if self.jumps(now) % 2 else 0
