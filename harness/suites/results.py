"""What a batch is asked to do, and what it has found for each pair."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct, field

from stormcellar.checkers.serial.findings import Harm
from stormcellar.harness.report.explanation.value import Explanation
from stormcellar.harness.suites.pairs import Pair
from stormcellar.harness.suites.rerun import Command

Kind = Literal["race", "error", "crash", "lesser"]


class Party(Struct, frozen=True):
    """One request of a finding. `place` is the line of its part in the race."""

    title: str
    status: int
    test: str
    place: str = ""


class Found(Struct, frozen=True):
    """A finding of the judge, with its cause. The `name` accepts it, and has nothing that depends on a line
    or on the other request. Findings with the same `cause` are shown together, and `route` is their
    caller."""

    kind: Kind
    name: str
    cause: str
    route: str
    harm: Harm
    headline: str
    parties: tuple[Party, ...]
    difference: str
    remedy: str
    explanation: Explanation

    @property
    def has_known_cause(self) -> bool:
        """Otherwise its name stands for its cause."""
        return self.cause != self.name


class Searched(Struct):
    """The result for the pair with this `digest`.

    `gaps` says why a route was not searched completely. A pair `is_apart` if we found no rows on which both
    of its requests work. It `relies_on` the pairs that have already made one of its tries or findings. `code`
    has the units that its requests have run."""

    digest: str
    tries: int = 0
    found: list[Found] = []
    gaps: dict[str, str] = {}
    is_apart: bool = False
    relies_on: set[str] = field(default_factory=set)
    code: set[str] = field(default_factory=set)


class Assignment(Struct, frozen=True):
    """`tests` has the file of each test in the files of the `pairs`. `earlier` has the results with
    findings."""

    command: Command
    pairs: list[Pair]
    tests: dict[str, str]
    makes_tables: bool
    has_sandbox: bool
    ignored: tuple[str, ...]
    is_strict: bool
    seconds: float
    earlier: list[Searched]
