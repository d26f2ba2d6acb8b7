"""Faults of single requests while all nodes run: resets, delays, clients that leave, and cancelled tasks."""

from __future__ import annotations

from typing import ClassVar, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.seeded import choice, fork, uniform_int
from stormcellar.harness.core.interfaces.cluster import (
    Cancellation,
    Cluster,
    Disconnects,
    Evidence,
    Resets,
    Side,
    Slowness,
)
from stormcellar.harness.core.interfaces.fault import Effect, HostNeed
from stormcellar.nemesis.amounts import FRACTION, Amount, Measure, asked_or
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.targets import SIZES, Drawn, Target, draw_nodes, in_state

FRACTIONS: Final = (0.1, 0.3, 0.5)
DELAYS_MS: Final = (100, 300, 1200, 2500, 6000)
"""Each is a little longer than a popular timeout."""
DELAY: Final = Amount((Measure("DELAY_MS", 1, 30_000), *FRACTION.measures))
TARGETS: Final = ("one", "all")
_NFTABLES: Final = frozenset({HostNeed.NFTABLES})


class Struck(Target, frozen=True):
    fraction: float


class Slowed(Struck, frozen=True):
    delay_ms: int


class Cancelled(Struck, frozen=True):
    seed: int
    """Chooses the operations and their `await`s."""


def _kind(f: str, words: str, amount: Amount = FRACTION, targets: tuple[str, ...] = TARGETS) -> FaultKind:
    return FaultKind(f, Effect.DEGRADED, targets, amount=amount, words=words)


def _side(op: Op) -> Side:
    return "request" if op.f.endswith("request") else "response"


class _OfRequests(Fault):
    """Strikes a fraction of the requests."""

    def _fraction(self, seed: int, index: int = 0) -> float:
        return asked_or(choice(fork(seed, "fraction"), FRACTIONS), self._asked, index)

    def aim(self, f: str, target: Target, seed: int) -> Op:
        return nemesis_op(f, Struck(target.target, target.nodes, self._fraction(seed)))


class _OfConnections(_OfRequests):
    """Strikes the connections to nodes and to fakes alike."""

    strikes_fakes = True

    async def _choose(self, f: str, drawn: Drawn, cluster: Cluster) -> Op:
        if drawn.target not in SIZES or not (fakes := getattr(cluster, "fakes", ())):
            return await super()._choose(f, drawn, cluster)
        chosen = draw_nodes(drawn.target, self._nodes, drawn.seed, [*in_state(cluster, "up"), *fakes])
        return self.aim(f, Target(drawn.target, chosen), drawn.seed)


class ResetFault(_OfConnections):
    """Resets connections that the target accepts, except for those that it makes to itself.

    On hosts and in containers, only the client learns of a lost request, and the server keeps an idle
    connection, as it would behind a real firewall."""

    name = "reset"
    summary = "reset connections before a request arrives, or after it was carried out; then stop"
    kinds: ClassVar = {
        "request": _kind("reset-request", "losing requests in resets")._replace(needs=_NFTABLES),
        "response": _kind("reset-response", "losing responses in resets")._replace(needs=_NFTABLES),
    }
    end = "reset-end"
    abilities = (Resets,)

    async def invoke(self, op: Op, cluster: Resets) -> Evidence:
        if op.f == self.end:
            return await cluster.stop_resetting()
        struck = msgspec.convert(op.value, Struck)
        return await cluster.reset_connections(tuple(struck.nodes), _side(op), struck.fraction)


class SlowFault(_OfConnections):
    """Delays single requests or responses. TCP keeps the order of its data, so all that follows in the same
    direction of that connection waits, too."""

    name = "slow"
    summary = "delay some requests or responses for so long that timeouts expire; then stop"
    kinds: ClassVar = {
        "request": _kind("slow-request", "getting requests late", DELAY),
        "response": _kind("slow-response", "responding late", DELAY),
    }
    end = "slow-end"
    abilities = (Slowness,)

    def aim(self, f: str, target: Target, seed: int) -> Op:
        delay_ms = int(asked_or(choice(fork(seed, "delay"), DELAYS_MS), self._asked))
        return nemesis_op(f, Slowed(target.target, target.nodes, self._fraction(seed, 1), delay_ms))

    async def invoke(self, op: Op, cluster: Slowness) -> Evidence:
        if op.f == self.end:
            return await cluster.speed_up()
        slowed = msgspec.convert(op.value, Slowed)
        return await cluster.slow_down(tuple(slowed.nodes), _side(op), slowed.fraction, slowed.delay_ms)


class DisconnectFault(_OfRequests):
    """Closes the connections of the test's clients, and never those between nodes. A real server may read
    half a request and then the end of the stream, as with Toxiproxy's `limit_data`. Hosts need nftables and
    the kernel module `nfnetlink_log`."""

    name = "disconnect"
    summary = "let clients close their connections in the middle of requests; then stop"
    kinds: ClassVar = {
        "": _kind("disconnect", "losing clients during requests", targets=("all",))._replace(needs=_NFTABLES)
    }
    end = "disconnect-end"
    abilities = (Disconnects,)

    async def invoke(self, op: Op, cluster: Disconnects) -> Evidence:
        if op.f == self.end:
            return await cluster.stop_disconnecting()
        struck = msgspec.convert(op.value, Struck)
        return await cluster.disconnect_clients(tuple(struck.nodes), struck.fraction)


class CancelFault(_OfRequests):
    """Cancels an operation at one of its first waits, which may be deep inside a library. Its outcome is then
    unknown, and its error names the place."""

    name = "cancel"
    summary = "cancel async operations at a random await; then stop"
    kinds: ClassVar = {"": _kind("cancel", "with cancelled operations", targets=("all",))}
    end = "cancel-end"
    abilities = (Cancellation,)

    def aim(self, f: str, target: Target, seed: int) -> Op:
        choices = uniform_int(fork(seed, "choices"), 1 << 32)
        return nemesis_op(f, Cancelled(target.target, target.nodes, self._fraction(seed), choices))

    async def invoke(self, op: Op, cluster: Cancellation) -> Evidence:
        if op.f == self.end:
            return await cluster.stop_cancelling()
        asked = msgspec.convert(op.value, Cancelled)
        return await cluster.cancel_operations(tuple(asked.nodes), asked.fraction, asked.seed)
