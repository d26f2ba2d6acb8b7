"""Stores with one defect each, which the workloads must find in one short run."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.bundled_store.sim.cluster import SimCluster, SimOptions
from stormcellar.harness.core.interfaces.cluster import NotSent, Session
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.store.core.data import siblings
from stormcellar.store.core.messages import (
    Body,
    Cas,
    ChangeElements,
    Delete,
    Done,
    Failed,
    Found,
    FoundElements,
    FoundSiblings,
    Get,
    Increment,
    Put,
    Response,
    Siblings,
)
from stormcellar.store.core.node import Node
from stormcellar.store.core.replica import ACCEPTOR, DATA
from tests.support.judged import judged

LIN = "linearizable"


class Lying:
    """A `Session` with a defective coordinator."""

    def __init__(self, sound: Session, node: str) -> None:
        self.sound = sound
        self.node = node
        self.changes = 0
        self.told: dict[str, Response] = {}

    async def request(self, body: Body, timeout_s: float) -> Response:
        return await self.sound.request(body, timeout_s)

    async def close(self) -> None:
        await self.sound.close()


class AcknowledgesBeforeItWrites(Lying):
    """Skips one write in ten."""

    async def request(self, body: Body, timeout_s: float) -> Response:
        if isinstance(body, Cas | ChangeElements | Delete | Increment | Put):
            self.changes += 1
            if self.changes % 10 == 0:
                return Done(0)
        return await super().request(body, timeout_s)


class ComparesNothing(Lying):
    """Executes a cas as a put, so concurrent changes happen twice, or are undone."""

    async def request(self, body: Body, timeout_s: float) -> Response:
        if isinstance(body, Cas) and body.value is not None:
            body = Put(body.key, body.value, body.level)
        return await super().request(body, timeout_s)


class CountsTwice(Lying):
    """Repeats an increment at once, as if the first had been lost."""

    async def request(self, body: Body, timeout_s: float) -> Response:
        response = await super().request(body, timeout_s)
        self.changes += isinstance(body, Increment)
        if isinstance(body, Increment) and isinstance(response, Done) and self.changes % 10 == 0:
            return await super().request(body, timeout_s)
        return response


class ReadsWhatItReadBefore(Lying):
    """n2 caches the answers to reads, and repeats them."""

    async def request(self, body: Body, timeout_s: float) -> Response:
        if not isinstance(body, Get) or self.node != "n2":
            return await super().request(body, timeout_s)
        if body.key not in self.told:
            response = await super().request(body, timeout_s)
            if isinstance(response, Failed):
                return response
            self.told[body.key] = response
        return self.told[body.key]


class RemovesNothing(Lying):
    """Acknowledges removals from a list in a register without executing them."""

    async def request(self, body: Body, timeout_s: float) -> Response:
        if isinstance(body, Cas) and body.expect is not None and len(body.value or b"") < len(body.expect):
            return Done(0)
        return await super().request(body, timeout_s)


class SpoilsAByte(Lying):
    """Changes the first byte of every set that is read, and of one other answer in twenty. Some workloads
    read their set only at the end."""

    async def request(self, body: Body, timeout_s: float) -> Response:
        response = await super().request(body, timeout_s)
        self.changes += 1
        match response:
            case FoundElements(_, elements):
                return replace(response, elements=tuple(map(_spoilt, elements)))
            case _ if self.changes % 20:
                return response
            case Found(_, value) if value:
                return replace(response, value=_spoilt(value))
            case FoundSiblings(_, values, _) if values:
                return replace(response, values=tuple(map(_spoilt, values)))
        return response


def _spoilt(value: bytes) -> bytes:
    return b"\x80" + value[1:]


class ForgetsWhatItKept(Node):
    """A killed node has lost the clients' writes when it runs again."""

    def __init__(self, *made_of: Any) -> None:
        super().__init__(*made_of)
        for family in (DATA, ACCEPTOR):
            for key in self.journal.scan(family, family + "\x01", 100_000):
                self.journal.put(key, None)


def found(
    run_dir: Path,
    workload: str,
    level: str,
    lying: Callable[[Session, str], Session] = Lying,
    faults: str = "partition,kill",
    make: Any = Node,
    seed: int = 1,
) -> dict[str, Verdict]:
    cached: dict[Any, Any] = {}

    class Broken(SimCluster):
        async def connect(self, node: str) -> Any:
            session: Any = lying(await super().connect(node), node)
            if lying is ReadsWhatItReadBefore:  # the node's cache outlives a client's connection
                session.told = cached
            return session

    plan = Plan(
        workload=workload,
        level=level,
        faults=tuple(faults.split(",")),
        time_limit_s=3,
        fault_interval_s=1,
        rate=100,
        concurrency=10 if lying is ReadsWhatItReadBefore else 5,  # few clients seldom read again
        seed=seed,
    )
    whole = judged(plan, run_dir, make=make, options=SimOptions(core=PACE), cluster=Broken)
    return {part.checker: part for part in whole.parts}


def is_convicted_by(checker: str, run_dir: Path, *arguments: Any, **keywords: Any) -> bool:
    """A short run does not always meet a flaw, and each change of the store shifts the runs that do."""
    runs = (found(run_dir / str(seed), *arguments, **keywords, seed=seed) for seed in range(1, 21))
    return any(checker in convicts(parts) for parts in runs)


def convicts(parts: dict[str, Verdict]) -> set[str]:
    return {name for name, part in parts.items() if part.status is Status.INVALID}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("workload", "level", "lying", "by"),
    [
        ("kv", LIN, AcknowledgesBeforeItWrites, "linearizable"),
        ("kv", "quorum", AcknowledgesBeforeItWrites, "staleness"),
        ("set", LIN, AcknowledgesBeforeItWrites, "set"),
        ("set", "one", AcknowledgesBeforeItWrites, "set"),
        ("set-full", "one", AcknowledgesBeforeItWrites, "set-full"),
        ("counter", "one", AcknowledgesBeforeItWrites, "counter"),
        ("queue", LIN, AcknowledgesBeforeItWrites, "queue"),
        ("cart", "one", AcknowledgesBeforeItWrites, "carts"),
        ("unique-ids", LIN, AcknowledgesBeforeItWrites, "unique-ids"),
        ("monotonic", LIN, AcknowledgesBeforeItWrites, "monotonic"),
        ("set", LIN, ComparesNothing, "set"),
        ("counter", LIN, ComparesNothing, "counter"),
        ("queue", LIN, ComparesNothing, "queue"),
        ("unique-ids", LIN, ComparesNothing, "unique-ids"),
        ("counter", "one", CountsTwice, "counter"),
        ("cart", LIN, RemovesNothing, "carts"),
        ("kv", LIN, SpoilsAByte, "linearizable"),
        ("set", "one", SpoilsAByte, "set"),
        ("set-full", "one", SpoilsAByte, "set-full"),
        ("counter", LIN, SpoilsAByte, "stats"),
        ("queue", LIN, SpoilsAByte, "stats"),
        ("cart", "one", SpoilsAByte, "stats"),
        ("cart", LIN, SpoilsAByte, "stats"),
        ("sessions", LIN, SpoilsAByte, "sessions"),
        ("monotonic", LIN, SpoilsAByte, "stats"),
        ("unique-ids", LIN, SpoilsAByte, "stats"),
        ("kv", LIN, ReadsWhatItReadBefore, "linearizable"),
        ("kv", "quorum", ReadsWhatItReadBefore, "staleness"),
        ("set", LIN, ReadsWhatItReadBefore, "last-reads"),
        ("set-full", "quorum", ReadsWhatItReadBefore, "set-full"),
        ("counter", "quorum", ReadsWhatItReadBefore, "counter"),
        ("cart", "quorum", ReadsWhatItReadBefore, "carts"),
        ("sessions", LIN, ReadsWhatItReadBefore, "sessions"),
        ("monotonic", LIN, ReadsWhatItReadBefore, "monotonic"),
    ],
)
def test_broken_coordinator_is_found(
    workload: str, level: str, lying: Callable[[Session, str], Session], by: str, tmp_path: Path
) -> None:
    assert is_convicted_by(by, tmp_path, workload, level, lying)


class ShowsAnEmptySet(Lying):
    """n2 does not have the elements of sets."""

    async def request(self, body: Body, timeout_s: float) -> Response:
        response = await super().request(body, timeout_s)
        if self.node == "n2" and isinstance(response, FoundElements):
            return replace(response, elements=())
        return response


@pytest.mark.slow
@pytest.mark.parametrize(
    ("workload", "lying"),
    [
        ("kv", ReadsWhatItReadBefore),
        ("set", ShowsAnEmptySet),
        ("set-full", ReadsWhatItReadBefore),
        ("counter", ReadsWhatItReadBefore),
        ("cart", ReadsWhatItReadBefore),
        ("sessions", ReadsWhatItReadBefore),
        ("monotonic", ReadsWhatItReadBefore),
    ],
)
def test_lagging_node_at_end(workload: str, lying: Callable[[Session, str], Session], tmp_path: Path) -> None:
    assert "last-reads" in convicts(found(tmp_path, workload, "one", lying, "partition"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("workload", "level", "by"),
    [
        ("unique-ids", LIN, "unique-ids"),
        ("queue", LIN, "queue"),
        ("set", LIN, "set"),
        ("kv", LIN, "linearizable"),
        ("kv", "quorum", "convergence"),
        ("set", "quorum", "set"),
        ("counter", "quorum", "counter"),
    ],
)
def test_forgetful_replicas_are_found(workload: str, level: str, by: str, tmp_path: Path) -> None:
    """Identifiers, for example, begin again."""
    assert by in convicts(found(tmp_path, workload, level, faults="kill:all", make=ForgetsWhatItKept))


@pytest.mark.slow
def test_merge_that_drops_siblings_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def the_later(a: Siblings, b: Siblings) -> Siblings:
        return a if a.stamp >= b.stamp else b

    monkeypatch.setattr(siblings, "sync", the_later)
    assert is_convicted_by("carts", tmp_path, "cart", "one", faults="partition")


class SilentAboutOneKey(Lying):
    """No coordinator ever answers a read of one key."""

    async def request(self, body: Body, timeout_s: float) -> Response:
        if isinstance(body, Get) and body.key.endswith("1"):
            raise NotSent("it is out of order")
        return await super().request(body, timeout_s)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("workload", "level"),
    [("kv", LIN), ("kv", "one"), ("set-full", "one"), ("counter", "one"), ("sessions", LIN)],
)
def test_unreadable_keys_are_unknown(workload: str, level: str, tmp_path: Path) -> None:
    part = found(tmp_path, workload, level, SilentAboutOneKey, "pause")["last-reads"]
    assert part.status is Status.UNKNOWN, part
    assert "no client read" in part.summary
