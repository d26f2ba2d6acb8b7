"""Random runs in which members change, nodes crash, stop and lose their disks, and messages are lost,
duplicated and reordered. Registers stay linearizable, and no write acknowledged at quorum is lost."""

from __future__ import annotations

from typing import Any

import pytest

from stormcellar.store.core.messages import Done
from tests.support.register_clients import MembershipRun
from tests.support.seeds import seeds

SEEDS = seeds(8)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("run", "options"),
    [
        ({}, {}),
        ({"crashes": 0.1, "blackouts": 0.03}, {}),
        ({"wipes": 0.08}, {}),
        ({}, {"loss": 0.1, "duplicates": 0.1}),
        ({}, {"nodes": 6, "replication": 5}),
        ({"moves": 0.2}, {"nodes": 3, "replication": 2}),
        ({"moves": 0.1}, {"replication": 1}),
    ],
    ids=["ordinary", "crashes", "lost disks", "lossy", "five replicas", "restless", "one replica"],
)
def test_no_loss_while_ownership_moves(run: dict[str, Any], options: dict[str, Any]) -> None:
    ok = written = moves = reached = 0
    for seed in SEEDS:
        voyage = MembershipRun(seed, **options)
        voyage.run(**run)
        assert all(clients.is_linearizable() for clients in voyage.clients), seed
        assert voyage.lost == [], seed
        ok += sum(clients.counts["ok"] for clients in voyage.clients)
        written += len(voyage.written)
        moves += voyage.cluster.newest().epoch // 2
        reached += sum(isinstance(response, Done) for response in voyage.members.responses)
    assert ok > len(SEEDS) * 15
    assert written > len(SEEDS) * 20
    assert moves > len(SEEDS)
    assert reached > 0
