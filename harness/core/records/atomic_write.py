"""Replaces a file atomically: also after a crash it is either the old or the new one, whole.

The data are written to a temporary file, synced, and renamed (atomic: POSIX rename(2)); then the directory is
synced.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from stormcellar.errors import Failed
from stormcellar.known_secrets import without_secrets

REPORTS: Final = (".html", ".svg", ".md", ".txt", "results.json", "servers.json", "faults.json")
"""The endings of the files that people pass on. Plans and histories need their real values for a replay."""


class ArtifactsError(Failed):
    """A file of a run cannot be written or read; the message names the file and the reason."""


def write_atomically(path: Path, data: bytes, is_report: bool = False) -> None:
    """Masks the secrets in a report. Raises `ArtifactsError`, and then leaves the old file as it was."""
    if is_report or path.name.endswith(REPORTS):
        data = without_secrets(data.decode(errors="surrogateescape")).encode(errors="surrogateescape")
    temporary = path.with_name(f".{path.name}.{os.getpid()}.tmp")
    try:
        with temporary.open("wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
        sync_directory(path.parent)
    except OSError as error:
        with suppress(OSError):
            temporary.unlink(missing_ok=True)
        raise ArtifactsError(f"{path} could not be written: {error.strerror or error}") from None


def sync_directory(path: Path) -> None:
    """Makes new names in a directory durable, except on Windows, where a directory cannot be opened."""
    if os.name != "posix":
        return
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
