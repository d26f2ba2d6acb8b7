"""Options of a node's background protocols. Times are nanoseconds."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec import Struct

MS: Final = 1_000_000
SECOND: Final = 1_000_000_000


class Options(Struct, frozen=True, kw_only=True):
    """`address` is the one that peers use for this node; `peers` maps the names of known nodes to addresses;
    `seeds` are addresses of nodes without known names."""

    address: str = ""
    peers: Mapping[str, str] = {}
    seeds: tuple[str, ...] = ()
    has_lost_data: bool = False
    """The node has damaged records, in place or set aside. It may join a cluster, but not found one."""

    probe_nanos: int = 1 * SECOND
    """SWIM's protocol period; 0: no gossip."""
    compare_nanos: int = 10 * SECOND
    """The interval between anti-entropy comparisons with another replica; 0: none."""
    scrub_nanos: int = 24 * 3600 * SECOND
    """The duration of a whole scrub; 0: none."""
    stale_nanos: int = 200 * MS
    """The interval at which replicas compare linearizable registers for stale reads; 0: no stale reads."""
    tombstone_grace_nanos: int = 24 * 3600 * SECOND
    """The minimum age at which tombstones are dropped."""
    register_grace_nanos: int = 40 * SECOND
    """The shorter age for deleted registers, which applies once all nodes have been up for that long."""
    hint_life_nanos: int = 3 * 3600 * SECOND
    """Shorter than the tombstones' grace, as a hint must not bring back deleted data."""
    hints_max: int = 100_000
    hints_bytes_max: int = 1 << 30
    repair_bytes_per_second: int = 8 << 20
    """The rate limit of anti-entropy, and of hint delivery."""
    transfer_per_second: int = 50_000
    """The rate limit, in records, at which a new owner pulls."""
    page_max: int = 1 << 30
    """Limits every page and batch of the background protocols. Tests lower it to reach the second page.
    That only costs further steps, so a search may lower it, too, and still demand every guarantee."""
    page_divisor: int = 1
    """Divides all those sizes instead, so that a page still holds several batches."""
    names_max: int = 1 << 30
    """Limits the names of changes in a register. Tests lower it to fill that list. Requests then end as
    `contended` without any fault, so it is not for runs that judge availability."""
    outcomes_max: int = 1 << 30
    """Limits the outcomes of forwarded requests that an owner remembers. It is for the same tests, because a
    request that is overtaken by so many others gets no response."""
    requests_bytes_max: int = 256 << 20
    """Memory for requests in progress and the answers to them."""

    @property
    def register_memory_nanos(self) -> int:
        """For so long, a proposer relies on a deleted register that no acceptor has reported as forgotten."""
        return min(self.tombstone_grace_nanos, self.register_grace_nanos // 2)


QUIET: Final = Options(probe_nanos=0, compare_nanos=0, scrub_nanos=0, stale_nanos=0)
"""No background protocols: for tests of a single one."""
