"""What the levels of the bundled store promise under the faults of a run."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from stormcellar.harness.bundled_store.library import LEASE_S
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.levels import parse_level
from stormcellar.nemesis.base import Fault
from stormcellar.store.client.leases import TRUSTED
from stormcellar.store.core.data.streams import CHUNK, chunk_key
from stormcellar.workloads.by_name import WEAK, Expected
from stormcellar.workloads.level_workload import LINEARIZABLE, quorums_overlap
from stormcellar.workloads.transactions import APART, STRICT


def expected(plan: Plan, faults: Sequence[type[Fault]]) -> Expected:
    destroys = any(fault.loses_copies for fault in faults)
    level = parse_level(plan.level, plan.replication)
    keeps = not destroys or (level.writes > 1 and not level.sloppy)
    right_clocks = not any(fault.skews_clocks for fault in faults)
    judged = _judged_level(plan, faults)
    overlap = quorums_overlap(judged, plan.replication) and right_clocks and keeps
    strict = plan.level == LINEARIZABLE
    ways = dict(setting.split("=", 1) for setting in ("commit=consensus", *plan.set))
    commit = ways["commit"] if strict else APART
    return Expected(
        judged,
        plan.replication,
        plan.analysis_limit_s,
        STRICT,
        keeps,
        keeps_writes=strict or overlap,
        quorums=True,
        commit=commit,
        right_clocks=right_clocks,
        lease_s=TRUSTED * LEASE_S if right_clocks else 0.0,
        chunk_keys=_chunk_keys,
    )


def _judged_level(plan: Plan, faults: Iterable[type[Fault]]) -> str:
    """The level whose promise the bundled store keeps under these faults. An owner that was replaced while it
    was away may serve a minority's reads and writes until it learns of that."""
    level, others = parse_level(plan.level, plan.replication), plan.replication // 2
    is_minority = min(level.reads, level.writes) + others < plan.replication
    changes = any(fault.changes_members for fault in faults)
    return WEAK if changes and is_minority and not level.sloppy else plan.level


def _chunk_keys(stream: str, events: int) -> list[str]:
    return [chunk_key(stream, version) for version in range(1, events, CHUNK)]
