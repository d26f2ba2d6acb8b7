"""The file that tells the next command where to continue unfinished aimed tries.

It has the fingerprint of the project, and the aimed tries begin again once that has changed.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import RunningDatabase, command_lines
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.search.fingerprint import take_fingerprint
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

FORMAT: Final = 2
"""Format 1 had no fingerprint."""


class Unfinished(msgspec.Struct):
    """`done` has the digests of the attempts that are covered."""

    format: int
    done: list[str]
    fingerprint: str = ""


def read_unfinished(path: Path) -> Unfinished | None:
    """A file that cannot be read only makes the search begin again."""
    with suppress(OSError, ValueError):
        return msgspec.json.decode(path.read_bytes(), type=Unfinished)
    return None


def write_unfinished(path: Path, done: Collection[str], fingerprint: str) -> None:
    """Raises `ArtifactsError`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, msgspec.json.encode(Unfinished(FORMAT, sorted(done), fingerprint)))


def fingerprint_of(plan: Plan, definition: Definition, runs: Path, since_ns: int) -> str | None:
    """A digest of the environment, the service's commands, the files of the project apart from `runs`, and
    the code of its libraries. It is None if there are too many files, or if one has changed since
    `since_ns`, because nobody then knows which version was tried."""
    words = _words(plan, definition)
    cwd = Path(definition.cwd or getattr(definition.system, "cwd", None) or ".").resolve()
    programs = filter(os.path.isfile, [cwd / (shutil.which(word) or word) for word in words])
    roots = {cwd, runs.resolve().parent}
    fingerprint = take_fingerprint(words, os.environ, roots, [runs], since_ns, programs)
    return None if fingerprint is None or fingerprint.written else fingerprint.digest


def _words(plan: Plan, definition: Definition) -> list[str]:
    """The words of the nodes' commands, and their variables."""
    system = definition.create_system(plan.system, plan.set)
    if not isinstance(system, Database):
        return []
    vars(system)["secret"] = ""  # which is random otherwise
    words: list[str] = []
    for command in command_lines(system, plan.nodes):
        words += command.split() if isinstance(command, str) else command
    nodes = [Node(name, "127.0.0.1", system.port, f"/{name}", "127.0.0.1") for name in plan.nodes]
    describe = RunningDatabase(system, nodes).describe
    with suppress(ClusterError):  # which a run reports
        for node in nodes:
            words += [f"{name}={value}" for name, value in describe(system.environment, node).items()]
    for server in getattr(system, "servers", {}).values():
        if password := getattr(server, "random_password", ""):  # which differs in each command
            words = [word.replace(password, "") for word in words]
    return words
