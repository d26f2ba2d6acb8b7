"""Ends a simulated process that leaves the simulation, and names the place."""

from __future__ import annotations

import _posixsubprocess
import os
import site
import sys
from pathlib import Path
from traceback import FrameSummary, extract_stack
from typing import Any

LEAVES = {
    "subprocess.Popen": "starts another program",
    "os.system": "starts another program",
    "os.exec": "starts another program",
    "os.posix_spawn": "starts another program",
    "os.spawn": "starts another program",
    "os.fork": "starts another process",
    "os.forkpty": "starts another process",
    "signal.setitimer": "uses a timer of the kernel",
    "signal.alarm": "uses a timer of the kernel",
}
"""By audit event. Real sockets have other ones (`socket.connect`), as the simulated ones raise none."""
SOCKETS = frozenset({"socket.bind", "socket.connect", "socket.sendto"})
ASKING = ("platform.py", "ctypes/util.py", "uuid.py", "sysconfig.py")
"""Modules of the standard library that only ask programs about this machine."""
WAY_OUT = "for real processes use `--cluster local`, or pytest without `--chaos-sim`"


class LeftSimulation(BaseException):
    pass


def library_folders() -> tuple[str, ...]:
    folders = {str(Path(os.__file__).parent), *site.getsitepackages()}
    return tuple(folders | {str(Path(folder).resolve()) for folder in folders})


def library_modules() -> list[str]:
    """The names of the modules that are loaded, without the user's own."""
    libraries = library_folders()
    files = {name: getattr(module, "__file__", None) or "" for name, module in list(sys.modules.items())}
    return [name for name, file in files.items() if name != "__main__" and file.startswith(libraries)]


def install() -> None:
    libraries = library_folders()
    own = str(Path(__file__).parent)

    def hook(event: str, values: tuple[Any, ...]) -> None:
        if event not in LEAVES and event not in SOCKETS:
            return
        frames = [frame for frame in extract_stack() if not frame.filename.startswith((own, "<"))]
        if any(frame.filename.endswith(ASKING) for frame in frames):
            return
        raise LeftSimulation(describe(frames, libraries, LEAVES.get(event, "uses a real socket")))

    sys.addaudithook(hook)
    real = _posixsubprocess.fork_exec

    def fork_exec(*values: Any) -> int:
        """For `multiprocessing`, which raises no event."""
        sys.audit("os.posix_spawn")
        return real(*values)

    _posixsubprocess.fork_exec = fork_exec


def describe(frames: list[FrameSummary], libraries: tuple[str, ...], act: str) -> str:
    """The last line of the user's own code, and the library's function below it."""
    own = [frame for frame in frames if not frame.filename.startswith(libraries)] or frames
    place, last = own[-1], frames[-1]
    through = f" ({last.name} in {Path(last.filename).name})" if last is not place else ""
    return (
        f"{place.filename}:{place.lineno}: `{place.line}` {act}{through}, "
        f"which the simulation cannot control; {WAY_OUT}"
    )
