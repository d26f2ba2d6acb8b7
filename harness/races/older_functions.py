"""Functions of earlier releases, which nothing here uses any more."""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from pathlib import Path

from stormcellar.harness.search.fingerprint import take_fingerprint


def surroundings(root: Path, environment: Mapping[str, str]) -> str:
    """A digest of the environment, the installed packages, and the project's files."""
    fingerprint = take_fingerprint((), environment, [root], [root / "runs"], sys.maxsize)
    return fingerprint.digest if fingerprint else ""


def moved_path(path: str, other: str) -> str:
    """Gives `/orders/7/pay` the id of `/orders/3/cancel`. Only ids within their common beginning are
    replaced."""
    parts = path.split("/")
    for at, (own, theirs) in enumerate(zip(parts, other.split("/"), strict=False)):
        if own != theirs and not all(
            re.search(r"\d", part) and not re.fullmatch(r"v\d+", part) for part in (own, theirs)
        ):
            break
        parts[at] = theirs
    return "/".join(parts)


WAITING_S = 0.1
"""A statement of SQLite that took this long was taken to wait for a lock."""
