"""The settings of one run, which its seed chooses."""

from __future__ import annotations

import random
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from stormcellar.store.core.options import MS, SECOND, Options
from stormcellar.store.core.pages import PAGE_BYTES
from tests.support.cold_runs import GRACE_S

SHARED_REQUESTS: Final = (
    *("read", "put", "delete", "add", "compare", "create", "expiring", "stale-read", "listing"),
    *("read-all", "write-all", "transaction", "two-phase", "revisions"),
    *("redis-command", "redis-transaction", "redis-script", "redis-pipeline"),
)
OTHER_CLIENTS: Final = ("convergent", "watches", "streams", "cold-keys")
FAULTS: Final = (
    *("crash", "stop", "partition", "freeze", "pause", "disconnect", "deafness"),
    *("wipe", "full-disk", "rot", "clock"),
)
COMMANDS: Final = (
    "members",
    "remove-frozen",
    "resolve",
    "maintenance",
    "configuration",
    "mistakes",
    "rescue",
    "upgrade",
)
NEED_COLD_KEYS: Final = frozenset({"mistakes", "rescue", "upgrade"})
FOR_EVER: Final = 3_600 * SECOND
QUIET_TIMERS: Final = {
    "probe_nanos": 0,
    "stale_nanos": 0,
    "scrub_nanos": 0,
    "compare_nanos": 200 * MS,
    "register_grace_nanos": 500 * MS,
}


@dataclass(frozen=True)
class Swarm:
    """`keys` are shared at a time. With `separate_promises` and few `page_bytes`, small values are stored and
    sent as large ones are. A run that `is_quiet` has few faults and little background work, so that it can
    afford many more episodes."""

    requests: tuple[str, ...]
    features: frozenset[str]
    nodes: int
    keys: int
    options: Options
    loss: float
    duplicates: float
    early_timers: float
    disk_weight: int
    separate_promises: bool
    page_bytes: int
    uses_numbers: bool
    is_quiet: bool

    @property
    def steps(self) -> int:
        return 60 if self.is_quiet else 24

    def __str__(self) -> str:
        enabled = ", ".join([*self.requests, *sorted(self.features)])
        return f"{self.nodes} nodes, {self.keys} shared keys: {enabled}"

    @property
    def keeps_weak_writes(self) -> bool:
        """Whether even a write is safe that only one node has, perhaps as a hint."""
        destroying = {"wipe", "rot", "members", "remove-frozen", *NEED_COLD_KEYS}
        return self.features.isdisjoint(destroying) and self.options.hint_life_nanos > SECOND


def swarm_of(seed: int) -> Swarm:
    draw = random.Random(f"mixed {seed}")
    is_quiet = draw.random() < 0.35
    features = _few_features(draw) if is_quiet else _features(draw)
    needs_ports = draw.random() < 0.4
    kinds = [kind for kind in SHARED_REQUESTS if needs_ports or not kind.startswith("redis")]
    requests = draw.sample(kinds, draw.choice((3, 4, 6, len(kinds))))
    requests += [draw.choice(kinds[-4:]), "redis-pipeline"] if needs_ports else []
    options = _options(draw, features)
    return Swarm(
        requests=tuple(sorted({*requests, draw.choice(("put", "add", "write-all", "transaction"))})),
        features=features,
        nodes=draw.choice((3, 4, 5, 5, 5) if is_quiet else (3, 3, 4, 5, 5)),
        keys=draw.choice((1, 2, 2, 4, 4) if needs_ports else (1, 2, 2, 2, 3)),
        options=replace(options, **QUIET_TIMERS) if is_quiet else options,
        loss=draw.choice((0.0, 0.0, 0.02, 0.05)),
        duplicates=draw.choice((0.0, 0.02, 0.3)),
        early_timers=draw.choice((0.0, 0.002) if "cold-keys" in features else (0.0, 0.002, 0.02, 0.1)),
        disk_weight=draw.choice((0, 2, 2)),
        separate_promises=draw.random() < 0.25,
        uses_numbers=draw.random() < 0.4,
        is_quiet=is_quiet,
        page_bytes=draw.choice((PAGE_BYTES, PAGE_BYTES, 300)),
    )


def _few_features(draw: random.Random) -> frozenset[str]:
    cheap = [name for name in (*FAULTS, *COMMANDS) if name not in NEED_COLD_KEYS]
    return frozenset([*draw.sample(cheap, draw.choice((0, 1, 2))), *draw.choice(((), ("freeze",)))])


def _features(draw: random.Random) -> frozenset[str]:
    """Cold keys take long, so they are rarer. Their clients rely on right clocks."""
    share = draw.choice((0.1, 0.25, 0.5))
    features = {name for name in (*FAULTS, *COMMANDS) if draw.random() < share}
    features |= {name for name in OTHER_CLIENTS if draw.random() < (0.2 if name == "cold-keys" else 0.35)}
    if "cold-keys" in features:
        return frozenset({*features, "members"} - {"clock"})
    return frozenset(features - NEED_COLD_KEYS)


def _options(draw: random.Random, features: frozenset[str]) -> Options:
    """Tombstones must outlast every message and hint, so they stay if a machine may freeze for long. The
    operator's mistakes are only noticed with the usual gossip."""
    is_cold = "cold-keys" in features
    keeps_tombstones = "remove-frozen" in features or (not is_cold and draw.random() < 0.4)
    is_cramped = draw.random() < 0.3
    return Options(
        probe_nanos=SECOND if is_cold else draw.choice((0, 0, 300 * MS, SECOND, 10 * SECOND)),
        compare_nanos=draw.choice((SECOND, 2 * SECOND) if is_cold else (200 * MS, 200 * MS, SECOND)),
        scrub_nanos=draw.choice((0, 0, 5 * SECOND)),
        stale_nanos=draw.choice((0, 200 * MS)),
        tombstone_grace_nanos=FOR_EVER if keeps_tombstones else GRACE_S * SECOND,
        register_grace_nanos=draw.choice((200 * MS, 200 * MS, SECOND)),
        hint_life_nanos=FOR_EVER // 2 if keeps_tombstones else SECOND,
        hints_max=draw.choice((2, 1000, 1000)),
        page_max=draw.choice((3, 8, 1000)),
        names_max=draw.choice((2, 3)) if is_cramped else 64,
        outcomes_max=2 if is_cramped else 1000,
    )
