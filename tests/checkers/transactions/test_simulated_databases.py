"""A database that implements an isolation level in the textbook way has this level, and no stronger one."""

from __future__ import annotations

import pytest

from stormcellar.checkers.history import pair
from stormcellar.checkers.transactions.check import Transactions
from stormcellar.checkers.transactions.models import MODELS
from tests.support.isolation.brute_force import satisfied
from tests.support.isolation.clients import run
from tests.support.isolation.databases import (
    Causal,
    Database,
    DirtyWrites,
    ParallelSnapshotIsolation,
    ReadAtomic,
    ReadCommitted,
    ReadUncommitted,
    Serializable,
    SessionSerializable,
    SessionSnapshotIsolation,
    SnapshotIsolation,
    StrictSerializable,
    StrongSnapshotIsolation,
    TwoPhaseLocking,
)

LEVELS = [
    (DirtyWrites, "", "read-committed"),
    (ReadUncommitted, "strong-read-uncommitted", "read-committed"),
    (ReadCommitted, "strong-read-committed", "read-atomic"),
    (ReadAtomic, "strong-read-atomic", "causal"),
    (Causal, "causal", "parallel-snapshot-isolation"),
    (ParallelSnapshotIsolation, "strong-session-parallel-snapshot-isolation", "snapshot-isolation"),
    (SnapshotIsolation, "snapshot-isolation", "strong-session-snapshot-isolation"),
    (SessionSnapshotIsolation, "strong-session-snapshot-isolation", "strong-snapshot-isolation"),
    (StrongSnapshotIsolation, "strong-snapshot-isolation", "serializable"),
    (Serializable, "serializable", "strong-session-serializable"),
    (SessionSerializable, "strong-session-serializable", "strict-serializable"),
    (StrictSerializable, "strict-serializable", ""),
    (TwoPhaseLocking, "strict-serializable", ""),
]
"""Each database, its level and one that it does not have."""


EVERY = pytest.mark.parametrize(
    ("database", "level", "stronger"), LEVELS, ids=[each.__name__ for each, _, _ in LEVELS]
)
VERBS = pytest.mark.parametrize("verb", ["append", "w"])


@pytest.mark.slow
@EVERY
@VERBS
def test_level_by_brute_force(database: type[Database], level: str, stronger: str, verb: str) -> None:
    missing = False
    for seed in range(150):
        held = satisfied(pair(run(database, seed, verb, transactions=5)))
        assert not level or MODELS[level] in held, seed
        missing = missing or (bool(stronger) and MODELS[stronger] not in held)
    assert missing == bool(stronger)


@pytest.mark.slow
@EVERY
@VERBS
def test_level_by_checker(database: type[Database], level: str, stronger: str, verb: str) -> None:
    fails = False
    for seed in range(4):
        history = run(database, seed, verb, transactions=300 if verb == "append" else 100)
        breaks = [MODELS[each] for each in Transactions().check(history).details["breaks"]]
        assert not level or not any(MODELS[level].implies(each) for each in breaks), seed
        fails = fails or any(MODELS[stronger].implies(each) for each in breaks if stronger)
    assert fails == bool(stronger)


@pytest.mark.slow
@pytest.mark.parametrize("database", [SnapshotIsolation, Serializable, SessionSerializable])
def test_old_snapshots_in_long_histories(database: type[Database]) -> None:
    """Registers do not show the order of writes, so the checker has to find one."""
    history = run(database, 3, "w", transactions=900, clients=8, keys="abcdefghij")
    level = next(level for each, level, _ in LEVELS if each is database)
    assert level in Transactions().check(history).details["holds"]


def test_dirty_writes_to_lists() -> None:
    """Registers do not show the order of unfinished writes."""
    histories = (run(DirtyWrites, seed, "append", transactions=5) for seed in range(150))
    assert any(not satisfied(pair(history)) for history in histories)
