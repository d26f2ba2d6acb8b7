"""The limits of `harness check`: --time-limit, and the memory that is there or --memory-limit."""

from __future__ import annotations

import math
import os
import resource
import sys
import time
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.history import HistoryError, Op
from stormcellar.checkers.limits import ENDED, Room, limited, reason
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.hosts.agent.linux.memory import memory

WHOLE_SHARE: Final = 0.7
BEGINNING_SHARE: Final = 0.9
"""The parts of the remaining time for the check of the whole history, and then for that of its beginning."""
BEGINNING: Final = 1000
"""The number of events that are tried first."""
PRECISION: Final = 16
"""The length of the valid beginning is exact up to this part of it."""
FREE_SHARE: Final = 0.95
"""The part of the free memory that a check may take."""
SPARE_BYTES: Final = 32 << 20
"""A check ends when less memory than this is left."""
MS: Final = 1_000_000
UNLIMITED: Final = sys.maxsize
_STATM: Final = Path("/proc/self/statm")


@dataclass
class MemoryRoom:
    """`resident` and `virtual`: the most that this process may have, or `UNLIMITED`."""

    resident: int
    virtual: int
    source: str

    def left(self) -> int:
        virtual, resident = _used()
        return min(self.resident - resident, self.virtual - virtual)


def memory_room(limit: int | None, processes: int = 1) -> MemoryRoom:
    """`limit`: that of the user, in bytes. Without one, `processes` of them share the free memory."""
    address_space, _ = resource.getrlimit(resource.RLIMIT_AS)
    virtual = UNLIMITED if address_space == resource.RLIM_INFINITY else address_space
    if limit is not None:
        room = MemoryRoom(limit, virtual, "--memory-limit")
    else:
        try:
            free = int(memory().available * FREE_SHARE) // processes
            room = MemoryRoom(_used()[1] + free, virtual, "free memory")
        except (OSError, KeyError):  # no Linux
            room = MemoryRoom(UNLIMITED, virtual, "ulimit -v")
    if room.left() == virtual - _used()[0]:
        room.source = "ulimit -v"
    return room


def resident_bytes() -> int:
    return _used()[1]


def _used() -> tuple[int, int]:
    """The virtual and the resident memory of this process."""
    try:
        pages = _STATM.read_text().split()
    except OSError:
        most = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss  # in bytes on macOS
        return most, most
    size = os.sysconf("SC_PAGE_SIZE")
    return int(pages[0]) * size, int(pages[1]) * size


@dataclass
class Limits:
    """Those of one file. `ended`: the limit that ended the check of the whole history. `known`: a verdict to
    which only a part is missing, for the case that a limit is reached before that."""

    seconds: float | None
    room: Room
    ended: str = ""
    known: Verdict | None = None
    _begun: float = field(default_factory=time.monotonic)
    _is_out_of_time: bool = False

    @property
    def remedy(self) -> str:
        """What to change about the limit that `ended` the check."""
        if self._is_out_of_time:
            return "a larger --time-limit lets the check continue"
        if self.room.source == "free memory":
            return "more free memory or fewer --jobs let the check continue"
        return f"a larger {self.room.source} lets the check continue"

    def over(self) -> str:
        """The limit that was reached, or empty."""
        return self._over(self._at(1))

    def check(self, checker: Checker, history: list[Op]) -> Verdict:
        """The verdict, early enough to judge the beginning of the history if it is unknown."""
        until = self._at(WHOLE_SHARE)

        def over() -> str:
            self.ended = self._over(until) or self.ended
            return self.ended

        try:
            with limited(over):
                return checker.check(history)
        except ENDED as ended:
            self.ended = reason(ended)
            return Verdict(checker.name, Status.UNKNOWN, "undecided")

    def unfinished(self, checker: str, ended: BaseException) -> Verdict:
        """The verdict if `ended` stopped the check. Only a violation is certain then."""
        if self.known is None:
            return Verdict(checker, Status.UNKNOWN, reason(ended))
        if self.known.status in (Status.INVALID, Status.UNKNOWN):
            return self.known
        summary = f"{self.known.summary}; {reason(ended)} before everything was checked"
        return replace(self.known, status=Status.UNKNOWN, summary=summary)

    def with_beginning(
        self, verdict: Verdict, history: list[Op], checker: Checker, proves_violations: bool
    ) -> Verdict:
        """An unknown verdict with the longest beginning of the history that `checker` finds valid; or the
        violation that it finds there, if that `proves_violations` of the whole history."""
        fine, open_ = verdict.details.get("fine_events", 0), len(history)
        self.known = _known(verdict, self.ended, fine, history)
        with suppress(*ENDED, HistoryError), limited(partial(self._over, self._at(BEGINNING_SHARE))):
            while open_ - fine > max(fine // PRECISION, 1):
                size = min(max(2 * fine, BEGINNING), (fine + open_) // 2)
                part = checker.check(history[:size])
                if part.status is Status.INVALID and proves_violations:
                    self.known = part
                    break
                if part.status in (Status.VALID, Status.VACUOUS):
                    fine = size
                    self.known = _known(verdict, self.ended, fine, history)
                else:
                    open_ = size
        return self.known

    def _at(self, share: float) -> float:
        """The moment at which that share of the time that is left will be over."""
        now = time.monotonic()
        return math.inf if self.seconds is None else now + share * (self._begun + self.seconds - now)

    def _over(self, until: float) -> str:
        if time.monotonic() >= until:
            self._is_out_of_time |= not self.ended
            return f"the time limit of {self.seconds:g} s was reached"
        if self.room.left() < SPARE_BYTES:
            return f"the memory limit was reached ({self.room.source})"
        return ""


def _known(verdict: Verdict, ended: str, fine: int, history: list[Op]) -> Verdict:
    """An unknown verdict on a history whose first `fine` events are valid."""
    text = "" if ended in verdict.summary else f"{ended}; "
    text += f"the first {fine:,} of {len(history):,} events are valid"
    if fine and (time_ns := history[fine - 1].time) >= MS:
        text += f", until {time_ns / 1e9:.3f} s"
    details = {**verdict.details, "ended": ended, "fine_events": fine}
    return replace(verdict, summary=f"{verdict.summary}; {text}", details=details)
