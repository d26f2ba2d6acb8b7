"""What the user has said about a Compose project, and the files and profiles that follow from it.

The rules are those of `docker compose`. They are applied here because podman-compose has other ones, and
because the program is always called with explicit files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from stormcellar.harness.core.plan.plan import Plan, PlanError, compose_paths

DEFAULT_FILES: Final = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_FILES: Final = (
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
)
"""Both in the order in which Compose prefers them."""
_ASSIGNMENT: Final = re.compile(
    r"""\s*(?:export\s+)?([\w.-]+)\s*=\s*(?:"([^"]*)"|'([^']*)'|(.*?))(?:\s+#.*|\s*)"""
)


@dataclass(frozen=True, slots=True)
class ComposeOptions:
    """`paths` are Compose files, or one directory. The other fields are the options of `harness run` with the
    same names."""

    paths: tuple[Path, ...]
    profiles: tuple[str, ...] = ()
    project: str = "auto"
    skip_override: bool = False
    share: tuple[str, ...] = ()

    @classmethod
    def of_plan(cls, plan: Plan) -> ComposeOptions:
        return cls(compose_paths(plan.compose), plan.profile, plan.project, plan.skip_override, plan.share)

    def files(self) -> tuple[Path, ...]:
        """The absolute paths of the project's files. Raises `PlanError`.

        A directory stands for the files that `docker compose` would use there. So does the first of those
        files when it is named alone, because otherwise the run would test another configuration than the one
        that `docker compose up` starts."""
        first, *others = found = [Path(os.path.abspath(path)) for path in self.paths]
        if not others and first.is_dir():
            found = _default_files(first, self.skip_override)
            if not found:
                raise PlanError(f"--compose: there is no compose.yaml in {self.paths[0]} or above it")
        elif not others and not self.skip_override:
            usual = _default_files(first.parent, skip_override=False)
            found = usual if usual[:1] == [first] else found
        if missing := [path for path in found if not path.is_file()]:
            raise PlanError(f"--compose: there is no file {os.path.relpath(missing[0])}")
        return tuple(found)

    def enabled_profiles(self, directory: Path) -> tuple[str, ...]:
        """Those of `--profile`, or else those of `COMPOSE_PROFILES`."""
        names = _variables(directory).get("COMPOSE_PROFILES", "").split(",")
        return self.profiles or tuple([name.strip() for name in names if name.strip()])


def read_env_file(path: Path) -> dict[str, str]:
    """The variables in a file such as `.env`, without interpolation. A file that cannot be read has none."""
    try:
        lines = path.read_text(encoding="utf-8-sig", errors="replace").splitlines()
    except OSError:
        return {}
    matches = [match for line in lines if (match := _ASSIGNMENT.fullmatch(line))]
    return {match[1]: match[2] or match[3] or match[4] or "" for match in matches}


def _variables(directory: Path) -> Mapping[str, str]:
    return {**read_env_file(directory / ".env"), **os.environ}


def _default_files(directory: Path, skip_override: bool) -> list[Path]:
    variables = _variables(directory)
    if named := variables.get("COMPOSE_FILE"):
        names = named.split(variables.get("COMPOSE_PATH_SEPARATOR") or os.pathsep)
        return [Path(os.path.normpath(directory / name)) for name in names]
    for folder in (directory, *directory.parents):
        if files := [folder / name for name in DEFAULT_FILES if (folder / name).is_file()]:
            overrides = [folder / name for name in OVERRIDE_FILES if (folder / name).is_file()]
            return [files[0], *([] if skip_override else overrides[:1])]
    return []
