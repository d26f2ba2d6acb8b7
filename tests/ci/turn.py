"""Where the current landing began, and which slice it runs.

The history of main is linear, so it does not show where one landing ended and the next began. `.ci/turn.toml`
says so instead. Because it is committed, a slice that has failed stays until it passes.
"""

from __future__ import annotations

import subprocess
import tomllib
from dataclasses import dataclass
from datetime import date

from tests.ci.settings import ROOT

TURN_FILE = ROOT / ".ci/turn.toml"


@dataclass(frozen=True)
class Turn:
    since: str
    """The last commit of the previous landing."""
    slice: int
    began: date

    def next(self, slices: int, since: str, began: date) -> Turn:
        return Turn(since, self.slice % slices + 1, began)


def read_turn() -> Turn:
    return Turn(**tomllib.loads(TURN_FILE.read_text()))


def write_turn(turn: Turn) -> None:
    TURN_FILE.write_text(
        "# `.ci/run --next-turn` writes this file at the beginning of each landing.\n"
        f'since = "{turn.since}"\nslice = {turn.slice}\nbegan = {turn.began}\n'
    )


def git(*words: str) -> list[str]:
    """The lines that git prints in the project."""
    command = ["git", "-c", "core.quotePath=false", *words]
    return subprocess.check_output(command, cwd=ROOT, text=True, stderr=subprocess.PIPE).splitlines()


def changed_files(since: str) -> list[str]:
    """The files that differ from the last commit in common with `since`, including uncommitted ones."""
    (base,) = git("merge-base", since, "HEAD")
    tracked = git("diff", "--name-only", "--no-renames", base)
    return sorted({*tracked, *git("ls-files", "--others", "--exclude-standard")})
