"""Writes the names of accepted findings into the user's file."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from stormcellar.harness.core.records.atomic_write import ArtifactsError


def append_names(file: Path, names: Sequence[str]) -> None:
    """Adds to a file of the user's, and leaves the rest of it as it is. Raises `ArtifactsError`."""
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        before = file.read_bytes() if file.exists() else b""
        encoding = {b"\xff\xfe": "utf-16-le", b"\xfe\xff": "utf-16-be"}.get(before[:2], "utf-8")
        with file.open("a", encoding=encoding) as output:
            if before and not before.endswith("\n".encode(encoding)):
                output.write("\n")
            output.writelines(f"{name}\n" for name in names)
    except OSError as error:
        raise ArtifactsError(f"{file} could not be written: {error.strerror or error}") from None
