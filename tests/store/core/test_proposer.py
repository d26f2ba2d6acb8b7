"""The promises that a proposer remembers."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from stormcellar.store.core import proposer
from stormcellar.store.core.messages import NO_BALLOT, Register
from stormcellar.store.core.options import QUIET
from stormcellar.store.core.procedure import Group
from stormcellar.store.core.proposer import Proposer, Quorums, Ready

QUORUMS = Quorums(1, (Group(("n1", "n2", "n3"), 2),))


def promised(value: bytes) -> Ready:
    return Ready(QUORUMS, (1, "n1"), Register(value, 1, ()))


def test_oldest_promises_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proposer, "READY_MAX", 4)
    monkeypatch.setattr(proposer, "READY_BYTES_MAX", 10)
    monkeypatch.setattr(proposer, "READY_VALUE_BYTES_MAX", 8)
    replica: Any = SimpleNamespace(acceptor=lambda key: SimpleNamespace(promised=NO_BALLOT))
    node: Any = SimpleNamespace(name="n1", now=0, options=QUIET)
    ready = Proposer(node, replica)

    def remembered(keys: str) -> str:
        found = {key: ready.take_ready(key, QUORUMS) for key in keys}
        for key, promise in found.items():
            if promise is not None:
                ready.keep_ready(key, promise)
        return "".join([key for key, promise in found.items() if promise is not None])

    for key in "abcde":
        ready.keep_ready(key, promised(b""))
    assert remembered("abcde") == "bcde"
    ready.keep_ready("b", promised(b"8 bytes."))
    ready.keep_ready("f", promised(b"two"))
    assert remembered("bcdef") == "f", "there is no room for the value of b, the latest one before"
