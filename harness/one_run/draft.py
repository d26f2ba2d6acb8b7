"""Builds a `Case` turn by turn.

A fault of a single step is an ordinary fault, which begins and ends while the script holds that step. So it
appears in the history and in the fault ledger like any other.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interfaces.cluster import Side
from stormcellar.harness.core.interleaving.naming import Named
from stormcellar.harness.core.interleaving.turns import EITHER, WAIT_NS, Moment, Turn
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.case import Case

START_NS: Final = 120_000_000_000
"""The longest that a script waits for a node to start again."""
SIGNAL_NS: Final = 200_000_000
"""The time in which a program handles a signal."""
ARRIVAL: Final[dict[Side, Moment]] = {"request": "sent", "response": "answered"}


class Draft:
    """Each added operation gets the next free `index`. `faults` has the names of the faults that were
    added."""

    def __init__(
        self, operations: Iterable[Op] = (), turns: Iterable[Turn] = (), first_index: int = 0
    ) -> None:
        self.operations = list(operations)
        self.turns = list(turns)
        self.faults: dict[str, None] = {}
        self._next = max([first_index, *(op.index + 1 for op in self.operations)])

    def copy(self) -> Draft:
        draft = Draft(self.operations, self.turns)
        draft.faults |= self.faults
        return draft

    def for_any_of(self, workers: Sequence[str]) -> Draft:
        """A copy in which these workers count as one, as they do in the names of a job's steps."""
        draft = self.copy()
        for at, turn in enumerate(draft.turns):
            if turn.step and turn.step.sender in workers:
                draft.turns[at] = replace(turn, step=replace(turn.step, sender=EITHER.join(workers)))
        for at, op in enumerate(draft.operations):
            if op.process == NEMESIS and op.value and {*op.value["nodes"]} <= {*workers}:
                draft.operations[at] = replace(op, value={**op.value, "nodes": list(workers)})
        return draft

    def case(self, plan: Plan) -> Case:
        """A thread takes its operations in order, so they are sorted by their turns."""
        places = {turn.operation: place for place, turn in enumerate(self.turns) if turn.turn == "start"}
        operations = sorted(self.operations, key=lambda op: places.get(op.index, len(self.turns)))
        faults = tuple(dict.fromkeys((*plan.faults, *self.faults)))
        return Case(replace(plan, faults=faults), operations, tuple(self.turns))

    def start(self, op: Op, pause_ns: int = 0) -> int:
        """Adds an operation, and returns its index."""
        index, self._next = self._next, self._next + 1
        self.operations.append(replace(op, index=index, time=0))
        self.turns.append(Turn("start", index, pause_ns=pause_ns))
        return index

    def finish(self, index: int, wait_ns: int = WAIT_NS) -> None:
        self.turns.append(Turn("end", index, wait_ns=wait_ns))

    def pause(self, pause_ns: int) -> None:
        if pause_ns > 0:
            self.turns.append(Turn("pause", pause_ns=pause_ns))

    def reach(self, moment: Moment, step: Named, wait_ns: int = WAIT_NS) -> None:
        self.turns.append(Turn(moment, *step, wait_ns=wait_ns))

    def lose(self, step: Named, side: Side, wait_ns: int = WAIT_NS) -> None:
        """Resets the step's connection instead of passing on its request or its response."""
        self._strike("reset", step, side, wait_ns)

    def delay(self, step: Named, side: Side, delay_ns: int, wait_ns: int = WAIT_NS) -> None:
        """The script continues while the request or the response is on its way."""
        self._strike("slow", step, side, wait_ns, delay_ms=max(1, delay_ns // 1_000_000))

    def crash_after(self, step: Named, wait_ns: int = WAIT_NS) -> None:
        """Kills the sender when the step has been carried out, before it learns of that, and restarts it."""
        senders = step.name.senders
        self.reach("answered", step, wait_ns)
        self.finish(self._inject("kill", "kill", target="one", nodes=senders))
        self.reach("response", step, 0)
        self.finish(self._inject("kill", "start", target="one", nodes=senders), START_NS)

    def restart(self, node: str) -> None:
        self.finish(self._inject("kill", "kill", target="one", nodes=[node]))
        self.finish(self._inject("kill", "start", target="one", nodes=[node]), START_NS)

    def shut_down_before(self, step: Named, wait_ns: int = WAIT_NS) -> None:
        """Sends SIGTERM to the sender while it waits for the step, and restarts it once it has exited."""
        senders = step.name.senders
        self.reach("sent", step, wait_ns)
        stop = self._inject("restart", "stop", target="one", nodes=senders)
        self.pause(SIGNAL_NS)
        self.reach("request", step, 0)
        self.finish(stop, START_NS)
        self.finish(self._inject("restart", "restart-start", target="one", nodes=senders), START_NS)

    def fail_start(self, node: str, step: Named, wait_ns: int, retry_ns: int) -> None:
        """Restarts the node, and loses the request of a step of its start. If the node has exited `retry_ns`
        later, it is started again."""
        self.finish(self._inject("kill", "kill", target="one", nodes=[node]))
        self.finish(self._inject("kill", "start", target="one", nodes=[node], launch=True))
        self.lose(step, "request", wait_ns)
        self.pause(retry_ns)
        self.finish(self._inject("kill", "start", target="one", nodes=[node]), START_NS)

    def _strike(self, fault: str, step: Named, side: Side, wait_ns: int, **more: int) -> None:
        self.reach(ARRIVAL[side], step, wait_ns)
        struck = {"target": "one", "nodes": [step.name.receiver], "fraction": 1.0, **more}
        self.finish(self._inject(fault, f"{fault}-{side}", **struck))
        self.reach(side, step, 0)
        self._inject(fault, f"{fault}-end")

    def _inject(self, fault: str, f: str, **value: Any) -> int:
        self.faults[fault] = None
        return self.start(Op(process=NEMESIS, f=f, value=value or None))
