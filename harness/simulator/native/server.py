"""One life of a real server. It takes turns with the simulator in the same way as a simulated Python
process."""

from __future__ import annotations

import ctypes
import mmap
import os
import subprocess
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from shutil import rmtree
from signal import SIGKILL
from tempfile import mkdtemp
from typing import Any, Final

from stormcellar.harness.cluster.c_libraries import fixed_addresses
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.simulator.inside.boundary import ESCAPES, UNCONTROLLED
from stormcellar.harness.simulator.native import linux
from stormcellar.harness.simulator.native.connections import Connections
from stormcellar.harness.simulator.native.disk import Disk
from stormcellar.harness.simulator.native.page import FIRST_PID, PIDS_APART, Page, ThreadRequest
from stormcellar.harness.simulator.native.threads import Threads, Unsupported
from stormcellar.harness.simulator.protocol import Message, ProtocolError, actions, events
from stormcellar.harness.simulator.protocol.order import Order

DOOM_TURNS: Final = 8


class Server:
    """Has the methods of `inside.link.Link`: `send` begins a turn, and `receive` returns its result.

    `preload` is the environment that loads the libraries, and `scratch` is a directory that any user can
    enter. Raises `ClusterError`."""

    def __init__(self, order: Order, preload: Mapping[str, str], scratch: Path) -> None:
        self._order = order
        self._file = linux.memory_file(ctypes.sizeof(Page))
        self._page = page = Page.from_buffer(mmap.mmap(self._file, 0))
        self._folder = Path(mkdtemp(prefix=f"{scratch.name}-", dir=scratch))
        self._folder.chmod(0o1733)  # the server may become another user
        page.folder, page.harness_pid = bytes(self._folder), os.getpid()
        page.boot, page.seed = order.boot, order.seed
        page.first_pid = FIRST_PID + PIDS_APART * order.pid
        self._actions: list[Message] = []
        self._result: Any = None
        requests: dict[ThreadRequest, Callable[..., int | None]] = {}
        self._threads = Threads(page, requests)
        self.process = self._spawn(preload)
        self._threads.begin(self.process.pid)
        self._connections = connections = Connections(self._folder.name, page, self._threads, self._act)
        self.home = order.home
        self.disk = disk = Disk(page, order.home, order.kept)
        disk.set_state(*order.disk)
        requests |= {
            ThreadRequest.LISTEN: connections.listen,
            ThreadRequest.OPTION: connections.set_option,
            ThreadRequest.SYNC: disk.begin_sync,
            ThreadRequest.SYNCED: disk.end_sync,
            ThreadRequest.COPIED: disk.count_as_synced,
            ThreadRequest.ESCAPE: self._stop_escape,
        }
        handlers: dict[type, Callable[..., None]] = {
            events.Accepted: connections.accepted,
            events.Data: connections.data,
            events.Ended: connections.ended,
            events.Reset: connections.reset,
            events.Failed: connections.reset,
            events.Room: connections.room,
            events.Disk: disk.set_state,
            events.Signal: self._threads.signal_all,
            events.Doom: self._doom,
            events.Calm: lambda: None,  # its threads are never held up
            events.Spare: lambda is_spared: None,
            events.WatchVariables: lambda: None,
            events.Stop: lambda *_: None,
            events.Stacks: lambda: None,  # only Python programs can show theirs
        }
        self._handlers = {events.NAMES[kind]: handler for kind, handler in handlers.items()}

    def _spawn(self, preload: Mapping[str, str]) -> subprocess.Popen[bytes]:
        order = self._order
        with open(order.log, "ab") as log, fixed_addresses():
            try:
                return subprocess.Popen(
                    order.argv,
                    stdin=self._file,
                    stdout=log,
                    stderr=log,
                    cwd=order.cwd,
                    env={**order.env, **preload, "STORMCELLAR_ISOLATION": order.isolation},
                    start_new_session=True,
                )
            except OSError as error:
                os.close(self._file)
                raise ClusterError(f"cannot run {order.argv[0]}: {error.strerror}") from None

    def send(self, turn: tuple[int, int, int, list[Message]]) -> None:
        now, self._page.wall_offset, _, arrived = turn
        self._page.now = max(self._page.now, now)
        try:
            self._threads.run()
            for kind, *values in arrived:
                if kind not in self._handlers:
                    raise ProtocolError(f"a real server does not handle the event {kind}")
                self._handlers[kind](*values)
            self._connections.settle()
        except Unsupported as act:
            raise refusal(self._name_of(self._page.current), str(act)) from None
        if self._threads.turns_left <= 0:
            self._act(actions.Killed(None))
        elif self._page.pids[0] <= 0:
            self._act(actions.Exit(None))
        asked, self._actions = self._actions, []
        self._result = self._page.now, self._threads.next_time(), asked, {}

    def receive(self) -> Any:
        return self._result

    def close(self) -> None:
        """Kills all its processes."""
        self._threads.kill_all()
        with suppress(ProcessLookupError):  # the helpers that `popen` and `system` have started
            os.killpg(self.process.pid, SIGKILL)
        self._connections.close()
        os.close(self._file)
        rmtree(self._folder, ignore_errors=True)

    def _act(self, action: actions.Action) -> None:
        self._actions.append((type(action).__name__, *action))

    def _stop_escape(self, thread: int, path: str, kind: int, *_: int) -> None:
        act, remedy = ESCAPES[kind]
        raise ClusterError(f"{self._name_of(thread)} {act.format(path)}, {remedy.format(path)}")

    def _name_of(self, thread: int) -> str:
        """The first word of the command line may be a wrapper, such as setpriv."""
        try:
            return Path(f"/proc/{self._page.threads[thread].pid}/comm").read_text().strip()
        except OSError:
            return Path(self._order.argv[0]).name

    def _doom(self, lines: int, calls: int) -> None:
        """Kills the server after a few more turns of its threads, for example in the middle of a commit."""
        self._threads.turns_left = 1 + (lines + calls) % DOOM_TURNS


def refusal(program: str, act: str) -> ClusterError:
    return ClusterError(f"{Path(program).name} {act}, {UNCONTROLLED}")
