"""What `.ci/parts.toml` and `.ci/durations.json` contain."""

from __future__ import annotations

import json
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

ROOT = Path(__file__).resolve().parents[2]
SETTINGS_FILE = ROOT / ".ci/parts.toml"
DURATIONS_FILE = ROOT / ".ci/durations.json"

Group = Literal["fixed", "core", "kubernetes", "slices"]
"""Where CI runs a slow test."""


@dataclass(frozen=True)
class Budgets:
    fixed_s: float
    core_s: float
    slice_s: float
    kubernetes_s: float = 0


@dataclass(frozen=True)
class Settings:
    budgets: Budgets
    fixed: tuple[str, ...]
    """The folders, files, functions and single cases that every landing runs."""
    core_folders: tuple[str, ...]
    cheap_below_s: float
    test_slices: int
    job_slices: tuple[Mapping[str, float], ...]
    """The remaining slices, each with its make targets and their recorded seconds."""
    kubernetes: tuple[str, ...] = ()
    """The tests on Kubernetes that every landing runs."""

    @property
    def slices(self) -> int:
        return self.test_slices + len(self.job_slices)

    def is_fixed(self, test: str) -> bool:
        return any(includes(entry, test) for entry in self.fixed)

    def group_of(self, test: str, durations_s: Mapping[str, float]) -> Group:
        """A test of the core counts as cheap until it has a recorded duration. A test on Kubernetes never
        does, because each worker that gets one has to start a lab."""
        if self.is_fixed(test):
            return "fixed"
        if "kubernetes" in test:
            return "kubernetes" if any(includes(entry, test) for entry in self.kubernetes) else "slices"
        is_cheap = durations_s.get(test, 0) < self.cheap_below_s
        if is_cheap and any(includes(folder, test) for folder in self.core_folders):
            return "core"
        return "slices"


def includes(entry: str, test: str) -> bool:
    """Whether pytest would run the test if you named `entry`. So `test_a` does not include `test_ab`."""
    return test == entry or test.startswith((f"{entry}/", f"{entry}::", f"{entry}["))


def file_of(test: str) -> str:
    return test.partition("::")[0]


def read_settings() -> Settings:
    content = tomllib.loads(SETTINGS_FILE.read_text())
    return Settings(
        budgets=Budgets(**content["budgets"]),
        fixed=tuple(entry for entries in content["fixed"].values() for entry in entries),
        core_folders=tuple(content["core"]["folders"]),
        cheap_below_s=content["core"]["cheap_below_s"],
        test_slices=content["test_slices"],
        job_slices=tuple(content["job_slices"]),
        kubernetes=tuple(content["kubernetes"]["tests"]),
    )


def read_durations(file: Path = DURATIONS_FILE) -> dict[str, float]:
    """The seconds that each slow test adds to a part. pytest-split reads the same file."""
    return dict(json.loads(file.read_text()))


def write_durations(durations: Mapping[str, float], file: Path = DURATIONS_FILE) -> None:
    file.write_text(json.dumps(durations, indent=0, sort_keys=True) + "\n")


def minutes(duration_s: float) -> str:
    """A duration such as `12:05`."""
    return "{}:{:02}".format(*divmod(round(duration_s), 60))
