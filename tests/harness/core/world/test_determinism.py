"""The seed determines every input and effect of every node, with their times, whatever `PYTHONHASHSEED` is.
`python -m tests.harness.cluster.sim.test_determinism SEED` prints their digest."""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
from unittest.mock import patch

import pytest

from stormcellar.store.core.machine import Effect, Input
from stormcellar.store.core.node import Node
from tests.support.storm import Storm


def digest(seed: int) -> str:
    seen = hashlib.sha256()
    step = Node.step

    def traced(node: Node, event: Input, now: int, wall: int) -> list[Effect]:
        effects = step(node, event, now, wall)
        seen.update(repr((node.name, now, wall, event, effects)).encode())
        return effects

    with patch.object(Node, "step", traced):
        storm = Storm(seed, membership=False)
    assert storm.faults["kill"]
    assert storm.faults["pause"]
    assert storm.faults["cut"]
    return seen.hexdigest()


def in_a_process(seed: int, hash_seed: int) -> str:
    env = os.environ | {"PYTHONHASHSEED": str(hash_seed)}
    command = [sys.executable, "-m", __name__, str(seed)]
    return subprocess.run(command, env=env, check=True, capture_output=True, text=True).stdout.strip()


@pytest.mark.real
def test_trace_depends_on_seed_alone() -> None:
    trace = digest(5)
    assert trace == in_a_process(5, hash_seed=4321)
    assert trace != digest(6)


if __name__ == "__main__":
    print(digest(int(sys.argv[1])))
