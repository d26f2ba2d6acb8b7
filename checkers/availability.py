"""The fraction of operations that succeeded, among those that should have, given the faults and the
consistency level.

A system that gives up consistency does so to stay available (CAP), so a lack of availability at such a level
is a violation. The caller knows the faults, and decides which operations should have succeeded.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import asdict

from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.verdict import Status, Verdict

ShouldServe = Callable[[Op, Op | None], tuple[str, ...]]
"""Takes an invocation and its completion (None: it never completed). Returns the names of the operation's
groups ("n3", "n3 from 8.4 s") if it should have succeeded, and else nothing."""

SMALLEST_GROUP: Final = 5
GROUP_REQUIRED: Final = 0.5
"""Clients that wait for a timeout send few operations, so a side that serves none of them hardly lowers the
total (coordinated omission). So each group of at least `SMALLEST_GROUP` operations must also reach this
fraction."""

MISSED_MAX: Final = 10


def answered(completion: Op) -> bool:
    """Whether the operation succeeded, was a cas that found another value, or found a lock held."""
    return completion.type == "ok" or (completion.type == "fail" and completion.error in ("mismatch", "held"))


@dataclass
class Availability:
    """A `Checker`. Invalid: fewer than the fraction `required` of the expected operations were served, or
    fewer than `GROUP_REQUIRED` of some group. Valid, with a note, if no operation was expected to succeed.

    `details`: `expected`, `served`, `fraction` (None if nothing was expected), `required`, `worst_group` with
    its `expected` and `served` (None if no group is large enough), and the first of the `missed`, as
    [{invoke, completion}].
    """

    name = "availability"

    should_serve: ShouldServe
    served: Callable[[Op], bool] = answered
    required: float = 0.95

    def __post_init__(self) -> None:
        if not 0.0 <= self.required <= 1.0:
            raise ValueError(f"the required fraction is between 0 and 1, not {self.required}")

    def check(self, history: list[Op]) -> Verdict:
        sizes: Counter[str] = Counter()
        missed_in: dict[str, list[OpPair]] = defaultdict(list)
        missed: list[OpPair] = []
        expected = 0
        for operation in pair(history):
            groups = self.should_serve(operation.invoke, operation.completion)
            sizes.update(groups)
            expected += bool(groups)
            if groups and not (operation.completion is not None and self.served(operation.completion)):
                missed.append(operation)
                for group in groups:
                    missed_in[group].append(operation)
        served = expected - len(missed)
        large = [group for group, size in sizes.items() if size >= SMALLEST_GROUP]
        worst = max(large, key=lambda group: len(missed_in[group]) / sizes[group], default="")
        size, worst_missed = sizes[worst], missed_in[worst]
        details: dict[str, Any] = {
            "expected": expected,
            "served": served,
            "fraction": served / expected if expected else None,
            "required": self.required,
            "worst_group": {"group": worst, "expected": size, "served": size - len(worst_missed)}
            if worst
            else None,
            "missed": [
                {
                    "invoke": asdict(operation.invoke),
                    "completion": operation.completion and asdict(operation.completion),
                }
                for operation in missed[:MISSED_MAX]
            ],
        }
        if not expected:
            return Verdict(self.name, Status.VALID, "not judged: no operation had to succeed", details)
        summary = f"served {served:,} of the {expected:,} operations that should have succeeded"
        if served / expected < self.required:
            summary += f" ({served / expected:.1%}, less than {self.required:.1%}); {_first(missed[0])}"
        elif len(worst_missed) > (1 - GROUP_REQUIRED) * size:
            summary += (
                f", but only {size - len(worst_missed)} of {size} at {worst}; {_first(worst_missed[0])}"
            )
        else:
            return Verdict(self.name, Status.VALID, summary, details)
        return Verdict(self.name, Status.INVALID, summary, details)


def _first(operation: OpPair) -> str:
    invoke, completion = operation.invoke, operation.completion
    name = invoke.f if invoke.key is None else f"{invoke.f} of key {invoke.key}"
    when = f" at {invoke.time / 1e9:.3f} s" if invoke.time >= 0 else ""
    outcome = "never completed"
    if completion is not None:
        error = "" if completion.error is None else f" ({completion.error})"
        outcome = f"ended as {completion.type}{error}"
    return f"the first one missed was process {invoke.process}'s {name}{when}, which {outcome}"
