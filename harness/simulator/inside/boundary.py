"""Ends a simulated process that leaves the simulation, and names the place."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from traceback import FrameSummary, extract_stack
from types import FrameType
from typing import Any, NoReturn

from stormcellar.harness.simulator.inside.kernel import kernel, real_exit
from stormcellar.harness.simulator.inside.sharing import library_folders
from stormcellar.harness.simulator.protocol import actions

LEAVES = {
    "os.system": "starts a program that is not in Python",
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
WAY_OUT = "for real processes use `--cluster local`, or pytest without `--chaos-sim`"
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
        f"which cannot be copied; create it below `{{{{data}}}}`, or {_SHARE}",
    ),
    (
        "renames your directory {}",
        f"which the simulator cannot do to a private copy; keep it below `{{{{data}}}}`, or {_SHARE}",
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
remedy. Both are formatted with the path."""
REAL_SOCKET = 0


class LeftSimulation(BaseException):
    """Raised in the fork server, where there is no process to stop."""


def refuse(act: str, why: str = UNCONTROLLED) -> NoReturn:
    """Stops the program with all its processes, and writes the line that does `act` to its log.

    An exception would not do, because a framework or the end of a thread would swallow it."""
    message = describe(_frames(), library_folders(), act, why)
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


def describe(
    frames: list[FrameSummary], libraries: tuple[str, ...], act: str, why: str = UNCONTROLLED
) -> str:
    """The last line of the user's own code, and the library's function below it."""
    if not frames:  # the program was given with -c
        return f"the program {act}, {why}"
    own = [frame for frame in frames if not frame.filename.startswith(libraries)] or frames
    place, last = own[-1], frames[-1]
    through = f" ({last.name} in {Path(last.filename).name})" if last is not place else ""
    return f"{place.filename}:{place.lineno}: `{place.line}` {act}{through}, {why}"
