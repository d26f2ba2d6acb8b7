"""Makes a run follow its script.

The gate does no I/O. Whatever carries the steps tells it of each one, and asks whether that step must wait:
the simulator's network, the relay between real processes, or the hook in a copy of a test's process.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol

from stormcellar.harness.core.interleaving.naming import Named, Names
from stormcellar.harness.core.interleaving.turns import Key, Moment, Turn
from stormcellar.harness.statements.step import Step

SHOWN_NS: Final = 1_000_000
"""A shorter hold is not worth a mention in a report."""
LOCK_CHECK_NS: Final = 20_000_000
"""A step that has had no response for this long may be waiting for a lock."""

WaitsForLock = Callable[[Step], bool]
"""Asks the database whether a statement without a response is waiting for a lock."""
LockProbe = Callable[[], WaitsForLock]
"""Is called when a hold begins, so it can see which locks the held operation has."""


class Clock(Protocol):
    """Nanoseconds from any origin."""

    @property
    def now(self) -> int: ...
    def at(self, time: int, act: Callable[[], None], /) -> None: ...


class Held(NamedTuple):
    step: Step
    since_ns: int
    release: Callable[[], None]


class Gate:
    """A gate without turns only names the steps.

    `on_cue` is called when an operation may start. `on_start` gets the position of each invocation in the
    history, with the stops of its threads."""

    def __init__(self, turns: Sequence[Turn] = ()) -> None:
        self.names = Names(turn.step for turn in turns if turn.step)
        self.on_cue: Callable[[], None] = lambda: None
        self.on_start: Callable[[int, Sequence[Turn]], None] = lambda position, stops: None
        self.stops = [turn for turn in turns if turn.turn == "stop"]
        self.watches_variables = any(turn.turn == "watch" for turn in turns)
        self._turns = [turn for turn in turns if turn.turn not in ("stop", "watch")]
        self._places = {turn.key: place for place, turn in enumerate(self._turns)}
        self._place = 0
        self._since_ns = 0
        """The time at which the turn before the current one was over."""
        self._alarm_ns = -1
        self._occurred: set[Key] = set()
        self._overdue: list[Turn] = []
        self._held: dict[Key, Held] = {}
        self._sent: list[Step] = []
        """The steps that may be waiting for a lock."""
        self._clock: Clock | None = None
        self._probe: LockProbe | None = None
        self._waits_for_lock: WaitsForLock | None = None
        self._is_advancing = False

    def begin(self, clock: Clock, probe: LockProbe | None = None) -> None:
        """A held operation may have a lock that another one needs, so the script skips a turn that is
        blocked. It takes a turn for blocked when its `wait_ns` are over, or as soon as the `probe` says
        so."""
        self._clock, self._since_ns, self._probe = clock, clock.now, probe
        self._advance()

    def end(self) -> None:
        """Lets everything pass from now on."""
        self._place = len(self._turns)
        for key in list(self._held):
            self._release(key)

    @property
    def is_over(self) -> bool:
        return self._place == len(self._turns)

    def missed(self) -> list[Turn]:
        """The turns of steps that the run never sent."""
        return [turn for turn in self._turns if turn.step and turn.key not in self._occurred]

    def late(self) -> list[Turn]:
        """The turns of steps that only came after the script had given up on them, although it held nothing.
        What was meant to happen during their holds has happened before."""
        return [turn for turn in self._overdue if turn.key in self._occurred]

    # Operations --------------------------------------------------------------------------------------

    def may_start(self, operation: int) -> bool:
        place = self._places.get(("start", operation, None), -1)
        return place < self._place or (place == self._place and self._is_due())

    def started(self, operation: int, position: int) -> None:
        """`position` is that of the invocation in the history."""
        self.names.operations[position] = operation
        self.on_start(position, [stop for stop in self.stops if stop.operation == operation])
        self._occur(("start", operation, None))

    def ended(self, operation: int) -> None:
        self._occur(("end", operation, None))

    # Steps -------------------------------------------------------------------------------------------

    def holds_request(self, steps: Sequence[Step], release: Callable[[], None]) -> bool:
        """Takes the steps of one write. If it returns True, the write must wait until `release` is called,
        which may happen at once."""
        if self._probe is not None:
            self._sent += steps
        named = [(step, found) for step in steps if (found := self.names.request(step))]
        return self._holds(named, "sent", "request", release)

    def holds_response(self, steps: Iterable[Step], release: Callable[[], None]) -> bool:
        named = [(step, found) for step in steps for found in self.names.response(step)]
        return self._holds(named, "answered", "response", release)

    def _holds(
        self,
        named: Sequence[tuple[Step, Named]],
        arrival: Moment,
        passage: Moment,
        release: Callable[[], None],
    ) -> bool:
        """A write with several steps, such as a pipeline, passes in the first of their turns."""
        if not self._turns or self._clock is None:
            return False
        self._occurred.update((arrival, *name) for _, name in named)
        keys: dict[Key, Step] = {(passage, *name): step for step, name in named}
        waiting = [key for key in keys if self._places.get(key, -1) >= self._place]
        first = min(waiting, key=self._places.__getitem__, default=None)
        self._occurred.update(keys.keys() - {first})
        if first is not None:
            if self._probe is not None:
                self._waits_for_lock = self._probe()
            self._held[first] = Held(keys[first], self._clock.now, release)
        self._advance()
        return first is not None

    # The order ---------------------------------------------------------------------------------------

    def _occur(self, key: Key) -> None:
        self._occurred.add(key)
        self._advance()

    def _is_due(self) -> bool:
        return (
            self._clock is not None and self._clock.now >= self._since_ns + self._turns[self._place].pause_ns
        )

    def _advance(self) -> None:
        if (clock := self._clock) is None or self._is_advancing:
            return
        self._is_advancing = True
        while self._place < len(self._turns):
            turn = self._turns[self._place]
            due_ns = self._since_ns + turn.pause_ns
            if clock.now < due_ns:
                self._wake_at(clock, due_ns)
                break
            if turn.key in self._held:
                self._release(turn.key)
            elif turn.turn == "start" and turn.key not in self._occurred:
                self.on_cue()
            has_ended = ("end", turn.operation, None) in self._occurred
            is_over = turn.turn == "pause" or turn.key in self._occurred or has_ended
            end_ns = due_ns + turn.wait_ns
            if not is_over and clock.now < end_ns and not self._is_blocked(turn, clock.now):
                checks_locks = self._held and self._waits_for_lock
                self._wake_at(clock, min(end_ns, clock.now + LOCK_CHECK_NS) if checks_locks else end_ns)
                break
            if turn.step and not (is_over or self._held):
                self._overdue.append(turn)
            self._place, self._since_ns = self._place + 1, clock.now
            if self.is_over or turn.turn == "start":  # which may start at any time from now on
                self.on_cue()
        self._is_advancing = False

    def _is_blocked(self, turn: Turn, now_ns: int) -> bool:
        """Whether the operation of this turn waits for a lock while the script holds a step."""
        if not self._held or self._waits_for_lock is None:
            return False
        self._sent = [step for step in self._sent if step.answered_ns is None]
        for step in self._sent:
            operation = None if step.operation is None else self.names.operations.get(step.operation)
            if operation == turn.operation and step.arrived_ns is not None:
                return now_ns - step.arrived_ns >= LOCK_CHECK_NS and self._waits_for_lock(step)
        return False

    def _wake_at(self, clock: Clock, time_ns: int) -> None:
        if time_ns != self._alarm_ns:
            self._alarm_ns = time_ns
            clock.at(time_ns, partial(self._wake, time_ns))

    def _wake(self, time_ns: int) -> None:
        if time_ns == self._alarm_ns:
            self._advance()

    def _release(self, key: Key) -> None:
        held = self._held.pop(key)
        self._occurred.add(key)
        if (
            self._clock is not None
            and not held.step.mishap
            and (held_ns := self._clock.now - held.since_ns) >= SHOWN_NS
        ):
            what = "held" if key[0] == "request" else "the response was held"
            held.step.interference = f"{what} for {held_ns / 1e6:,.0f} ms"
        held.release()
