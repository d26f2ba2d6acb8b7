"""The archives in which earlier releases brought a run back from a worker of Dask."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeVar

T = TypeVar("T")


def elsewhere(work: Callable[[Path], T]) -> tuple[T, bytes]:
    """Does the `work` on a worker of Dask, and returns its result with an archive of the folder that it
    left."""
    with TemporaryDirectory(prefix="stormcellar-") as temporary:
        folder, packed = Path(temporary, "run"), io.BytesIO()
        result = work(folder)
        if folder.exists():
            with tarfile.open(fileobj=packed, mode="w:gz") as archive:
                archive.add(folder, ".")
        return result, packed.getvalue()


def unpack(packed: bytes, folder: Path) -> None:
    """Writes the plain files of an archive from `elsewhere` into `folder`."""
    if not packed:
        return
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        for member in archive:
            path = (folder / member.name).resolve()
            if member.isfile() and path.is_relative_to(folder.resolve()):
                contents = archive.extractfile(member)
                assert contents is not None
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(contents.read())
