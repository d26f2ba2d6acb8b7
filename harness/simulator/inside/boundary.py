"""Ends a simulated process that leaves the simulation, and names the place."""

from __future__ import annotations

import os
import sys
import sysconfig
from collections.abc import Callable
from pathlib import Path
from traceback import FrameSummary, extract_stack
from types import FrameType
from typing import Any, NoReturn

from stormcellar.harness.core.interfaces.way_out import WAY_OUT
from stormcellar.harness.simulator.inside.kernel import kernel, real_exit
from stormcellar.harness.simulator.inside.sharing import library_folders
from stormcellar.harness.simulator.protocol import actions

LEAVES = {
    "os.system": "calls `system` of the C library",
    "os.forkpty": "starts a process with a terminal",
}
"""The ways to leave the simulation, by audit event. `SOCKETS` has the events of real sockets; simulated
sockets raise none."""
SOCKETS = frozenset({"socket.bind", "socket.connect", "socket.sendto"})
ASKING = ("platform.py", "ctypes/util.py", "uuid.py", "sysconfig.py")
"""Modules of the standard library that run programs only to learn about this machine."""
_ASKING_PATHS = tuple(str(Path(os.__file__).parent / name) for name in ASKING)
STUCK_SIGNAL = 63
"""Makes a process that never waits print its stacks and exit. Programs such as gunicorn catch SIGABRT."""
UNCONTROLLED = f"which the simulation cannot control; {WAY_OUT}"
_SHARE = "name it in `Service(shared=[...])`"
ESCAPES = (
    (
        "uses the Unix socket {}",
        "which belongs to a server outside of the simulation; make that server a node, as with `Postgres()`, "
        "and let your settings take its address from `env`, as with `{{db_url}}` or `{{db_host}}`",
    ),
    (
        "changes the pipe or device {}",
        f"which cannot be copied; create it below `{{{{data}}}}`, or {_SHARE}; {WAY_OUT}",
    ),
    (
        "renames your directory {}",
        f"which the simulator cannot do to a private copy; keep it below `{{{{data}}}}`, or {_SHARE}; "
        f"{WAY_OUT}",
    ),
    (
        "uses {} in the clients' process",
        "which is a file of yours and not the service's database; send the service a request instead, or "
        "run the scenario inside a node by passing its class to `Service`; to really change the file, "
        f"{_SHARE}",
    ),
    (
        "reads {} in the clients' process",
        f"but a node has changed only its private copy; send the service a request instead, or {_SHARE}",
    ),
)
"""What the library in `isolation/` stops, in the order of `enum escape`: the act, and the reason with the
remedy. Both are formatted with the path. Where real processes would reach the user's own database, they are
not recommended."""
REAL_SOCKET = 0
library_of_thread: Callable[[], str] = str
"""Names the library in C that has started the calling thread, if any (`foreign_threads.py`)."""


class LeftSimulation(BaseException):
    """Raised in the fork server, where there is no process to stop."""


def refuse(act: str, why: str = UNCONTROLLED) -> NoReturn:
    """Stops the program with all its processes, and writes the line that does `act` to its log.

    An exception would not do, because a framework or the end of a thread would swallow it."""
    stop(f"{by_caller(act)}, {why}")


def stop(message: str) -> NoReturn:
    """Like `refuse`, with a complete message."""
    if kernel.link is None:
        raise LeftSimulation(message)
    line = f"{message}\n".encode(errors="replace")
    kernel.act(actions.Refuse, line)
    kernel.end(1)
    real_exit(1)


def refuse_escape(kind: int, path: str | bytes) -> NoReturn:
    """`kind` is an index of `ESCAPES`."""
    refuse(*(text.format(os.fsdecode(path)) for text in ESCAPES[kind]))


def is_asking() -> bool:
    """Whether the caller is a module of the standard library that asks a real program about this machine."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and not frame.f_code.co_filename.endswith(_ASKING_PATHS):
        frame = frame.f_back
    return frame is not None


def _frames() -> list[FrameSummary]:
    own = str(Path(__file__).parent)
    return [frame for frame in extract_stack() if not frame.filename.startswith((own, "<"))]


def install() -> None:
    def hook(event: str, values: tuple[Any, ...]) -> None:
        if event not in LEAVES and event not in SOCKETS:
            return
        if not is_asking():
            refuse(LEAVES.get(event, "uses a real socket"))

    sys.addaudithook(hook)


def by_caller(act: str) -> str:
    """Says which line does `act`: the innermost of the user's own code or, if there is none, of an installed
    package. It also names the function below that line, outside of the standard library if possible."""
    if not (frames := _frames()):  # it runs only C, or the program was given with -c
        library = library_of_thread()
        return f"a thread that {library} has started {act}" if library else f"the program {act}"
    libraries, standard = library_folders(), os.path.dirname(os.__file__)
    outside = [
        frame
        for frame in frames
        if not frame.filename.startswith(standard) or "-packages/" in frame.filename.removeprefix(standard)
    ]
    launchers = sysconfig.get_path("scripts")  # the script `gunicorn` is none of the user's code
    own = [frame for frame in outside if not frame.filename.startswith((*libraries, f"{launchers}/"))]
    place = (own or outside or frames)[-1]
    last = outside[-1] if outside and outside[-1] is not place else frames[-1]
    through = f" ({last.name} in {Path(last.filename).name})" if last is not place else ""
    return f"{place.filename}:{place.lineno}: `{place.line}` {act}{through}"
