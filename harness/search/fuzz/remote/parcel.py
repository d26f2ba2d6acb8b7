"""What a worker needs to make the same runs as this process: the user's files, the environment, the working
directory and `sys.path`.

A worker cannot put the files at their own paths, so it unpacks them below a temporary directory. Every path
in the test's objects is rewritten to match, and so are the paths of the interpreter and of its packages.
"""

from __future__ import annotations

import copyreg
import os
import pickle
import pickletools
import re
import sys
import sysconfig
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from importlib.metadata import distributions
from pathlib import Path, PosixPath
from platform import python_version
from tempfile import gettempdir
from typing import Final

import stormcellar
from stormcellar.harness.core.plan.plan import PlanError

SIZE_MAX_MB: Final = 200
LEFT_OUT: Final = frozenset({"__pycache__", "node_modules"})
OF_THE_MACHINE: Final = re.compile(
    r"PATH|HOME|USER|LOGNAME|TMPDIR|VIRTUAL_ENV|PYTHONHOME|(LD|XDG|CONDA|SSH|DASK)_\w+|STORMCELLAR_(CACHE_MB|COVERAGE)"
)
"""The variables that are not sent. A worker keeps its own."""
TEXTS: Final = frozenset({"SHORT_BINUNICODE", "BINUNICODE"})
PICKLE_START: Final = re.compile(rb"\x80[\x04\x05]\x95")

Places = Mapping[str, str]
"""The new paths by the old ones."""


@dataclass(frozen=True)
class Parcel:
    """`files` has the mode and the contents of each file below the `roots`. `installation` and `versions` are
    the results of the functions with those names."""

    roots: tuple[str, ...]
    files: Mapping[str, tuple[int, bytes]]
    env: Mapping[str, str]
    cwd: str
    path: tuple[str, ...]
    installation: tuple[str, ...]
    versions: Mapping[str, str]

    def unpack(self, folder: str) -> Places:
        """Gives this process the surroundings of the sender, with its files below `folder`."""
        places = {root: folder + root for root in self.roots}
        places |= dict(zip(self.installation, installation(), strict=True))
        for name, (mode, contents) in self.files.items():
            (file := Path(folder + name)).parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(contents)
            file.chmod(mode)
        for each in (*self.roots, self.cwd):
            os.makedirs(folder + each, exist_ok=True)
        os.chdir(folder + self.cwd)
        own = {name: value for name, value in os.environ.items() if OF_THE_MACHINE.fullmatch(name)}
        env = {name: moved(value, places) for name, value in self.env.items()}
        if paths := [each["PYTHONPATH"] for each in (env, os.environ) if each.get("PYTHONPATH")]:
            env["PYTHONPATH"] = os.pathsep.join(paths)
        os.environ.clear()
        os.environ.update(env | own)
        sys.path[:0] = [folder + each for each in self.path]
        return places


def pack(cwd: Path | None, test: bytes) -> Parcel:
    """`cwd` is the working directory of the service, and `test` is the pickle of its objects. Raises
    `PlanError`."""
    scripts = [
        text for text in _texts(test) if text.endswith(".py") and os.path.isabs(text) and os.path.isfile(text)
    ]
    loaded = [
        getattr(module, "__file__", None)
        for module in list(sys.modules.values())
        if type(module) is type(sys)
    ]
    own = [file for file in loaded if isinstance(file, str) and _is_own(file)]
    path = [folder for folder in map(os.path.abspath, sys.path) if os.path.isdir(folder) and _is_own(folder)]
    folders = [folder for folder in path if any(_is_below(file, folder) for file in own)]
    if cwd is not None:
        named = map(
            os.path.abspath, filter(os.path.isdir, os.environ.get("PYTHONPATH", "").split(os.pathsep))
        )
        folders += [str(cwd), *filter(_is_own, [*named, *map(os.path.dirname, scripts)])]
    roots = tuple(sorted({each for each in folders if not any(_is_below(each, other) for other in folders)}))
    env = {name: value for name, value in os.environ.items() if not OF_THE_MACHINE.fullmatch(name)}
    sent = tuple(folder for folder in path if any(_is_below(f"{folder}/", root) for root in roots))
    return Parcel(roots, _read(roots), env, os.getcwd(), sent, installation(), versions())


def installation() -> tuple[str, ...]:
    """The paths that each machine has its own versions of."""
    folders = (sysconfig.get_path(name) for name in ("scripts", "purelib", "platlib"))
    return *folders, sys.executable, os.path.dirname(stormcellar.__file__)


def versions() -> dict[str, str]:
    return {"Python": python_version()} | {str(each.name).lower(): each.version for each in distributions()}


def _is_own(path: str) -> bool:
    """False for what is installed, and for the folder that contains Stormcellar."""
    ours = os.path.dirname(stormcellar.__file__)
    libraries = (
        sysconfig.get_path(name) for name in ("stdlib", "platstdlib", "purelib", "platlib", "scripts")
    )
    is_installed = any(_is_below(f"{path}/", folder) for folder in (ours, *libraries))
    return (
        not is_installed and path != os.path.dirname(ours) and not re.search(r"/(site|dist)-packages\b", path)
    )


def _is_below(path: str, folder: str) -> bool:
    return path.startswith(f"{folder.rstrip('/')}/")


def _read(roots: tuple[str, ...]) -> dict[str, tuple[int, bytes]]:
    files, size = {}, 0
    remedy = "so put the test and the service into a folder with only what they need"
    for root in roots:
        if root in ("/", gettempdir(), os.path.expanduser("~")):
            raise PlanError(f"--dask would have to send all of {root} to the workers, {remedy}")
        for file in _files_in(root):
            size += (status := file.stat()).st_size
            if size > SIZE_MAX_MB * 1_000_000:
                raise PlanError(f"--dask would have to send more than {SIZE_MAX_MB} MB from {root}, {remedy}")
            try:
                files[str(file)] = status.st_mode & 0o777, file.read_bytes()
            except OSError as error:
                raise PlanError(f"--dask cannot send {file} to the workers: {error.strerror}") from None
    return files


def _files_in(root: str) -> Iterator[Path]:
    """Leaves out hidden folders, virtual environments, caches and the results of earlier runs."""
    for folder, inner, names in os.walk(root, followlinks=True):
        inner[:] = [
            name
            for name in inner
            if not (name.startswith(".") or name in LEFT_OUT or _is_generated(Path(folder, name)))
            and not _is_below(f"{os.path.realpath(folder)}/", os.path.realpath(f"{folder}/{name}"))  # a loop
        ]
        yield from filter(Path.is_file, (Path(folder, name) for name in names))


def _is_generated(folder: Path) -> bool:
    is_runs = folder.name == "runs" and not any(folder.glob("*.py"))
    return is_runs or (folder / "pyvenv.cfg").exists() or (folder / "conda-meta").exists()


def moved(text: str, places: Places) -> str:
    """Replaces the paths in a text. The longest decides, as a virtual environment may lie in a project."""
    olds = "|".join(map(re.escape, sorted(places, key=len, reverse=True)))
    return re.sub(rf"(?<![\w.-])({olds})(?![\w.-])", lambda found: places[found[1]], text)


def dumps(value: object) -> bytes:
    """A pickle in which each `Path` is one string, and not a list of names."""
    copyreg.pickle(PosixPath, lambda path: (PosixPath, (str(path),)))
    return pickle.dumps(value, 5)


def rewritten(data: bytes, places: Places) -> bytes:
    """Replaces the paths in all strings of a pickle, and of the pickles inside it. Its frames are left out,
    because their lengths would be wrong."""
    codes = list(pickletools.genops(data))
    ends = [start for _, _, start in codes[1:]] + [len(data)]
    parts = []
    for (code, value, start), end in zip(codes, ends, strict=True):
        if code.name in TEXTS and "/" in str(value):
            parts.append(
                _counted(pickle.BINUNICODE, moved(str(value), places).encode(errors="surrogatepass"))
            )
        elif isinstance(value, bytes) and PICKLE_START.match(value):
            parts.append(_counted(pickle.BINBYTES, rewritten(value, places)))
        elif code.name != "FRAME":
            parts.append(data[start:end])
    return b"".join(parts)


def _counted(code: bytes, data: bytes) -> bytes:
    return code + len(data).to_bytes(4, "little") + data


def _texts(data: bytes) -> Iterator[str]:
    for code, value, _ in pickletools.genops(data):
        if code.name in TEXTS:
            yield str(value)
        elif isinstance(value, bytes) and PICKLE_START.match(value):
            yield from _texts(value)
