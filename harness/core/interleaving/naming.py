"""Gives steps the names by which a script finds them in another run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from stormcellar.harness.core.interleaving.turns import StepName
from stormcellar.harness.statements.datastores.base import Role
from stormcellar.harness.statements.step import Step

COMMITS: Final = ("COMMIT", "EXEC")


class Named(NamedTuple):
    """A step's name, with the `index` of its operation in the schedule."""

    operation: int | None
    name: StepName


class Names:
    """Must be told of all steps of a run, in order.

    `operations` has the index in the schedule for each invocation, by its position in the history. The steps
    of other invocations, such as the final reads, get no name. `awaited` are the names in the script."""

    def __init__(self, awaited: Iterable[StepName] = ()) -> None:
        self._groups = {sender: name.sender for name in awaited for sender in name.senders}
        self.operations: dict[int, int] = {}
        self.of_requests: dict[Step, Named] = {}
        self.of_finds: dict[Step, Named] = {}
        """The second names of the steps of jobs that have returned something (see `StepName.finds`)."""
        self._counts = Counter[tuple[object, ...]]()
        self._latest: dict[int, str] = {}
        """The shape of the last statement on each connection."""

    def request(self, step: Step) -> Named | None:
        """Returns None for a step that has a name already, or that needs none."""
        is_foreign = step.operation is not None and step.operation not in self.operations
        if step in self.of_requests or is_foreign or step.is_chatter:
            return None
        shape = step.shape
        if _is_frame(step):
            return None
        if shape.upper() in COMMITS:  # all commits look alike, and a worker's polls have them, too
            shape = f"{shape} after {self._latest.pop(step.connection, 'nothing')}"
        else:
            self._latest[step.connection] = shape
        named = self.of_requests[step] = self._counted(step, shape, finds=False)
        return named

    def response(self, step: Step) -> list[Named]:
        """Returns all names of a step that has just been answered."""
        is_find = step.operation is None and not (step.is_chatter or step.has_failed or step.is_empty)
        if (
            is_find
            and step not in self.of_finds
            and not _is_frame(step)
            and step.shape.upper() not in COMMITS
        ):
            self.of_finds[step] = self._counted(step, step.shape, finds=True)
        return [names[step] for names in (self.of_requests, self.of_finds) if step in names]

    def _counted(self, step: Step, shape: str, finds: bool) -> Named:
        operation = None if step.operation is None else self.operations[step.operation]
        sender = self._groups.get(step.sender, step.sender)
        alike = operation, sender, step.receiver, shape, finds
        self._counts[alike] += 1
        return Named(operation, StepName(sender, step.receiver, shape, self._counts[alike], finds))


def _is_frame(step: Step) -> bool:
    """Such a statement neither reads nor writes, and its loss is no different from that of the next one."""
    return Role.FRAMES in step.roles
