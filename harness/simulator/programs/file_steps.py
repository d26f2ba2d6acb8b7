"""Makes steps of the calls with which simulated programs use the files below `{data}`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from typing import Final

from stormcellar.checkers.serial.changes import FILES
from stormcellar.harness.core.world.world import US, World
from stormcellar.harness.simulator.programs.member import Member
from stormcellar.harness.simulator.programs.wires import Wires
from stormcellar.harness.simulator.protocol import actions, events
from stormcellar.harness.statements.datastores.files.names import LEFT_ALONE, purpose_of
from stormcellar.harness.statements.datastores.files.store import FileWire, call_text
from stormcellar.harness.statements.step import Dialogue, Origin, Step

CALL_NS: Final = 20 * US
RELEASE_NS: Final = 1_000 * US
"""A call is only made after its response. So a held step waits this much longer, until the call that has
ended the hold has had its effect."""


class FileSteps:
    """Those of one node. They meet the same holds as the statements on the `wires`, and each thread counts as
    a connection."""

    def __init__(self, world: World, wires: Wires, node: str) -> None:
        self._world, self._wires, self._node = world, wires, node
        self._dialogues = defaultdict[tuple[int, int], Dialogue](lambda: Dialogue(wire=FileWire()))

    def take(self, member: Member, at: int, use: actions.UseFile) -> None:
        names = [FILES + name for name in use.names]
        if all(purpose_of(name) in LEFT_ALONE for name in names):
            self._world.at(at, member.post, events.Proceed(use.number))
            return
        text = call_text(use.call, names).encode()
        dialogue, origins = self._dialogues[member.pid, use.thread], [Origin(*own) for own in use.origins]
        steps = self._wires.steps.request(dialogue, self._node, FILES, text, use.traceparent, origins, at)
        offer = partial(self._offer, steps, partial(self._answer, member, at, use, dialogue))
        if not self._wires.traffic.holds(steps, offer):
            offer()

    def _offer(self, steps: Sequence[Step], answer: partial[None]) -> None:
        gate = self._wires.gate
        if gate is None or not gate.holds_request(steps, partial(self._release, answer)):
            answer()

    def _release(self, answer: partial[None]) -> None:
        self._world.at(self._world.now + RELEASE_NS, answer)

    def _answer(self, member: Member, at: int, use: actions.UseFile, dialogue: Dialogue) -> None:
        if not member.is_running:
            return
        now, gate = max(at, self._world.now), self._wires.gate
        [step] = self._wires.steps.response(dialogue, b"\n", now)
        step.arrived_ns = now
        deliver = partial(self._deliver, member, use.number, step)
        if gate is None or not gate.holds_response([step], deliver):
            deliver()

    def _deliver(self, member: Member, number: int, step: Step) -> None:
        step.delivered_ns = max(step.sent_ns, self._world.now) + CALL_NS
        self._world.at(step.delivered_ns, member.post, events.Proceed(number))
