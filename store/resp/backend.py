"""How the commands of a connection reach the store: through their own node, and within a deadline."""

from __future__ import annotations

from typing import Final, Literal, Protocol, TypeVar

import trio

from stormcellar.store.core.messages import Body, Failed, Response
from stormcellar.store.resp.errors import OWN_CODES, is_uncertain, of_failure, unavailable

TIMED_OUT: Final = "an earlier command of this pipeline has timed out"

R = TypeVar("R", bound=Response)
Effect = Literal["none", "written", "unknown", "unavailable"]
"""What a command has done. `unavailable`: nothing, for a reason that an outage can explain."""


class LocalNode(Protocol):
    async def ask(self, body: Body, timeout_s: float) -> Response: ...

    async def cluster_time_ms(self, timeout_s: float) -> int | Failed:
        """The time from which a TTL would count now."""

    async def reaches_majority(self, timeout_s: float) -> bool:
        """Whether this node serves, and most nodes respond to it now."""

    def fewest_copies(self) -> int:
        """The number of disks that have any acknowledged write, at least."""


class Owners(Protocol):
    """The other nodes, each of which makes the changes of some contended keys."""

    def note_conflict(self, key: str) -> None: ...

    def owner_of(self, key: str) -> str | None:
        """None: this node makes the next change of `key` itself."""

    async def forward(self, owner: str, work: bytes, timeout_s: float) -> bytes | Failed | None:
        """None if the owner has done nothing. After a failure, that is unknown."""


class Conflict(Exception):
    """Another client has changed or locked a key. Nothing has happened, so the command can run again."""


class Backend:
    """Each command has `timeout_s`, which should be less than its client waits, because clients repeat a
    command that gets no response.

    They often wait that long for a whole pipeline. So once a command has used up its time, the backend
    refuses the commands that were waiting behind it, with the reason `stall`. It `is_uncertain` if the latest
    write has an unknown outcome, and `has_failed` after any failure that an outage can explain."""

    def __init__(self, node: LocalNode, timeout_s: float) -> None:
        self._node = node
        self._timeout_s = timeout_s
        self._deadline = 0.0
        self.stall = ""
        self.is_uncertain = self.has_failed = False

    def begin(self) -> None:
        """Starts the time of a command, or of one page of a listing."""
        self._deadline = trio.current_time() + self._timeout_s

    def fork(self) -> Backend:
        """A backend with the same deadline, for work that may be shared with other connections."""
        forked = Backend(self._node, self._timeout_s)
        forked._deadline = self._deadline
        return forked

    def note(self, effect: Effect) -> None:
        """Takes over the effect of a command that has used another backend."""
        if effect in ("written", "unknown"):
            self.is_uncertain = effect == "unknown"
        if effect in ("unknown", "unavailable"):
            self.has_failed = True
            if trio.current_time() >= self.last_start:
                self.stall = TIMED_OUT

    @property
    def last_start(self) -> float:
        """No request begins after this time, because its outcome would probably be unknown."""
        return self._deadline - self._timeout_s / 4

    async def ask(self, body: Body, expected: type[R], writes: bool = False) -> R:
        """Raises `Conflict` or `Refused`."""
        response = await self._node.ask(body, self.left_s())
        if isinstance(response, expected):
            self.is_uncertain = self.is_uncertain and not writes
            return response
        assert isinstance(response, Failed), response
        raise self._error(response, writes)

    async def time_ms(self) -> int:
        now_ms = await self._node.cluster_time_ms(self.left_s())
        if isinstance(now_ms, Failed):
            raise self._error(now_ms, writes=False)
        return now_ms

    def left_s(self) -> float:
        """The time for the next request. Raises `Refused` if none may begin."""
        now = trio.current_time()
        if self.stall:
            raise unavailable(self.stall)
        if now >= self.last_start:
            self.stall, self.has_failed = TIMED_OUT, True
            raise unavailable("timed out, because the nodes are slow or other clients keep changing the keys")
        return self._deadline - now

    def _error(self, failed: Failed, writes: bool) -> Exception:
        if failed.code in ("mismatch", "locked"):
            return Conflict(failed.text)
        if trio.current_time() >= self.last_start:
            self.stall = TIMED_OUT
        self.has_failed = self.has_failed or failed.code not in OWN_CODES
        self.is_uncertain = self.is_uncertain or is_uncertain(failed, writes)
        return of_failure(failed, writes)
