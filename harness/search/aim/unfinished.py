"""The file that tells the next command where to continue unfinished aimed tries.

A try says nothing about other code, so the file has a fingerprint of whatever may decide how the service
behaves, or what its schema is. In doubt, the aimed tries begin again.
"""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from hashlib import sha256
from itertools import islice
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
from stormcellar.harness.simulator.programs.inputs import OF_THE_SESSION

FORMAT: Final = 2
"""Format 1 had no fingerprint."""
FILES_MAX: Final = 300_000
OUTPUT: Final = (".log", ".out", ".pid", ".pyc", ".coverage")
CODE: Final = (".py", ".so", ".sql")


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
    variables = [f"{name}={value}" for name, value in sorted(os.environ.items())]
    settings = words, [pair for pair in variables if not pair.startswith(OF_THE_SESSION)]
    digest = sha256(ascii(settings).encode())
    files = list(islice(_files(definition, words, runs.resolve()), FILES_MAX))
    if len(files) == FILES_MAX:
        return None
    for file in sorted(set(files)):
        with suppress(OSError):
            status = os.stat(file)
            if status.st_ctime_ns >= since_ns:
                return None
            digest.update(ascii((file, status.st_size, status.st_mtime_ns)).encode())
    return digest.hexdigest()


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


def _files(definition: Definition, words: list[str], runs: Path) -> Iterator[str]:
    cwd = Path(definition.cwd or getattr(definition.system, "cwd", None) or ".").resolve()
    for project in {cwd, runs.parent}:
        yield from (file for file in _below(project, runs) if not file.endswith(OUTPUT))
    libraries = {Path(entry).resolve() for entry in sys.path}
    for word in words:
        file = cwd / (shutil.which(word) or word)
        if not os.path.isfile(file):
            continue
        yield str(file)
        if file.suffix == ".py":
            libraries.add(file.parent)
        libraries.update(file.parent.parent.glob("lib/python*/site-packages"))
    for library in libraries:
        yield from (file for file in _below(library, runs) if file.endswith(CODE))


def _below(root: Path, runs: Path) -> Iterator[str]:
    for folder, folders, names in os.walk(root):
        visible = [name for name in folders if not name.startswith((".", "__pycache__"))]
        folders[:] = [name for name in visible if os.path.join(folder, name) != str(runs)]
        yield from (os.path.join(folder, name) for name in names)
