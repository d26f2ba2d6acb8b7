"""The end of a run of Maelstrom's programs: a time without any request, and then the final reads.

Such a program only has to converge, so it may batch its writes, and all nodes may agree on an old value for a
while. It may also catch up only when it is read, which is a bug. Polling would get both wrong, so the clients
stay silent, and the first reads after the silence count.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.convergence import COPIES
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.unread import Unread, find_unread, if_marked, key_changed_by, key_shown_by
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.core.generators import each_node, map_ops, phases, sequence, sleep, time_limit
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.workloads.final_reads import AwaitConvergence, read_everywhere

QUIET_S: Final = 10.0
"""The usual quiet time, as in Maelstrom."""
COMPARE_S: Final = 10
"""How long the nodes are compared after the final reads, if they differ."""


class EndsQuietly(Workload):
    """A workload whose clients are silent for `final_s` before their final operations."""

    reads_between_faults = False
    final_s = QUIET_S
    repeats_final = False
    reads_with_new_clients = False


class ConvergingValue(EndsQuietly):
    """A workload on a single value that all nodes must reach in the end. `key` stands for that value."""

    key: str

    def majority_generator(self, owed: Sequence[Op]) -> Generator:
        """Ordinary reads, because the nodes that are away cannot have converged yet."""
        return read_everywhere((self.key,))

    def unread(self, history: Sequence[Op]) -> Unread | None:
        if _is_of_earlier_release(history):
            return None
        return find_unread(history, key_changed_by("add", "broadcast"), if_marked(key_shown_by("read")))


def after_quiet_time(operations: Generator, quiet_s: float) -> Generator:
    """Waits, and then emits the operations, which it marks as final."""
    return phases(sleep(quiet_s), _as_final(operations))


def last_changes(history: Sequence[Op], changes: Generator) -> Generator:
    """Sends the changes through every node, so that each has something to pass on during the quiet time.
    After faults there are none, because a new change may hide that a node never repeats a lost message."""
    if any(op.process == NEMESIS for op in history):
        return sequence()
    return _as_final(each_node(changes))


def _as_final(operations: Generator) -> Generator:
    return map_ops(lambda op: replace(op, final=True), operations)


def read_and_compare(key: str, quiet_s: float = QUIET_S) -> Generator:
    """Waits, and reads the key through every node. The comparison after that also reaches the nodes that have
    no client."""
    comparison = time_limit(COMPARE_S, AwaitConvergence((key,)))
    return after_quiet_time(phases(read_everywhere((key,)), comparison), quiet_s)


def _is_of_earlier_release(history: Sequence[Op]) -> bool:
    """Earlier releases polled, and marked nothing as final."""
    return any(op.f == COPIES for op in history) and not any(op.final for op in history)


class NeedsFinalReads:
    """A `Checker` that asks `checker` only if the run has got to its final reads. Otherwise, as after Ctrl-C,
    the last reads are ordinary ones, which may lack recent changes."""

    scope: object = None
    """The operations that `checker` judges."""

    def __init__(self, checker: Checker) -> None:
        self.checker = checker
        self.name = checker.name
        self.scope = getattr(checker, "scope", None)

    def check(self, history: list[Op]) -> Verdict:
        if _is_of_earlier_release(history):
            return self.checker.check(history)
        if not any(op.final and op.f == "read" and op.type == "ok" for op in history):
            text = (
                "nothing was read after the quiet time; to get a verdict, let the run finish, or look in the "
                "nodes' logs for the reason why the reads failed"
            )
            return Verdict(self.name, Status.UNKNOWN, text)
        return self.checker.check(history)
