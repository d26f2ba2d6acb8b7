"""The choices that make up a replicated system, with its clients and its description."""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from typing import Literal

NEVER = inf


@dataclass(frozen=True)
class Design:
    """The defaults are the plainest choices, towards which a failure is shrunk."""

    nodes: int = 3
    shards: int = 1

    # Replication
    waits_s: float = 0
    """How long a leader without a majority holds back its responses. It is 0 for asynchronous replication,
    and `NEVER` for synchronous replication. Anything between falls back, as MySQL's does."""
    lag_s: float = 0.2
    """The interval at which asynchronous followers copy the leader's log."""

    # Elections
    timeout_s: float = 3
    """Followers elect a new leader once they have not heard from the old one for this long."""
    lease_s: float = NEVER
    """A leader refuses requests once it has not heard from a majority for this long."""
    warm_up_s: float = 0
    """A new leader refuses requests for this long."""
    lingers_s: float = 0
    """A deposed leader steps down this long after it has seen its successor, and drops what only it has."""
    restarts: Literal["as it was", "as a follower", "empty"] = "as it was"
    start_s: float = 0.2
    broken: tuple[str, ...] = ()
    """These nodes never serve again after a kill."""

    # Requests
    holds_s: float = 0
    """Unless it is 0, followers forward requests, and hold them this long while they know no leader."""
    cold_read_s: float = 0
    """The time for reading a key that is not among the most recent ones, which slows the final reads down."""
    compaction: Literal["sound", "drops from memory"] = "sound"
    """What the fault `compact` does. A restart brings back the entries that it has dropped."""
    refusal: str = "not the leader"

    # Clients
    clients: Literal["own node", "ask on connecting", "ask each time", "shared cache", "first leader"] = (
        "own node"
    )
    """How a client finds its server. All but the first kind ask the nodes who leads. With a shared cache,
    even a new client stays with a leader until that refuses, as if it went through a proxy. The last kind
    takes the first node that claims to lead, as libpq does with several hosts."""
    names_server: bool = True
    """Whether the client says who has responded, with `via`."""

    # The description
    primaries: Literal["claims", "has followers", "winner", "none"] = "claims"
    """It names each node that claims to lead, or only those that have had followers lately, or only the
    winner of the last election."""
    stale_s: float = 0
    """The age of the news about that winner."""
    health: Literal["follows", "responds"] = "follows"

    @property
    def node_names(self) -> tuple[str, ...]:
        return tuple(f"n{number}" for number in range(1, self.nodes + 1))

    @property
    def hides_its_leader(self) -> bool:
        """Whether even new clients stay with a deposed leader, and nothing says who leads or who responds.
        Its history then equals that of a sound system without any leader, so all that we can do is warn."""
        is_mute = self.primaries == "none" and not self.names_server
        return is_mute and self.clients in ("shared cache", "first leader")

    @property
    def has_complete_description(self) -> bool:
        return self.primaries != "none" and self.names_server
