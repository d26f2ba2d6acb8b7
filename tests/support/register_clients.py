"""Clients of registers on a `RandomDriver`, and whole random runs with them."""

from __future__ import annotations

import random
from typing import Any

from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import CasRegister
from stormcellar.checkers.verdict import Status
from stormcellar.store.core.messages import (
    Body,
    Cas,
    Create,
    Created,
    Delete,
    Done,
    Failed,
    Found,
    Get,
    Layout,
    NewKey,
    Put,
    Response,
)
from stormcellar.store.core.node import Node
from stormcellar.store.core.options import MS, Options
from tests.support.random_driver import MakeNode, RandomDriver
from tests.support.random_members import RandomMembers

KEYS = ("a", "b", "c", "d")
FORGETFUL_GRACE_NANOS = 60 * MS


class RegisterClients:
    """Clients that read, write unique values and cas on one key, with the history of their operations."""

    def __init__(self, cluster: RandomDriver, level: str, key: str = "k", cas: bool = True) -> None:
        self.cluster, self.level, self.key = cluster, level, key
        self.history: list[Op] = []
        self.counts = {"ok": 0, "fail": 0, "info": 0}
        self.kinds = ["read", "write", "cas"] if cas else ["read", "write"]
        """The kinds of operations; "delete" is a write of None, and "create" a cas from None in bulk."""
        self._last_value = 0
        self._latest = 0

    def invoke(self, node: str | None = None, f: str | None = None) -> None:
        """One new client sends one operation to one node, both random unless given."""
        cluster = self.cluster
        kind = f or cluster.rng.choice(self.kinds)
        self._last_value += 1
        new, old = self._last_value, self._latest
        value: object = {"write": new, "cas": [old, new], "create": [None, new]}.get(kind)
        op = Op(
            index=len(self.history),
            time=cluster.now,
            process=self._last_value,
            f={"delete": "write", "create": "cas"}.get(kind, kind),
            key=self.key,
            value=value,
        )
        self.history.append(op)
        bodies: dict[str, Body] = {
            "read": Get(self.key, self.level),
            "write": Put(self.key, b"%d" % new, self.level),
            "create": Create((NewKey(self.key, b"%d" % new),)),
            "delete": Delete(self.key, self.level),
            "cas": Cas(self.key, b"%d" % old, b"%d" % new, self.level),
        }
        node = node or cluster.rng.choice(cluster.names)
        cluster.ask(node, bodies[kind], lambda response: self._completed(op, response))

    def _completed(self, op: Op, response: Response | None) -> None:
        kind, value = "ok", op.value
        if (
            response is None
            or (isinstance(response, Failed) and response.code in ("timeout", "contended"))
            or (isinstance(response, Created) and not all(response.confirmed))
        ):
            kind = "info"
        elif isinstance(response, Failed):
            kind = "fail"
        elif isinstance(response, Found):
            value = None if response.value is None else int(response.value)
            self._latest = value or self._latest
        self.counts[kind] += 1
        self.history.append(
            replace(op, index=len(self.history), time=self.cluster.now, type=kind, value=value)  # type: ignore[arg-type]
        )

    def is_linearizable(self) -> bool:
        return Linearizable(CasRegister()).check(self.history).status is Status.VALID


def run_registers(
    seed: int, level: str, operations: int, crashes: float = 0.05, **options: Any
) -> RegisterClients:
    """Operations, a few at a time, on a cluster in which nodes crash with the probability `crashes` after
    each."""
    cluster = RandomDriver(seed, **options)
    clients = RegisterClients(cluster, level, cas=level == "linearizable")
    for _ in range(operations):
        clients.invoke()
        for _ in range(cluster.rng.choice((0, 0, 5, 60))):
            cluster.advance()
        if cluster.rng.random() < crashes:
            victims = cluster.names if cluster.rng.random() < 0.25 else [cluster.rng.choice(cluster.names)]
            for name in victims:
                cluster.crash(name)
    while cluster.advance():
        pass
    return clients


class MembershipRun:
    """Clients of a few registers, and writes at quorum of keys that are written once, while members change
    and nodes crash. At the end all nodes run, and all keys are read."""

    def __init__(
        self, seed: int, make: MakeNode = Node, nodes: int = 4, replication: int = 3, **options: Any
    ) -> None:
        self.cluster = RandomDriver(seed, nodes, replication, make=make, **options)
        self.rng = self.cluster.rng
        self.clients = [RegisterClients(self.cluster, "linearizable", key) for key in KEYS]
        self.written: dict[str, bytes] = {}
        """The acknowledged writes at quorum."""
        self.members = RandomMembers(self.cluster)
        self.lost: list[str] = []
        self._writes = 0

    def run(
        self,
        operations: int = 60,
        *,
        crashes: float = 0.03,
        blackouts: float = 0.01,
        wipes: float = 0.0,
        moves: float = 0.06,
    ) -> None:
        """The probabilities are per operation. In a blackout all nodes crash at once."""
        cluster, rng = self.cluster, self.rng
        cluster.run_until(lambda: len(cluster.serving()) == len(cluster.names))
        for _ in range(operations):
            rng.choice(self.clients).invoke()
            self._write_once()
            for _ in range(rng.choice((0, 5, 40, 200))):
                cluster.advance()
            chance = rng.random()
            running = [name for name in cluster.names if name not in cluster.stopped]
            if chance < crashes:
                cluster.crash(rng.choice(running))
            elif chance < crashes + wipes and self.members.tolerates_a_wipe():
                cluster.wipe(rng.choice(cluster.newest().names))
            if rng.random() < blackouts:
                for name in running:
                    cluster.crash(name)
            if rng.random() < moves:
                self.members.change()
            if rng.random() < 0.05:
                self.members.stop_or_restart()
        self.members.settle()
        for clients in self.clients:
            self._final_read(clients)
        self.lost = [key for key, value in self.written.items() if self._read(key, "quorum") != value]

    def _write_once(self) -> None:
        self._writes += 1
        key, value = f"w{self._writes}", b"%d" % self._writes

        def done(response: Response | None) -> None:
            if isinstance(response, Done):
                self.written[key] = value

        self.cluster.ask(self.rng.choice(self.cluster.names), Put(key, value, "quorum"), done)

    def _final_read(self, clients: RegisterClients) -> None:
        value = self._read(clients.key, "linearizable")
        at = len(clients.history)
        op = Op(index=at, time=self.cluster.now, process=1 << 30, f="read", key=clients.key, value=None)
        completed = replace(
            op, index=at + 1, time=self.cluster.now, type="ok", value=None if value is None else int(value)
        )
        clients.history += [op, completed]

    def _read(self, key: str, level: str) -> bytes | None:
        owners = self.cluster.newest().names
        for _ in range(50):
            response = self.cluster.call(self.rng.choice(owners), Get(key, level))
            if isinstance(response, Found):
                return response.value
        raise AssertionError(f"{key} cannot be read: {response}")


def forgetful_node(
    name: str, first: Layout | None, boot: int, records: Any, rng: random.Random, options: Options
) -> Node:
    """A node that drops deleted registers after a fraction of a second."""
    node = Node(name, first, boot, records, rng, options)
    node._collector._grace, node._collector._period = FORGETFUL_GRACE_NANOS, 10 * MS
    return node


class ForgetfulRun(MembershipRun):
    """A run with many deletions on forgetful nodes."""

    def __init__(self, seed: int, **options: Any) -> None:
        super().__init__(seed, forgetful_node, **options)
        for clients in self.clients:
            clients.kinds = ["read", "write", "cas", "delete", "delete"]

    @property
    def forgotten(self) -> int:
        return sum([node._collector._forgotten[True] for node in self.cluster.nodes.values()])
