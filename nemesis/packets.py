"""Faults of the packets that a node sends to its peers: delay, loss, duplication, reordering, corruption, low
rate.

The kinds and the middle of the drawn ranges are those of jepsen.nemesis.combined, which fixes every parameter
(50 ms, 20 %, 1 Mbit/s). Its correlations are left out.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import ClassVar, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.interfaces.cluster import Evidence, PacketConditions, Packets
from stormcellar.harness.core.interfaces.fault import Effect, FaultSpec, HostNeed
from stormcellar.nemesis.amounts import FRACTION, Amount, Measure, asked_or
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.targets import Target

DELAYS_MS: Final = (10, 20, 50, 100, 200)
FRACTIONS: Final = (0.05, 0.1, 0.2, 0.3, 0.4)
RATES_KBIT: Final = (250, 500, 1000, 2000, 4000)
DELAY: Final = Measure("DELAY_MS", 1, 2000)


def _delay(asked: Sequence[float], seed: int) -> PacketConditions:
    delay_ms = asked_or(choice(seed, DELAYS_MS), asked)
    return PacketConditions(delay_ms=delay_ms, jitter_ms=asked_or(delay_ms / 5, asked, 1))


def _reorder(asked: Sequence[float], seed: int) -> PacketConditions:
    return PacketConditions(
        delay_ms=asked_or(choice(fork(seed, "delay"), DELAYS_MS), asked, 1),
        reorder=asked_or(choice(fork(seed, "fraction"), FRACTIONS), asked),
    )


def _fraction(asked: Sequence[float], seed: int) -> float:
    return asked_or(choice(seed, FRACTIONS), asked)


def _rate(asked: Sequence[float], seed: int) -> PacketConditions:
    return PacketConditions(rate_kbit=int(asked_or(choice(seed, RATES_KBIT), asked)))


CONDITIONS: Final[dict[str, Callable[[Sequence[float], int], PacketConditions]]] = {
    "delay": _delay,
    "loss": lambda asked, seed: PacketConditions(loss=_fraction(asked, seed)),
    "duplicate": lambda asked, seed: PacketConditions(duplicate=_fraction(asked, seed)),
    "reorder": _reorder,
    "corrupt": lambda asked, seed: PacketConditions(corrupt=_fraction(asked, seed)),
    "rate": _rate,
}
"""By kind: the conditions, given the amounts that the user sets and a seed for the others."""


def _kind(amount: Amount, *needs: HostNeed) -> FaultKind:
    targets = ("one", "minority", "majority", "all")
    return FaultKind("packets", Effect.DEGRADED, targets, frozenset(needs), amount)


class Shaped(Target, frozen=True):
    kind: str
    conditions: PacketConditions = msgspec.field(name="behaviour")


class PacketsFault(Fault):
    """Degrades the packets that the target sends to other nodes. In the simulator, a corrupted message counts
    as lost. On hosts, all kinds but `loss` replace the kernel's default queue, so they are refused on a host
    that has another one."""

    name = "packets"
    summary = (
        "delay, lose, duplicate, reorder or corrupt packets between nodes, or limit their rate; then stop"
    )
    # The limits are those of what hosts can measure: an overtaken delay shows in the median of all rounds.
    kinds: ClassVar = {
        "delay": _kind(Amount((DELAY, Measure("DEVIATION_MS", 0, 2000))), HostNeed.HTB, HostNeed.NETEM),
        "loss": _kind(FRACTION, HostNeed.IPTABLES, HostNeed.IPTABLES_STATISTIC),
        "duplicate": _kind(FRACTION, HostNeed.HTB, HostNeed.NETEM),
        "reorder": _kind(
            Amount((Measure("FRACTION", 0.001, 0.4, whole=False), DELAY)), HostNeed.HTB, HostNeed.NETEM
        ),
        "corrupt": _kind(FRACTION, HostNeed.HTB, HostNeed.NETEM),
        "rate": _kind(Amount((Measure("RATE_KBIT", 100, 10_000),)), HostNeed.HTB),
    }
    end = "packets-end"
    abilities = (Packets,)

    def __init__(self, nodes: Sequence[str], spec: FaultSpec | None = None) -> None:
        super().__init__(nodes, spec)
        if self._spec.kind == "delay" and len(self._asked) == 2 and self._asked[1] > self._asked[0]:
            raise ValueError(f"{self._spec}: the deviation is more than the delay")

    async def invoke(self, op: Op, cluster: Packets) -> Evidence:
        if op.f == self.end:
            return await cluster.unshape()
        shaped = msgspec.convert(op.value, Shaped)
        return await cluster.shape(tuple(shaped.nodes), shaped.conditions)

    def inject(self, seed: int) -> Op:
        return self.draw("packets", next(iter(self._targets.values())), seed)  # `aim` draws the kind

    def aim(self, f: str, target: Target, seed: int) -> Op:
        kind = choice(fork(seed, "kind"), tuple(self._targets))
        conditions = CONDITIONS[kind](self._asked, fork(seed, "behaviour"))
        return nemesis_op(f, Shaped(target.target, target.nodes, kind, conditions))
