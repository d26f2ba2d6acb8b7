"""Makes sure that a worker of Dask tests the same build of a server as this machine would."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from hashlib import file_digest
from os import stat
from typing import Any, Final, NamedTuple, TypeVar

from stormcellar.errors import Failed
from stormcellar.harness.definitions.database import requirements
from stormcellar.harness.one_run.assembly.definition import Definition

DIGEST_CHARS: Final = 12
SHEBANG_BYTES_MAX: Final = 1000

T = TypeVar("T")


class OtherBuild(Failed):
    """The reason why a worker gets no jobs."""


class Build(NamedTuple):
    """Of one program's file. `version` is empty if it does not print any."""

    digest: str
    version: str

    def __str__(self) -> str:
        return f"{self.version} (SHA-256 {self.digest})" if self.version else f"SHA-256 {self.digest}"


class ExpectedBuilds(NamedTuple):
    """The builds of a description's `programs` on the machine of the search."""

    definition: Definition
    system: str
    settings: Sequence[str]
    builds: Mapping[str, Build]

    @classmethod
    def here(cls, definition: Definition, system: str, settings: Sequence[str]) -> ExpectedBuilds:
        description, builds = definition.create_system(system, settings), {}
        for program in getattr(description, "programs", ()):
            if path := requirements.path_of(program):
                status = stat(path)
                builds[program] = _build_of(path, status.st_ino, status.st_ctime_ns)
        return cls(definition, system, settings, builds)

    def checked(self, work: Callable[..., T], *arguments: Any) -> T:
        """Does the `work` on a worker. Raises `OtherBuild`."""
        theirs = self.here(self.definition, self.system, self.settings).builds
        for program, ours in self.builds.items():
            if program not in theirs:
                raise OtherBuild(f"it lacks {program}")
            if theirs[program].digest != ours.digest:
                raise OtherBuild(f"its {program} is {theirs[program]}, but ours is {ours}")
        return work(*arguments)


@lru_cache
def _build_of(path: str, *_identity: int) -> Build:
    with open(path, "rb") as file:
        if not file.readline(SHEBANG_BYTES_MAX).startswith(b"#!"):  # where pip names its own Python
            file.seek(0)
        digest = file_digest(file, "sha256").hexdigest()[:DIGEST_CHARS]
    return Build(digest, requirements.version_of(path))
