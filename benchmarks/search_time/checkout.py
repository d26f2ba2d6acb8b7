"""A checkout of Stormcellar, whose Python runs the commands of the benchmark."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Final, NamedTuple

ROOT: Final = Path(__file__).resolve().parents[2]


class Checkout(NamedTuple):
    path: Path

    @property
    def python(self) -> Path:
        return self.path / ".venv/bin/python"

    @property
    def name(self) -> str:
        """Its commit, or else the name of its folder."""
        words = ["git", "-C", str(self.path), "describe", "--always", "--dirty"]
        return (
            subprocess.run(words, capture_output=True, text=True, check=False).stdout.strip()
            or self.path.name
        )

    @property
    def environment(self) -> dict[str, str]:
        """With it, both checkouts get the same benchmarks and planted servers, which are ours."""
        path = os.pathsep.join([str(self.python.parent), os.environ["PATH"]])
        return {**os.environ, "PATH": path, "PYTHONPATH": str(ROOT)}

    def harness(self, options: str) -> list[str]:
        return [str(self.python), "-m", "stormcellar.harness", *options.split()]

    def module(self, name: str, *arguments: str) -> list[str]:
        return [str(self.python), "-m", f"benchmarks.search_time.{name}", *arguments]
