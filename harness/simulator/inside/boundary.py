"""Ends a simulated process that leaves the simulation, and names the place."""

from __future__ import annotations

import _posixsubprocess
import os
import sys
from pathlib import Path
from traceback import FrameSummary, extract_stack
from typing import Any, NoReturn

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.sharing import library_folders

LEAVES = {
    "subprocess.Popen": "starts another program",
    "os.system": "starts another program",
    "os.exec": "starts another program",
    "os.posix_spawn": "starts another program",
    "os.spawn": "starts another program",
    "os.fork": "starts another process",
    "os.forkpty": "starts another process",
}
"""By audit event. Real sockets have other ones (`socket.connect`), as the simulated ones raise none."""
SOCKETS = frozenset({"socket.bind", "socket.connect", "socket.sendto"})
ASKING = ("platform.py", "ctypes/util.py", "uuid.py", "sysconfig.py")
"""Modules of the standard library that only ask programs about this machine."""
WAY_OUT = "for real processes use `--cluster local`, or pytest without `--chaos-sim`"


class LeftSimulation(BaseException):
    """Raised in the fork server, where there is no process to stop."""


def refuse(act: str) -> NoReturn:
    """Stops the process, and writes the line of the program that does `act` to its log.

    An exception would not do, because a framework or the end of a thread would swallow it."""
    message = describe(_frames(), library_folders(), act)
    if kernel.link is None:
        raise LeftSimulation(message)
    os.write(2, f"{message}\n".encode(errors="replace"))
    kernel.end(1)
    os._exit(1)


def _frames() -> list[FrameSummary]:
    own = str(Path(__file__).parent)
    return [frame for frame in extract_stack() if not frame.filename.startswith((own, "<"))]


def install() -> None:
    def hook(event: str, values: tuple[Any, ...]) -> None:
        if event not in LEAVES and event not in SOCKETS:
            return
        if not any(frame.filename.endswith(ASKING) for frame in _frames()):
            refuse(LEAVES.get(event, "uses a real socket"))

    sys.addaudithook(hook)
    real = _posixsubprocess.fork_exec

    def fork_exec(*values: Any) -> int:
        """For `multiprocessing`, which raises no event."""
        sys.audit("os.posix_spawn")
        return real(*values)

    _posixsubprocess.fork_exec = fork_exec


def describe(frames: list[FrameSummary], libraries: tuple[str, ...], act: str) -> str:
    """The last line of the user's own code, and the library's function below it."""
    if not frames:  # the program was given with -c
        return f"the program {act}, which the simulation cannot control; {WAY_OUT}"
    own = [frame for frame in frames if not frame.filename.startswith(libraries)] or frames
    place, last = own[-1], frames[-1]
    through = f" ({last.name} in {Path(last.filename).name})" if last is not place else ""
    return (
        f"{place.filename}:{place.lineno}: `{place.line}` {act}{through}, "
        f"which the simulation cannot control; {WAY_OUT}"
    )
