"""Holding single threads of an unmodified server, as a busy scheduler might, to widen its races."""

from __future__ import annotations

from typing import ClassVar, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.seeded import fork
from stormcellar.harness.core.interfaces.cluster import Cluster, Evidence
from stormcellar.harness.core.interfaces.delays import BETWEEN_PLACES, DELAY, LONG, SHORT, TracesCode
from stormcellar.harness.core.interfaces.fault import Effect, FaultSpec, HostNeed, Trait
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.targets import Target

NEEDS: Final = frozenset({HostNeed.TRACER, HostNeed.BREAKPOINTS})


class Delay(Target, frozen=True, omit_defaults=True):
    seed: int
    places: tuple[str, ...] = ()


class DelayFault(Fault):
    """Holds threads behind unlocks, at the entries of functions, and before calls.

    A place is `FUNCTION:LINE`, or `FUNCTION#NUMBER` in a binary without lines, or a whole `FUNCTION`. If
    another build has no place on that line, its whole function is delayed. The kind `long` needs a system
    that survives `pause`. All holds end before the recovery is judged. Go's garbage collector would turn
    one hold into a pause, so the nodes get `GOGC=400` and a higher `GOMAXPROCS`, unless the user sets those.

    The server may fork, be stripped, or be started by a shell script, and may have up to 128 MiB of code.
    Shared libraries get no breakpoints. What was read from a binary is kept in
    `~/.cache/stormcellar/functions`. The share of functions that ran is a lower bound, because a run without
    a tracer is not watched."""

    name = DELAY
    summary = "hold single threads of a server in Go, C, C++ or Rust at random places in its code"
    kinds: ClassVar = {
        kind: FaultKind(f"delay-{kind}", Effect.DEGRADED, ("all",), NEEDS, words="delayed")
        for kind in (SHORT, LONG)
    }
    end = "delay-end"
    abilities = (TracesCode,)
    own_trait = Trait.DELAYS
    text_after_kind = "PLACES"

    def _parse(self, spec: FaultSpec) -> dict[str, tuple[str, ...]]:
        self._places = () if spec.amount is None else tuple(spec.amount.split(BETWEEN_PLACES))
        if "" in self._places:
            raise ValueError(
                f"{spec}: a place is missing; write FUNCTION or FUNCTION:LINE, with + between several"
            )
        return super()._parse(spec)

    @classmethod
    def applies(cls, cluster: Cluster) -> bool:
        """Only the search of real servers finds out beforehand whether their language allows it."""
        return False

    def aim(self, f: str, target: Target, seed: int) -> Op:
        return nemesis_op(f, Delay(target.target, target.nodes, fork(seed, "places") % 2**32, self._places))

    async def invoke(self, op: Op, cluster: TracesCode) -> Evidence:
        if op.f == self.end:
            return await cluster.server_code().end_delays()
        asked = msgspec.convert(op.value, Delay)
        return await cluster.server_code().delay(
            asked.nodes, op.f == self.kinds[LONG].f, asked.places, asked.seed
        )
