"""Asks git for the commit from which a change starts, and for the files as they were there."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from stormcellar.errors import InvalidInput

_FETCH: Final = "On GitHub, give actions/checkout `fetch-depth: 0`; elsewhere, run `git fetch --unshallow`."
_SUBMODULE: Final = "160000"
_NAMES_MAX: Final = 200
"""The files on one command line."""


def base_of(reference: str, folder: Path) -> str:
    """The last commit that the reference and the checkout have in common. Raises `InvalidInput`."""
    _git(folder, "rev-parse", "--show-toplevel")
    is_shallow = _git(folder, "rev-parse", "--is-shallow-repository").strip() == b"true"
    try:
        commit = _git(folder, "rev-parse", "--verify", "--end-of-options", f"{reference}^{{commit}}").decode()
    except InvalidInput:
        remedy = _FETCH if is_shallow else "Fetch it, or name another branch or commit."
        raise InvalidInput(f"--races-since: this repository does not have {reference}. {remedy}") from None
    try:
        return _git(folder, "merge-base", commit.strip(), "HEAD").decode().strip()
    except InvalidInput:
        remedy = (
            f"The clone is shallow. {_FETCH}" if is_shallow else "Name the branch from which yours starts."
        )
        raise InvalidInput(
            f"--races-since: {reference} has no commit in common with HEAD. {remedy}"
        ) from None


def files_at(base: str, folder: Path) -> dict[str, bytes | None]:
    """The contents of each file that differs now, as a checkout of the base would have them, by its absolute
    path. A file that is new has None, even if it is not committed yet. The files of submodules are included,
    and links are left out. Raises `InvalidInput`."""
    top = Path(os.fsdecode(_git(folder, "rev-parse", "--show-toplevel").rstrip(b"\n")))
    options = "--raw", "-z", "--no-renames", "--no-abbrev", "--ignore-submodules=none"
    words = _git(top, "diff", *options, base, "--").split(b"\0")
    files: dict[str, bytes | None] = {}
    blobs: dict[str, str] = {}
    for description, name in zip(words[0::2], map(os.fsdecode, words[1::2]), strict=False):
        old_mode, new_mode, old_id, *_ = description.decode().removeprefix(":").split()
        if new_mode == _SUBMODULE:
            files |= _files_of_submodule(top / name, old_id if old_mode == _SUBMODULE else "")
        elif old_mode[:3] == "100" and new_mode[:3] in ("100", "000"):
            blobs[name] = old_id
        elif not int(old_mode) and new_mode[:3] == "100":
            files[str(top / name)] = None
    present = _ids_of_files(top, [name for name in blobs if (top / name).is_file()])
    for name, blob in blobs.items():
        if present.get(name) != blob:  # git also lists a file that only has a new timestamp
            files[str(top / name)] = _git(top, "cat-file", "--filters", f"--path={name}", blob)
    for new in _git(top, "ls-files", "-z", "--others", "--exclude-standard", "*.py", "*.sql").split(b"\0"):
        if new and b"-packages/" not in new:
            files.setdefault(str(top / os.fsdecode(new)), None)
    return files


def _files_of_submodule(folder: Path, commit: str) -> dict[str, bytes | None]:
    """Takes its commit at the base, if it was there. One that is not checked out has no code that runs."""
    if not (folder / ".git").exists():
        return {}
    if not commit:
        return files_at(_git(folder, "hash-object", "-t", "tree", os.devnull).decode().strip(), folder)
    try:
        _git(folder, "cat-file", "-e", commit)
    except InvalidInput:
        raise InvalidInput(
            f"--races-since: the submodule {folder} lacks its commit at the base. "
            f"Run `git fetch origin {commit}` there."
        ) from None
    return files_at(commit, folder)


def _ids_of_files(top: Path, names: Sequence[str]) -> dict[str, str]:
    """The ids under which git would store these files."""
    ids: list[str] = []
    for start in range(0, len(names), _NAMES_MAX):
        ids += _git(top, "hash-object", "--", *names[start : start + _NAMES_MAX]).decode().split()
    return dict(zip(names, ids, strict=True))


def _git(folder: Path, *arguments: str) -> bytes:
    """Without optional locks, git does not even refresh the user's index."""
    try:
        done = subprocess.run(
            ["git", "--no-optional-locks", "-c", "diff.autoRefreshIndex=false", *arguments],
            cwd=folder,
            capture_output=True,
            check=False,
        )
    except FileNotFoundError:
        raise InvalidInput("--races-since needs git, which is not installed") from None
    if done.returncode:
        reason = " ".join(done.stderr.decode(errors="replace").split())
        raise InvalidInput(f"--races-since needs a checkout that git can read, but git says: {reason}")
    return done.stdout
