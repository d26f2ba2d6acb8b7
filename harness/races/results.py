"""What a batch is asked to do, and what it has found for each pair."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct, field

from stormcellar.checkers.serial.findings import Harm
from stormcellar.harness.one_run.report.explanation.value import Explanation
from stormcellar.harness.races.pairs import Pair
from stormcellar.harness.races.rerun import Command
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

Kind = Literal["race", "error", "crash", "lesser"]
Fate = Literal["covered", "needless", "apart", "postponed", "blocked", "waiting"]
"""What has become of a pair. A try of its own is `needless` if other pairs have made the same ones, or if the
requests do not conflict after all. It is `waiting` until the search reaches it."""
CONTINUE: Final = b"continue\n"
PROVE: Final = b"prove\n"
"""A batch waits for one of these after each of its messages."""


class Party(Struct, frozen=True):
    """One request of a finding. `place` is the line of its part in the race."""

    title: str
    status: int
    test: str
    place: str = ""


class Symptom(Struct, frozen=True, tag=True):
    """What looks wrong with a try before enough serial plays have proved it.

    It has one of its `names` for each wrong column, and is only accepted if all of them are. No name depends
    on a line or on the other request. Symptoms with the same `cause` are shown together, and `route` is their
    caller. The cause is empty if we do not know it."""

    kind: Kind
    names: tuple[str, ...]
    cause: str
    route: str
    harm: Harm

    @property
    def origin(self) -> str:
        """Is equal for symptoms that one finding can stand for."""
        return f"{self.kind}: {self.cause or self.names} in {self.route}"

    @property
    def title(self) -> str:
        more = f" and {len(self.names) - 1} more" if len(self.names) > 1 else ""
        return self.names[0] + more


class Finding(Symptom, frozen=True):
    """A symptom that the judge has proved. Its headline and its remedy are those of the `explanation`, which
    the terminal, the page and JUnit all print. `difference` is the most telling one."""

    parties: tuple[Party, ...]
    difference: str
    explanation: Explanation


class Proof(Struct, frozen=True, tag=True):
    """What remains of the symptoms of a try after all serial plays."""

    found: list[Finding]


class Captured(Struct, frozen=True, tag=True):
    """The tests of a batch have run again, so its pairs come next."""


class PairResult(Struct, tag=True):
    """The result for the pair with this `digest`.

    `gaps` says why a route was not searched completely. A pair `is_apart` if we found no rows on which both
    of its requests work. It `relies_on` the pairs that have already made one of its tries. `code` has the
    units that its tries, and each of its requests, have run. The `unproved` symptoms were accepted, or like a
    finding. `unknown` has the ignored names that its database lacks."""

    digest: str
    tries: int = 0
    found: list[Finding] = []
    unproved: list[Symptom] = []
    unknown: set[str] = field(default_factory=set)
    gaps: dict[str, str] = {}
    is_apart: bool = False
    relies_on: set[str] = field(default_factory=set)
    code: list[frozenset[str]] = []
    waits_for: set[str] = field(default_factory=set)
    """The origins of the failing races because of which some of its tries were postponed."""
    lacks_replay: bool = False
    """Whether one of its requests does not work on the private database as it did in its test."""
    replays: int = 0

    @property
    def fate(self) -> Fate:
        if self.gaps:
            return "blocked"
        if self.is_apart:
            return "apart"
        if self.waits_for:
            return "postponed"
        return "covered" if self.tries else "needless"


class Assignment(Struct, frozen=True):
    """`tests` has the file of each test in the files of the `pairs`."""

    command: Command
    database: str
    pairs: list[Pair]
    tests: dict[str, str]
    makes_tables: bool
    has_sandbox: bool
    ignored: tuple[str, ...]
    is_strict: bool
    accepted: set[str] | None
    """Is None if every finding is about to be accepted."""
    failing: set[str]
    """The origins of the findings that already fail the command."""
    rerun_s: float
    """The time that the tests get to run again."""


Message = Captured | Symptom | Proof | PairResult
