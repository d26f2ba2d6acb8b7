"""Damage to the files of nodes that do not run: flipped bits, a truncated end, or older content.

Unless the user sets a target, all injections of a run strike the same node, so the other replicas stay
intact. That does not make every kind safe. A node that cannot notice its damage votes as if it had never
acknowledged the writes that it lost. If one of those writes is on only one other node of three, a quorum
without that node loses it, in a correct system, too.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, ClassVar, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import choice, fork, uniform_int
from stormcellar.harness.core.interfaces.cluster import Evidence, Files
from stormcellar.harness.core.interfaces.fault import Effect, FaultSpec
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.processes import start_again
from stormcellar.nemesis.schedule import fault_cycle
from stormcellar.nemesis.targets import SIZES, Target, nodes_of

COPYING: Final = frozenset({"roll-back", "restore"})
"""The kinds that need a snapshot."""
FRACTIONS: Final = (0.1, 0.5, 1.0)
"""Of the changed chunks, the part that is rolled back."""


class Damage(Target, frozen=True, omit_defaults=True):
    """The value of an injection. `files`: a pattern for the names of the files. `seed` draws the bits or
    chunks."""

    files: str = "*"
    seed: int = 0
    bits: int = 0
    bytes_lost: int = 0
    fraction: float = 0


class FilesFault(Fault):
    """`files:KIND=PATTERN@TARGET`. Links are not followed, and zeros at the end of a file count as free
    space.

    A damaged node that fails at its start stays down, because an empty node could break promises that it has
    made. Only a node of the bundled store is emptied instead."""

    name = "files"
    summary = "damage files of a node: flip bits, truncate, or put back old chunks or a whole old copy"
    kinds: ClassVar = {
        name: FaultKind(f"files-{name}", Effect.DAMAGED)
        for name in ("flip", "truncate", "roll-back", "restore")
    }
    end = "files-start"
    abilities = (Files,)
    preparations: ClassVar = {"files-snapshot": Effect.BRIEF}
    restarts_nodes = True
    loses_copies = True
    forgetting = frozenset({"truncate", "roll-back", "restore"})
    text_after_kind = "PATTERN"

    def __init__(self, nodes: Sequence[str], spec: FaultSpec | None = None) -> None:
        super().__init__(nodes, spec)
        self._pattern = self._spec.amount or "*"

    def settled(self, seed: int) -> Fault:
        if self._spec.target is not None:
            return self
        victim = choice(fork(seed, "victim"), self._nodes)
        fault = FilesFault(self._nodes, self._spec._replace(target=victim))
        fault.asked = self.asked
        return fault

    def generator(self, interval_s: float, seed: int) -> Generator:
        if (settled := self.settled(seed)) is not self:
            return settled.generator(interval_s, seed)
        return fault_cycle(interval_s, seed, self.inject, self.healing(), *self.preparation())

    def preparation(self) -> list[Op]:
        (target,) = next(iter(self._targets.values()))
        copied = list(self._nodes) if target in {*SIZES, *self.roles} else target.split("+")
        prepare = nemesis_op("files-snapshot", Target("+".join(copied), copied))
        return [prepare] if COPYING.intersection(self._targets) else []

    async def invoke(self, op: Op, cluster: Files) -> Evidence:
        match op.f:
            case "files-start":
                return await start_again(op, cluster)
            case "files-snapshot":
                return await cluster.snapshot(nodes_of(op))
        damage = msgspec.convert(op.value, Damage)
        nodes, files, seed = tuple(damage.nodes), damage.files, damage.seed
        match op.f:
            case "files-flip":
                return await cluster.flip(nodes, files, damage.bits, seed)
            case "files-truncate":
                return await cluster.truncate(nodes, files, damage.bytes_lost)
            case "files-roll-back":
                return await cluster.roll_back(nodes, files, damage.fraction, seed)
        return await cluster.restore_files(nodes)

    def aim(self, f: str, target: Target, seed: int) -> Op:
        drawn: dict[str, Any] = {}
        match f:
            case "files-flip":
                drawn["bits"] = 1 << uniform_int(fork(seed, "bits"), 8)
            case "files-truncate":
                drawn["bytes_lost"] = 1 << uniform_int(fork(seed, "bytes"), 14)
            case "files-roll-back":
                drawn["fraction"] = choice(fork(seed, "fraction"), FRACTIONS)
        return nemesis_op(f, Damage(target.target, target.nodes, self._pattern, seed, **drawn))
