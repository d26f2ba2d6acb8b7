"""A finding: the failures of a search that have one cause."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Generic, NamedTuple, TypeVar

from stormcellar.harness.search.suspects import Suspect
from stormcellar.old_names import keep_members

R = TypeVar("R")
S = TypeVar("S", bound=Suspect)


class Repetition(NamedTuple):
    """Whether a failure has come back on a fresh cluster, on its own or `with_past`, that is after the
    rounds that came before it."""

    has_failed: bool
    with_past: bool = False
    has_other_cause: bool = False


class Repeated:
    """The counts of a finding's `repetitions`."""

    repetitions: list[Repetition]

    def tries(self, with_past: bool) -> list[Repetition]:
        return [each for each in self.repetitions if each.with_past == with_past]

    def repeated(self, with_past: bool) -> int:
        return sum(each.has_failed for each in self.tries(with_past))


@keep_members
@dataclass
class Finding(Repeated, Generic[S, R]):
    """A suspect with the `record` that proves it, and the suspects that are `alike`. A failure in real time
    may not come back, so its finding lists the `repetitions`, and says whether it `was_shrunk`,
    with or without success."""

    suspect: S
    record: R
    alike: list[S] = field(default_factory=list)
    repetitions: list[Repetition] = field(default_factory=list)
    was_shrunk: bool = False
