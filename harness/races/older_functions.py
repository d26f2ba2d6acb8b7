"""Functions of earlier releases, which nothing here uses any more."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path

from stormcellar.harness.search.fingerprint import take_fingerprint


def surroundings(root: Path, environment: Mapping[str, str]) -> str:
    """A digest of the environment, the installed packages, and the project's files."""
    fingerprint = take_fingerprint((), environment, [root], [root / "runs"], sys.maxsize)
    return fingerprint.digest if fingerprint else ""
