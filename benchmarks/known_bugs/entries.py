"""The entries of the lists of known bugs, and what each one requires of the searches of its releases."""

from __future__ import annotations

from dataclasses import dataclass, field
from hashlib import sha256

from searches import STOPPED, Outcome, has_words

RELEASES = ("bad", "fixed")
STATUSES = ("failed", "unknown", "vacuous")
"""Those that an entry can list. It cannot list `invalid`, because that is allowed by the names alone."""


def digest_of(name: str) -> str:
    """What an entry lists in place of a name that would tell how to exploit a project."""
    return f"sha256:{sha256(name.encode()).hexdigest()[:16]}"


@dataclass(frozen=True)
class Bug:
    """An entry of bugs.toml, or of a trial's list.

    The bad release must show its bug. The fixed one may only have the listed findings, because any other is
    either a new false alarm or a true bug that nobody has judged yet."""

    project: str
    summary: str
    link: str
    test: str
    package: str
    bad: str
    fixed: str
    beside: list[str] = field(default_factory=list)
    """Further packages that both releases are installed with."""
    is_missed: bool = False
    """The search does not find this bug, so the bad release is not searched."""
    finding: str = ""
    """Words from the name or the explanation of the bug's finding. Without them, any violation counts."""
    seed: int = 1
    """The seed for both releases. A comment says if it was chosen because it finds the bug."""
    fixed_runs: int = 20
    """The count for the fixed release, as `--chaos-runs` takes it. Make it at least what the bad release
    needs, which the command prints."""
    fixed_findings: list[str] = field(default_factory=list)
    """The names of the fixed release's findings, as a test would accept them, or their `digest_of`. They
    record what the search reports, so some are false alarms. If there are any, the bug only counts as found
    if its shrunk run passes on the fixed release with ten seeds."""
    fixed_statuses: list[str] = field(default_factory=list)
    """Those of `STATUSES` that the search of the fixed release may have."""

    def __post_init__(self) -> None:
        if not isinstance(self.fixed_findings, list):
            raise ValueError(f"fixed_findings is {self.fixed_findings!r}; allowed: a list of names")
        if not set(self.fixed_statuses) <= set(STATUSES):
            raise ValueError(f"fixed_statuses is {self.fixed_statuses!r}; allowed: some of {list(STATUSES)}")

    def requirements(self, release: str) -> list[str]:
        """What to install for one of `RELEASES`."""
        version = self.bad if release == "bad" else self.fixed
        return [f"{self.package}=={version}", *self.beside]

    def is_shown_by(self, outcome: Outcome) -> bool:
        """A missed bug has no known explanation, so a failure of its release is another bug."""
        if self.is_missed:
            return False
        if not self.finding:
            return outcome.status == "invalid"
        return outcome.has_failed and has_words(" ".join([*outcome.names, outcome.text]), self.finding)

    def missing_findings(self, outcome: Outcome) -> list[str]:
        """The listed findings that the search of the fixed release did not show."""
        shown = {*outcome.names, *map(digest_of, outcome.names)}
        return [finding for finding in self.fixed_findings if finding not in shown]

    def problems(self, release: str, outcome: Outcome) -> list[str]:
        """Says in which ways the search of a release was worse than this entry expects."""
        if release == "bad" and self.is_missed:
            return []
        if outcome.status == STOPPED:
            return [f"the search was stopped after {outcome.cpu_s:.0f} CPU s, before it had reached its end"]
        if release == "bad":
            return [] if self.is_shown_by(outcome) else ["the bug was not found"]
        names = [name for name in outcome.names if {name, digest_of(name)}.isdisjoint(self.fixed_findings)]
        allowed = ["valid", *self.fixed_statuses]
        if outcome.names:
            allowed.append("invalid")
        statuses = sorted({outcome.status, *outcome.other_statuses} - set(allowed))
        return [
            *(f"the finding {name!r} is not in fixed_findings" for name in names),
            *(f"the status {status!r} is not in fixed_statuses" for status in statuses),
        ]
