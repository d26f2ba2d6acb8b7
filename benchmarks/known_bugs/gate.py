"""What `table` and `trial` have in common: the searches that decide the exit code, and those that do not."""

from __future__ import annotations

import secrets
import sys
from dataclasses import dataclass, replace
from pathlib import Path

from entries import Bug
from releases import Problem
from searches import Limits, Outcome, search

NEW_SEED_LIMIT_S = 100
"""The processor time within which a search with a new seed has to find the bug."""
SEEDS_MAX = 2**31


@dataclass(frozen=True)
class Settings:
    """The options of a command. `seed` and `fixed_runs` replace those of the entries, unless they are None.
    `limit_s` is the safety net, in seconds of processor time."""

    releases: tuple[str, ...]
    seed: int | None
    bad_runs: int
    fixed_runs: int | None
    limit_s: float
    shrink_s: float
    new_seeds: int

    def limits(self, bug: Bug, release: str) -> Limits:
        seed = bug.seed if self.seed is None else self.seed
        if release == "fixed":
            return Limits(seed, self.fixed_runs or bug.fixed_runs, self.limit_s, keeps_going=True)
        return Limits(
            seed, self.bad_runs, self.limit_s, self.shrink_s, keeps_going=bool(bug.finding), until=bug.finding
        )


class Gate:
    """Makes the searches of one command, and judges only those, so no earlier result can make it pass."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self._count = 0
        self._explanations: list[str] = []
        self._problems: list[str] = []
        self._notes: list[str] = []

    def search(self, name: str, bug: Bug, release: str, folder: Path | None = None) -> Outcome:
        """Makes a search that has to end as the entry expects. `folder` is for its runs."""
        limits = self.settings.limits(bug, release)
        outcome = search(bug.requirements(release), bug.test, limits, folder=folder)
        title = f"{name}, {release} release, seed {limits.seed}"
        _show_progress(title, outcome)
        self._count += 1
        if problems := bug.problems(release, outcome):
            self._explanations.append(f"{title}:\n{outcome.text}")
            self._problems += [f"{title}: {problem}" for problem in problems]
        elif release == "fixed":
            gone = bug.missing_findings(outcome)
            self._notes += [f"{title}: the listed finding {finding!r} did not appear" for finding in gone]
        return outcome

    def try_new_seeds(self, name: str, bug: Bug, folder: Path) -> None:
        """Searches the bad release with random seeds, and notes how many of them found the bug."""
        if bug.is_missed or not self.settings.new_seeds:
            return
        usual = self.settings.limits(bug, "bad")
        found, missed = [], []
        for _ in range(self.settings.new_seeds):
            seed = secrets.randbelow(SEEDS_MAX)
            limits = replace(usual, seed=seed, limit_s=min(usual.limit_s, NEW_SEED_LIMIT_S), shrink_s=0)
            try:
                outcome = search(bug.requirements("bad"), bug.test, limits, folder=folder / f"seed-{seed}")
            except Problem as problem:
                print(f"{name}, bad release, new seed {seed}: {problem}", file=sys.stderr)
                missed.append(seed)
                continue
            _show_progress(f"{name}, bad release, new seed {seed}", outcome)
            if bug.is_shown_by(outcome):
                found.append(seed)
            else:
                missed.append(seed)
        rate = f"{name}: {len(found)} of {self.settings.new_seeds} new seeds found the bug"
        repeats = [f"; repeat a miss with --releases=bad --seed={seed}" for seed in missed]
        self._notes.append(rate + "".join(repeats))

    def conclude(self) -> bool:
        """Prints the notes, and then the problems. Returns whether there were searches, and no problems."""
        for explanation in self._explanations:
            print(f"\n{explanation}")
        problems = self._problems if self._count else ["Nothing was searched, so nothing has passed."]
        for lines in filter(None, (self._notes, problems)):
            print("", *(f"- {line}" for line in lines), sep="\n")
        return not problems


def _show_progress(title: str, outcome: Outcome) -> None:
    cost = f"as far as --chaos-runs={outcome.used_runs} goes, in {outcome.cpu_s} CPU s"
    if not outcome.used_runs:
        cost = f"after {outcome.cpu_s} CPU s"
    print(f"{title}: {outcome.status}, {cost}", file=sys.stderr)
