"""Consistency levels: the number of replicas that answer a read or a write, or a single order of all
operations.

With R + W > N a read sees every completed write (Gifford 1979). That is not linearizability: writes that
reached only some replicas, and clock skew, are still visible. A sloppy level also counts fallback nodes
(Dynamo, section 4.6): it stays available, but a read may miss a completed write.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple

NAMES = {
    "one": "the first replica that responds (R=1, W=1); available wherever one replica is reachable",
    "quorum": "a majority of the replicas reads and writes (R+W>N); last write wins",
    "all": "every replica reads and writes (R=N, W=N)",
    "linearizable": "one order of all operations on a key, by CASPaxos; the only level that has cas",
}
"""The named levels with a line of help. `r=R,w=W` covers the rest; all but linearizable may end in
`SLOPPY`."""

SLOPPY = ",sloppy"
"""Fallback nodes accept writes for replicas that do not answer, and hand them over later."""

ALLOWED = "one, quorum, all, r=R,w=W with 1 <= R, W <= replicas (each also with ,sloppy), or linearizable"

_EXPLICIT = re.compile(r"(?:r=(\d{1,3}))?(?:(?:(?<=\d),|^)w=(\d{1,3}))?", re.ASCII)


class LevelError(ValueError):
    """An unknown level. The message contains it and the allowed levels."""


class Level(NamedTuple):
    """`reads` and `writes`: the number of replicas that must answer; for `linearizable` a majority."""

    reads: int
    writes: int
    linearizable: bool = False
    sloppy: bool = False


@lru_cache(maxsize=1024)
def parse_level(spec: str, replication: int) -> Level:
    """The level `spec` for `replication` replicas. A missing part of `r=R,w=W` is a majority. Raises
    `LevelError`."""
    majority = replication // 2 + 1
    strict = spec.removesuffix(SLOPPY)
    sloppy = strict != spec
    match strict:
        case "one":
            return Level(1, 1, sloppy=sloppy)
        case "quorum":
            return Level(majority, majority, sloppy=sloppy)
        case "all":
            return Level(replication, replication, sloppy=sloppy)
        case "linearizable" if not sloppy:
            return Level(majority, majority, linearizable=True)
    found = _EXPLICIT.fullmatch(strict) if strict else None
    if found is None:
        raise LevelError(f"level {spec!r} is not one of: {ALLOWED}")
    reads, writes = (majority if count is None else int(count) for count in found.groups())
    if not (1 <= reads <= replication and 1 <= writes <= replication):
        raise LevelError(f"level {spec!r} needs 1 <= R, W <= {replication}, the number of replicas")
    return Level(reads, writes, sloppy=sloppy)
