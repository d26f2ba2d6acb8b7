"""Divides the history into turns, each of which runs the next slice.

CI keeps nothing between its runs, and the linear history of main does not show where one landing ended and
the next began. But the commits of a landing lie within three hours. So a turn lasts for three hours from its
first commit, and the first commit after that begins the next turn. This gives two guarantees:

- A landing begins at most one turn, however many commits it has, and however long the pause before it was.
  So the slices run in order, and none is skipped.
- Landings only share a slice within those three hours. So a quick fix often has to pass the slice that has
  failed, and a series of short landings still moves on.

A landing whose commits span more than three hours may skip slices, which then wait for the next round. Only
the dates of the commits count, so a commit has the same turn everywhere and on any day.
"""

from __future__ import annotations

import subprocess
from collections.abc import Sequence

from tests.ci.settings import ROOT

LONGEST_LANDING_S = 3 * 3600


def turn_of(committed_s: Sequence[int]) -> int:
    """The turn of the last of the commits with these dates. The oldest comes first, and has turn 0."""
    turn, began_s = 0, committed_s[0]
    for date_s in committed_s:
        if abs(date_s - began_s) > LONGEST_LANDING_S:  # A clock may have been wrong.
            turn, began_s = turn + 1, date_s
    return turn


def read_turn() -> int:
    lines = git("rev-list", "--first-parent", "--reverse", "--timestamp", "HEAD")
    return turn_of([int(line.split()[0]) for line in lines])


def git(*words: str) -> list[str]:
    """The lines that git prints in the project."""
    command = ["git", "-c", "core.quotePath=false", *words]
    return subprocess.check_output(command, cwd=ROOT, text=True, stderr=subprocess.PIPE).splitlines()


def changed_files(since: str) -> list[str]:
    """The files that differ from the last commit in common with `since`, including uncommitted ones."""
    (base,) = git("merge-base", since, "HEAD")
    tracked = git("diff", "--name-only", "--no-renames", base)
    return sorted({*tracked, *git("ls-files", "--others", "--exclude-standard")})
