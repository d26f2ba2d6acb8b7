"""Turns the project back into the base of its change, which only this batch's sandbox sees."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping
from pathlib import Path

from stormcellar.harness.races.model.results import Probes
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


def put_in_place(files: Mapping[str, bytes | None], tell: Callable[[Probes], object]) -> None:
    """Gives each file its contents, or removes it. A leak of the sandbox would cost the user uncommitted
    work. So we first create a new file in each folder, and the search only lets us continue if it sees
    none."""
    name = f".stormcellar-{secrets.token_hex(8)}"
    folders = {next(folder for folder in Path(file).parents if folder.exists()) for file in files}
    probes = [folder / name for folder in sorted(folders)]
    for probe in probes:
        probe.touch(exist_ok=False)
    tell(Probes(list(map(str, probes))))
    for probe in probes:
        probe.unlink()
    for file, contents in files.items():
        path = Path(file)
        if path.is_file():
            path.unlink()
        if contents is not None:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(contents)
