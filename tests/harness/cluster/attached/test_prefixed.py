from __future__ import annotations

from typing import Any

import trio

from stormcellar.harness.cluster.attached.prefixed import Prefixed
from stormcellar.harness.core.interfaces.calls import Call


class Echo:
    """Returns the arguments of each call."""

    async def call(self, call: Call, timeout_s: float) -> Any:
        return call.arguments[0] if call.method == "txn" else call.key

    async def close(self) -> None: ...


def test_prefix_of_single_key() -> None:
    assert trio.run(Prefixed(Echo(), "run-").call, Call("read", "k"), 1) == "run-k"


def test_transaction_has_its_own_keys() -> None:
    steps = [["r", "x", None], ["w", 1, 2]]
    assert trio.run(Prefixed(Echo(), "run-").call, Call("txn", None, (steps,)), 1) == steps
