"""Compiles the C libraries that we preload into simulated and local processes, and checks that this machine
can load them."""

from __future__ import annotations

import ctypes
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.way_out import WAY_OUT
from stormcellar.harness.core.records.atomic_write import ArtifactsError, write_atomically

SIMULATOR: Final = Path(__file__).parents[1] / "simulator"
PYTHON_LIBRARY: Final = SIMULATOR / "inside"
SERVER_LIBRARY: Final = SIMULATOR / "native" / "library"
ISOLATION_LIBRARY: Final = SIMULATOR / "isolation"
COMMON: Final = SIMULATOR / "common"
"""The headers with the code that the libraries share."""
INSTALL: Final = (
    "install a compiler and the headers of the GNU C library (`apt install gcc libc6-dev`). "
    f"Meanwhile, {WAY_OUT}"
)
ERRORS_SHOWN: Final = 3
ADDR_NO_RANDOMIZE: Final = 0x0040000
OPTIONS: Final = ("-O1", "-shared", "-fPIC", "-fno-delete-null-pointer-checks")
"""The last is needed because the C library's headers rule out null pointers that its functions accept."""
LINKED: Final = ("-ldl", "-pthread")
"""These libraries became a part of the C library only in glibc 2.34."""


@cache
def compiled(*sources: Path) -> bytes:
    """The shared library that these C files of one folder make. Raises `ClusterError`.

    Compiling takes longer than a short run, so the library is kept beside Python's own compiled files or, if
    that folder is read-only, in the user's cache."""
    if not (compiler := shutil.which("cc")):
        raise ClusterError(f"the simulator needs a C compiler, and there is no `cc` on PATH; {INSTALL}")
    folder = sources[0].parent
    inputs = [
        file.read_bytes() for file in (*sources, *sorted(folder.glob("*.h")), *sorted(COMMON.glob("*.h")))
    ]
    machine = OPTIONS, platform.machine(), platform.libc_ver(), Path(compiler).resolve()
    name = f"library.{sha256(repr((inputs, machine)).encode()).hexdigest()[:16]}.so"
    places = [place / name for place in _caches(folder)]
    for kept in places:
        with suppress(OSError):
            if kept.stat().st_uid in (os.getuid(), 0, folder.stat().st_uid):  # others must not plant code
                return kept.read_bytes()
    library = _compile(compiler, sources)
    for kept in places:
        with suppress(OSError, ArtifactsError):
            kept.parent.mkdir(parents=True, exist_ok=True)
            write_atomically(kept, library)
            break
    return library


def _caches(folder: Path) -> list[Path]:
    """The places for the library of this folder, the best first. A user without a home has only one."""
    own = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"))
    return [
        folder / "__pycache__",
        *([own / "stormcellar"] if own.parent.is_dir() and own.is_absolute() else []),
    ]


def _compile(compiler: str, sources: Sequence[Path]) -> bytes:
    with TemporaryDirectory(prefix="stormcellar-") as directory:
        library = Path(directory, "library.so")
        words = [compiler, *OPTIONS, "-o", str(library), *map(str, sources), *LINKED]
        try:
            subprocess.run(words, check=True, capture_output=True, text=True, errors="replace")
            return library.read_bytes()
        except OSError as error:
            why = str(error)
        except subprocess.CalledProcessError as error:
            lines = (error.stderr + error.stdout).splitlines()
            telling = [line for line in lines if "error" in line] or lines
            why = " / ".join(telling[:ERRORS_SHOWN]) or f"exit status {error.returncode}"
    raise ClusterError(f"{compiler} cannot build the simulator's C library ({why}); {INSTALL}")


def preloading(library: Path, directory: Path) -> dict[str, str]:
    """The environment that loads `PYTHON_LIBRARY` or `SERVER_LIBRARY`, and `ISOLATION_LIBRARY` behind it.
    They are put into `directory`, and so is `SERVER_LIBRARY` in any case, because a Python program may start
    others. Raises `ClusterError`."""
    if {" ", ":"} & set(str(directory)):
        raise not_loaded(f"LD_PRELOAD allows neither a space nor a colon in {directory}")
    paths = {
        folder: directory / f"{folder.name}.so" for folder in (library, SERVER_LIBRARY, ISOLATION_LIBRARY)
    }
    for folder, path in paths.items():
        if not path.exists():  # processes that run have it in their memory, and must not see it change
            path.write_bytes(compiled(*sorted(folder.glob("*.c"))))
            path.chmod(0o644)
    return {"LD_PRELOAD": f"{paths[library]} {paths[ISOLATION_LIBRARY]}"}


def not_loaded(why: str) -> ClusterError:
    return ClusterError(
        f"the simulator's C library cannot be loaded ({why}); it is in the temporary directory, so set "
        f"TMPDIR to a directory with a plain name from which programs may run. Meanwhile, {WAY_OUT}"
    )


def check_libraries() -> None:
    """Raises `ClusterError` unless this machine can build the libraries, and load them."""
    with TemporaryDirectory(prefix="stormcellar-") as directory:
        env = os.environ | preloading(PYTHON_LIBRARY, Path(directory))
        words = [sys.executable, "-I", "-S", "-c", ""]
        if why := subprocess.run(words, env=env, capture_output=True, text=True, check=False).stderr:
            raise not_loaded(why.splitlines()[0])


@contextmanager
def fixed_addresses() -> Iterator[bool]:
    """Programs that are started in this block get the same memory addresses in every run. Yields False where
    personality(2) is forbidden."""
    personality: Callable[[int], int] = getattr(ctypes.CDLL(None), "personality", lambda persona: -1)
    is_allowed = personality(ADDR_NO_RANDOMIZE) != -1
    try:
        yield is_allowed
    finally:
        if is_allowed:
            personality(0)
