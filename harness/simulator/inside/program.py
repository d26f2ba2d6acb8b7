"""Runs the command line of a simulated process, as a shell would."""

from __future__ import annotations

import builtins
import os
import re
import runpy
import shlex
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path
from types import ModuleType

_PYTHON = re.compile(r"(python|pypy)[\d.]*(\.exe)?")
_WITH_VALUE = ("-W", "-X")


def words(command: str | Sequence[str]) -> list[str]:
    return shlex.split(command) if isinstance(command, str) else [str(word) for word in command]


def split(words: Sequence[str], path: str | None = None) -> tuple[str, list[str]] | None:
    """The interpreter of a command line, and its arguments. A script has that of its first line. None: the
    program is not in Python."""
    program, *rest = words
    if _PYTHON.fullmatch(Path(program).name):
        return program, rest
    found = shutil.which(program, path=path) or program
    try:
        with open(found, "rb") as file:
            first = file.readline(500).decode(errors="replace")
    except OSError:
        return None
    interpreter = first.removeprefix("#!").split()
    if not first.startswith("#!") or not interpreter:
        return None
    if interpreter[0].endswith("/env") and len(interpreter) > 1:
        interpreter = interpreter[1:]
    return (interpreter[0], [found, *rest]) if _PYTHON.fullmatch(Path(interpreter[0]).name) else None


def run(arguments: Sequence[str]) -> None:
    """Runs the program. `arguments` are the interpreter's command-line arguments."""
    rest = list(arguments)
    is_safe = "PYTHONSAFEPATH" in os.environ
    while rest and rest[0].startswith("-") and rest[0] not in ("-m", "-c", "-"):
        option = rest.pop(0)
        is_safe = is_safe or option in ("-P", "-I")
        if option in _WITH_VALUE:
            rest.pop(0)
    if not rest:
        raise SystemExit("python without a program waits for its input, and there is none")
    add_python_path()
    # `runpy.run_path` would remove the module when the script ends, though its threads may still need it.
    main = sys.modules["__main__"] = ModuleType("__main__")
    vars(main)["__builtins__"] = builtins
    if "__mp_main__" in sys.modules:  # the fork server has imported `multiprocessing`
        sys.modules["__mp_main__"] = main
    if rest[0] == "-c":
        sys.argv = ["-c", *rest[2:]]
        _add_path("", is_safe)
        exec(compile(rest[1], "<string>", "exec", dont_inherit=True), vars(main))  # noqa: S102 -- as asked for
    elif rest[0] == "-m":
        sys.argv = rest[1:]
        _add_path(os.getcwd(), is_safe)
        runpy._run_module_as_main(rest[1])  # type: ignore[attr-defined]
    elif not rest[0].endswith(".py") and not _is_source(rest[0]):
        sys.argv = rest
        runpy.run_path(rest[0], run_name="__main__")
    else:
        sys.argv = rest
        _add_path(str(Path(rest[0]).resolve().parent), is_safe)
        file = main.__file__ = os.path.abspath(rest[0])
        exec(compile(Path(file).read_bytes(), file, "exec", dont_inherit=True), vars(main))  # noqa: S102


def _is_source(path: str) -> bool:
    """False for the other things that Python runs: a directory, a zip archive or a compiled file."""
    return os.path.isfile(path) and b"\0" not in Path(path).read_bytes()


def add_python_path() -> None:
    added = [part for part in os.environ.get("PYTHONPATH", "").split(os.pathsep) if part]
    sys.path[:0] = [part for part in added if part not in sys.path]


def _add_path(folder: str, is_safe: bool) -> None:
    if not is_safe:
        sys.path.insert(0, folder)
