"""The fingerprint of a project: whatever may decide how it behaves, or what its schema is.

A try says nothing about other code, so a search only uses the results of an earlier command while the
fingerprint is unchanged. It has every file of the project that is not evidently an output, because we cannot
tell which ones a program reads. It depends on their contents, so that it survives a fresh checkout in CI.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from hashlib import sha256
from itertools import chain, islice
from pathlib import Path
from typing import Final

from msgspec import Struct

from stormcellar.harness.core.records.run_dir import is_in_run_dir

FILES_MAX: Final = 300_000
READ_BYTES_MAX: Final = 4_000_000
LARGE_READ_BYTES_MAX: Final = 200_000_000
"""The files above `READ_BYTES_MAX` are read up to this total. The others are described by size and time."""
OUTPUT: Final = (".log", ".out", ".pid", ".pyc", ".coverage", ".lcov", "coverage.json")
CODE: Final = (".py", ".so", ".sql", ".js")
_MANIFESTS: Final = (f".dist-info{os.sep}RECORD", f"{os.sep}package.json")
_REPORT: Final = re.compile(rb"(<\?xml[^>]*>)?\s*<(testsuites?|coverage)\b")
_OF_ONE_INSTALLATION: Final = re.compile(rb"^.*\.dist-info/uv_cache\.json,.*$", re.MULTILINE)
"""The line of a manifest for the file in which uv notes the times of the package's sources."""
_OF_ONE_JOB: Final = re.compile(
    r"(PYTEST|GITHUB|RUNNER|ACTIONS|CI|GITLAB|CIRCLE|BUILDKITE|BUILD|SSH|XDG|TERM|VSCODE|SYSTEMD)_\w+"
    r"|_|OLDPWD|SHLVL|HOSTNAME|COLUMNS|LINES|TMUX\w*|WINDOWID|INVOCATION_ID|JOURNAL_STREAM"
)
"""The variables that differ between equal commands."""


class Fingerprint(Struct, frozen=True):
    """`settings` is a digest of the options, the variables and Python's version, and `files` has one for each
    file. Those that were `written` during the command may be outputs of its tests."""

    settings: str = ""
    files: dict[str, str] = {}
    written: frozenset[str] = frozenset()

    @property
    def digest(self) -> str:
        return _digest(ascii((self.settings, sorted(self.files.items()))).encode())

    def changed_files(self, old: Fingerprint) -> list[str]:
        """Leaves out what the tests write in each command, such as an upload or a database of SQLite. But
        code that was written during a command always counts, because nobody knows which version has run."""
        return [file for file in sorted({*self.files, *old.files}) if self._has_changed(file, old)]

    def _has_changed(self, file: str, old: Fingerprint) -> bool:
        if file.endswith(CODE) and (file in self.written or file in old.written):
            return True
        return self.files.get(file) != old.files.get(file) and not self._is_output(file, old)

    def _is_output(self, file: str, old: Fingerprint) -> bool:
        is_input_now = file in self.files and file not in self.written
        was_input = file in old.files and file not in old.written
        return not (is_input_now or was_input)


def take_fingerprint(
    settings: object,
    environment: Mapping[str, str],
    roots: Iterable[Path],
    ignored: Collection[Path],
    since_ns: int,
    programs: Iterable[Path] = (),
    import_path: Iterable[str] = (),
) -> Fingerprint | None:
    """Describes the files below the `roots` apart from the `ignored` paths, the `programs`, and the libraries
    that these, this process and one with the `import_path` can import. The command began at `since_ns`.
    Returns None if there are too many files."""
    skipped = {str(path.resolve()) for path in ignored}
    programs = list(programs)
    found = chain(
        map(str, programs),
        *[_of_project(root.resolve(), skipped) for root in roots],
        *[_of_library(folder, skipped) for folder in _libraries(programs, import_path)],
    )
    if len(names := list(islice(found, FILES_MAX))) == FILES_MAX:
        return None
    files, written = {}, set()
    unread = _too_large(set(names) - skipped)
    for file in set(names) - skipped:
        with suppress(OSError):
            if digest := unread.get(file) or _digest_of_file(file):
                files[file] = digest
                if os.stat(file).st_ctime_ns >= since_ns:
                    written.add(file)
    variables = sorted(pair for pair in environment.items() if not _OF_ONE_JOB.fullmatch(pair[0]))
    return Fingerprint(_digest(ascii((settings, variables, sys.version)).encode()), files, frozenset(written))


def _too_large(files: Iterable[str]) -> dict[str, str]:
    """The size and the time of each file that would take too long to read, the largest ones first."""
    statuses = {}
    for file in files:
        with suppress(OSError):
            if (status := os.stat(file)).st_size > READ_BYTES_MAX:
                statuses[file] = status
    total = sum(status.st_size for status in statuses.values())
    described = {}
    for file in sorted(statuses, key=lambda file: (-statuses[file].st_size, file)):
        if total <= LARGE_READ_BYTES_MAX:
            break
        status = statuses[file]
        described[file] = f"{status.st_size} {status.st_mtime_ns}"
        total -= status.st_size
    return described


def _digest_of_file(file: str) -> str:
    """Is empty for a socket or the like, and for a report of JUnit or of coverage."""
    if not os.path.isfile(file):
        return ""
    contents = Path(file).read_bytes()
    if file.endswith(_MANIFESTS):
        contents = _OF_ONE_INSTALLATION.sub(b"", contents)
    return "" if _REPORT.match(contents) else _digest(contents)


def _digest(data: bytes) -> str:
    return sha256(data).hexdigest()[:16]


def _of_project(root: Path, skipped: Collection[str]) -> Iterator[str]:
    for folder, folders, names in _walk(root, skipped):
        if "node_modules" in folders:
            folders.remove("node_modules")
            yield from _of_library(Path(folder, "node_modules"), skipped)
        yield from (os.path.join(folder, name) for name in names if not name.endswith(OUTPUT))


def _libraries(programs: Iterable[Path], import_path: Iterable[str]) -> set[Path]:
    """The standard library is described by Python's version."""
    folders = {Path(entry).resolve() for entry in (*sys.path, *import_path)}
    for program in programs:
        if program.suffix == ".py":
            folders.add(program.parent)
        folders.update(program.parent.parent.glob("lib/python*/site-packages"))
    standard = {folder.parent for folder in folders if folder.name == "lib-dynload"}
    standard.add(Path(os.__file__).resolve().parent)
    return folders - standard - {folder / "lib-dynload" for folder in standard}


def _of_library(root: Path, skipped: Collection[str]) -> Iterator[str]:
    """The manifests of the installed packages stand for their code, unless that was edited later. A folder
    that is no installation has no such manifests, so all of its code counts, apart from the files that
    another search leaves in its run directories there."""
    is_installation = root.name in ("site-packages", "dist-packages", "node_modules")
    files = (os.path.join(folder, name) for folder, _, names in _walk(root, skipped) for name in names)
    if not is_installation:
        code = (file for file in files if file.endswith(CODE))
        yield from (file for file in code if not is_in_run_dir(file.removeprefix(str(root))))
        return
    times_ns = {}
    for file in files:
        if file.endswith((*CODE, *_MANIFESTS)):
            with suppress(OSError):
                times_ns[file] = os.stat(file).st_mtime_ns
    manifests = [file for file in times_ns if file.endswith(_MANIFESTS)]
    installed_ns = max([times_ns[file] for file in manifests], default=-1)
    yield from manifests
    yield from (file for file, time_ns in times_ns.items() if time_ns > installed_ns)


def _walk(root: Path, skipped: Collection[str]) -> Iterator[tuple[str, list[str], list[str]]]:
    """Leaves out hidden folders, caches and virtual environments."""
    for folder, folders, names in os.walk(root):
        folders[:] = [name for name in folders if _is_visited(os.path.join(folder, name), skipped)]
        yield folder, folders, names


def _is_visited(folder: str, skipped: Collection[str]) -> bool:
    if os.path.basename(folder).startswith((".", "__pycache__", "htmlcov")) or folder in skipped:
        return False
    return not os.path.exists(os.path.join(folder, "pyvenv.cfg"))
