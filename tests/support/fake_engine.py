"""A container engine without containers: a program `podman` that keeps its state in a file beside it.

state.json    {"containers": {ID: as `podman inspect` prints it}, "services": as in a Compose file, ...}
commands      the words of each call, a JSON list in each line
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

from tests.support import fake_podman

container = fake_podman.container


class FakeEngine:
    """Installs the program in `directory`, which belongs into PATH."""

    def __init__(self, directory: Path, *containers: dict[str, Any]) -> None:
        self.program = directory / "podman"
        self.program.write_text(f"#!{sys.executable} -IS\n{Path(fake_podman.__file__).read_text()}")
        self.program.chmod(0o755)
        self._directory = directory
        self.write({found["Id"]: found for found in containers})

    def write(self, containers: dict[str, Any], **others: Any) -> None:
        services = {"a": {}, "b": {}}
        usual = {"volumes": [], "images": ["helper"], "services": services, "refuses_privileges": False}
        fake_podman.replace(str(self._directory), {"containers": containers, **usual, **others})

    @property
    def containers(self) -> dict[str, Any]:
        found: dict[str, Any] = json.loads((self._directory / "state.json").read_text())["containers"]
        return found

    def commands(self, word: str) -> list[list[str]]:
        """The calls that began with this word."""
        lines = (self._directory / "commands").read_text().splitlines()
        return [words for words in map(json.loads, lines) if words[0] == word]
