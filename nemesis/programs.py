"""Kills or pauses one program of a node, or pauses its children, while the others keep running."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.cluster import Evidence, Programs
from stormcellar.harness.core.interfaces.fault import Effect, FaultSpec
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.targets import Target, nodes_of

KILL: Final = "kill-program"
PAUSE_CHILDREN: Final = "pause-children"


class OfProgram(Target, frozen=True):
    program: str


class ProgramFault(Fault):
    """The signal goes to the process group of one of the description's `commands`. A server that this program
    has detached keeps running, as PostgreSQL does without Patroni. The healing kills what is left of a killed
    program, as a supervisor would, and starts it again. If a program exits by itself, the harness restarts
    its whole node instead.

    `pause-children` stops every process that has come from the program, detached or not, but not the program
    itself. That is a server that hangs under its manager. Processes that the manager starts later run."""

    name = "program"
    summary = "kill or pause one program of a node, such as its manager, and leave the others running"
    kinds: ClassVar = {
        "kill": FaultKind(KILL, Effect.DOWN, ("one",), words="without one of its programs"),
        "pause": FaultKind("pause-program", Effect.PAUSED, ("one",), words="with a paused program"),
        PAUSE_CHILDREN: FaultKind(
            PAUSE_CHILDREN, Effect.PAUSED, ("one",), words="with the children of a program paused"
        ),
    }
    end = "program-end"
    abilities = (Programs,)
    restarts_nodes = True
    text_after_kind = "NAME"

    def __init__(self, nodes: Sequence[str], spec: FaultSpec | None = None) -> None:
        super().__init__(nodes, spec)
        self.program = self._spec.amount or ""

    def check_program(self, names: Sequence[str]) -> None:
        """Raises ValueError unless its program is among these. They are empty if they are not known yet."""
        if not self.program or (names and self.program not in names):
            example = f"{self.name}:kill={names[0] if names else 'NAME'}@primary"
            known = f" ({', '.join(names)})" if names else ""
            raise ValueError(f"{self._spec}: name one of the description's commands{known}, as in {example}")

    def aim(self, f: str, target: Target, seed: int) -> Op:
        return nemesis_op(f, OfProgram(target.target, target.nodes, self.program))

    async def invoke(self, op: Op, cluster: Programs) -> Evidence:
        if op.f == self.end:
            return await cluster.restore_programs(nodes_of(op))
        asked = msgspec.convert(op.value, OfProgram)
        if op.f == PAUSE_CHILDREN:
            return await cluster.pause_children(tuple(asked.nodes), asked.program)
        return await cluster.signal_program(tuple(asked.nodes), asked.program, kills=op.f == KILL)
