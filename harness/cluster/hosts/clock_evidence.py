"""Determines whether a clock fault took effect on a node, from measurements.

If the system reports its own clock, and the change is large enough to show in it, that clock decides.
Otherwise, where the host's clock was changed, the change itself is enough, as all programs use that clock.
Where the kernel is shared, each daemon must have received the shifted time, and none of its programs may be
out of reach.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from stormcellar.harness.core.interfaces.cluster import UNREAD_CLOCK, ClusterError, Evidence

RIGHT_MS: Final = 5.0
"""A smaller offset after a reset counts as correct."""
EXACT_MS: Final = 0.5
BEYOND: Final = {
    "go": "{} is a Go program, in which the harness has not found the call that reads the clock",
    "go-architecture": "{} is a Go program, whose clock can only be shifted on x86-64",
    "go-late": "{} is a Go program that has started after the clock was changed",
    "go-memory": "{} is a Go program, and the kernel does not let the harness change its memory",
    "go-vdso": "{} is a Go program, and this kernel's vDSO is missing or has no room for another clock",
    "static": "{} has not loaded the clock library, as static binaries do not",
    "environment": "{} has not loaded the clock library, as its environment was cleared",
}
SILENT: Final = "{} has not asked the C library for the time, and the system does not tell it"
REMEDY: Final = "use hosts with clocks of their own, as with --cluster vagrant or --cluster ssh"


# The clocks of nodes, as reported by their systems ---------------------------------------------------------


class ClockReading(NamedTuple):
    """A node's own wall clock, compared with our monotonic clock: its lead, the lead's uncertainty, and the
    time of the measurement."""

    lead_ms: float
    within_ms: float
    at_ms: float


ReadingOrError = ClockReading | ClusterError | None
"""A measurement, or the reason why there is none. None: the system does not report its time, or does not
answer."""


def view(seconds: float, asked_ns: int, answered_ns: int) -> ClockReading:
    """From a node's answer, and the times of request and answer on our monotonic clock."""
    rough_ms = 500 if seconds == int(seconds) else 0.5
    at_ms = (asked_ns + answered_ns) / 2e6
    return ClockReading(seconds * 1000 + rough_ms - at_ms, (answered_ns - asked_ns) / 2e6 + rough_ms, at_ms)


def shows(answer: Answer, before: ReadingOrError, after: ReadingOrError) -> bool | None:
    """Whether the node's own clock moved by the measured amount; None if it cannot tell, or is too imprecise.
    A drifting clock also moves between the measurements and the change."""
    if not (isinstance(before, ClockReading) and isinstance(after, ClockReading)):
        return None
    drift = max(abs(answer.rate_ppm), abs(answer.was_ppm)) / 1e6
    allowed_ms = (
        before.within_ms + after.within_ms + EXACT_MS + drift * (after.at_ms - before.at_ms) + RIGHT_MS
    )
    if abs(after.lead_ms - before.lead_ms - answer.moved_ms) > allowed_ms:
        return False
    return True if abs(answer.moved_ms) > allowed_ms else None


def own_words(before: ReadingOrError, after: ReadingOrError) -> str:
    if isinstance(before, ClockReading) and isinstance(after, ClockReading):
        return f" ({after.lead_ms - before.lead_ms:+.0f} ms by its own clock)"
    error = next((one for one in (before, after) if isinstance(one, ClusterError)), None)
    return "" if error is None else f" (its own clock is not known: {error})"


# The fault agents' answers ---------------------------------------------------------------------------------


class _Clock(msgspec.Struct, frozen=True, kw_only=True):
    """`rate_ppm`: the present drift; `strobes`: whether it jumps. After a reset, `was_ppm`: the former drift,
    and `jumps`: the number of jumps."""

    rate_ppm: float = 0
    strobes: bool = False
    was_ppm: float = 0
    jumps: int = 0


class Daemon(msgspec.Struct, frozen=True):
    """`asked`: it received the shifted time. `beyond`: its programs that cannot, each with a key of
    `BEYOND`."""

    asked: bool
    beyond: dict[str, str]

    def why_not(self, name: str) -> list[str]:
        if self.beyond:
            return [BEYOND[why].format(program) for program, why in self.beyond.items()]
        return [] if self.asked else [SILENT.format(name)]


class ProcessClock(_Clock, frozen=True, kw_only=True):
    """The clock of a node's processes: its offset before and after. `daemons` are those that run."""

    before_ns: int
    after_ns: int
    daemons: dict[str, Daemon]

    @property
    def moved_ms(self) -> float:
        return (self.after_ns - self.before_ns) / 1e6

    @property
    def left_ms(self) -> float:
        return self.after_ns / 1e6


class HostClock(_Clock, frozen=True, kw_only=True):
    """A host's clock: its step, or its gain by a drift; or its offset before and after a reset. `keepers` are
    running programs that may correct it."""

    keepers: list[str] = []
    moved_ns: int = 0
    gained_ns: int = 0
    in_ns: int = 1
    was_ns: int = 0
    left_ns: int = 0

    @property
    def moved_ms(self) -> float:
        return (self.moved_ns + self.left_ns - self.was_ns) / 1e6

    @property
    def left_ms(self) -> float:
        return self.left_ns / 1e6


Answer = ProcessClock | HostClock


def was_wrong(answer: Answer) -> bool:
    """Whether a reset changed anything."""
    off_ms = max(abs(answer.moved_ms), abs(answer.left_ms))
    return off_ms >= EXACT_MS or bool(answer.jumps or answer.was_ppm)


def move_words(answer: Answer) -> str:
    words = f"{round(answer.moved_ms, 3):+.12g} ms"
    words += f" after {answer.jumps} jumps" if answer.jumps else ""
    words += f" after a drift of {answer.was_ppm:+,.6g} ppm" if answer.was_ppm else ""
    is_left = isinstance(answer, HostClock) and answer.left_ns
    return words + (f", {answer.left_ms:+.3f} ms left" if is_left else "")


# The rules -------------------------------------------------------------------------------------------------


class Effect(NamedTuple):
    """The effect of a change on one node. `took_effect` is None if nothing runs there that could notice
    it. The clock `is_unread` if none of the node's programs has got the changed time."""

    node: str
    detail: str
    took_effect: bool | None
    why: str = ""
    is_unread: bool = False


def effect(node: str, answer: Answer, is_up: bool, done: bool, own: bool | None, detail: str) -> Effect:
    """`done`: the clock has changed as requested. `own`: whether the node's own clock shows it, if known."""
    why = [] if done else ["the clock did not change as requested"]
    why += ["its own clock does not show it"] if own is False else []
    if isinstance(answer, ProcessClock):
        is_up = bool(answer.daemons)
        reasons = [reason for name, daemon in answer.daemons.items() for reason in daemon.why_not(name)]
        why += [*reasons, REMEDY] if reasons else []
    elif answer.keepers:
        detail += f", while {', '.join(answer.keepers)} there may set it right"
    if done and (own or (is_up and not why)):
        return Effect(node, detail, True)
    is_unread = isinstance(answer, ProcessClock) and not any(one.asked for one in answer.daemons.values())
    return Effect(node, detail, False if why else None, "; ".join(why), done and is_unread)


def evidence(what: str, effects: Sequence[Effect], explain: bool = True) -> Evidence:
    """A fault took effect if it did on every node that could notice it, and on at least one. `explain`: name
    the reason for each other node."""
    bits = [one.took_effect for one in effects if one.took_effect is not None]
    without: dict[str, list[str]] = {}
    for one in effects:
        if one.took_effect is False:
            without.setdefault(f": {one.why}" if explain else "", []).append(one.node)
    readings = [f"no effect on {', '.join(nodes)}{why}" for why, nodes in without.items()]
    if stopped := [one.node for one in effects if one.took_effect is None]:
        readings.append(f"not running: {', '.join(stopped)}")
    readings.append(f"{what}: {', '.join(one.detail for one in effects) or 'none'}")
    is_unread = explain and bits and all(one.is_unread for one in effects if one.took_effect is not None)
    return Evidence(bool(bits) and all(bits), "; ".join(readings), remedy=UNREAD_CLOCK if is_unread else "")
