"""A strace that delays each call with which some processes wait for their disk (fault injection by ptrace).

strace attaches to running daemons, needs nothing of the kernel or the disk, and reports the duration of each
call. When it ends, for whatever reason, the kernel detaches it. Only `monitor.py` starts one.
"""

from __future__ import annotations

import os
import re
import secrets
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent.context import UNDOERS, Context, HostError, Value
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.linux.proc import TAG, Identity, boot_id, process_tree, signal_all

KIND = "tracer"
CALLS = "?fsync,?fdatasync,?sync_file_range,?sync_file_range2,?msync,?syncfs,?sync"
ATTACH_LIMIT_S = 3.0
END_LIMIT_S = 0.3
"""For a tracer to detach by itself, before it is killed."""
POLL_S = 0.002
_BEGINS = re.compile(r"^\d+ +\w+\(", re.MULTILINE)
_TOOK_S = re.compile(r"<(\d+\.\d+)>$")


class Tracer:
    """One strace, attached to some processes and to their future children."""

    def __init__(
        self, context: Context, node: str, pids: list[int], delay_ms: float, spared: int = 0
    ) -> None:
        self.pids = pids
        self._took_ms: list[float] = []
        self._tag = secrets.token_hex(8)
        self._calls = context.state_dir / f"syncs.{self._tag}"
        words = [command.find("strace"), "-f", "-qqq", "-T", "-o", str(self._calls), "-e", "signal=none"]
        injection = f"{CALLS}:delay_enter={round(delay_ms * 1000)}:when={spared + 1}+"
        words += ["-e", f"trace={CALLS}", "-e", f"inject={injection}"]
        words += [word for pid in pids for word in ("-p", str(pid))]
        self.n = context.undo.add(KIND, {"node": node, "tag": self._tag, "calls": str(self._calls)})
        self.child = subprocess.Popen(
            words,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            env={"PATH": command.PATH, TAG: self._tag},
            start_new_session=True,
        )

    def attached(self) -> list[int]:
        """Waits until it has attached to all processes that still live, and returns them. Raises
        `HostError`."""
        alive: list[int] = []

        def has_all() -> bool:
            alive[:] = [pid for pid in self.pids if tracer_of(pid) is not None]
            return all(tracer_of(pid) == self.child.pid for pid in alive)

        wait_until(lambda: has_all() or self.child.poll() is not None, ATTACH_LIMIT_S, POLL_S)
        if not has_all():
            self.end()
            assert self.child.stderr is not None
            errors = self.child.stderr.read().decode(errors="replace")
            raise HostError(f"strace cannot attach: {' '.join(errors.split()) or 'no error message'}")
        return alive

    def still_traced(self) -> list[int]:
        return [pid for pid in self.pids if tracer_of(pid) == self.child.pid]

    def unfinished(self) -> int:
        """strace writes the beginning of a call before it delays it."""
        calls = self._calls.read_text(errors="replace") if self._calls.exists() else ""
        return len(_BEGINS.findall(calls)) - sum(bool(_TOOK_S.search(line)) for line in calls.splitlines())

    def end(self) -> list[float]:
        """Detaches, unless it has already; returns the duration of each sync in milliseconds."""
        self.child.send_signal(signal.SIGTERM)
        try:
            self.child.wait(END_LIMIT_S)
        except subprocess.TimeoutExpired:
            self.child.kill()
            self.child.wait()
        if self._calls.exists():
            found = map(_TOOK_S.search, self._calls.read_text(errors="replace").splitlines())
            self._calls.unlink()
            self._took_ms = [round(float(took[1]) * 1000, 1) for took in found if took]
        return self._took_ms


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    """SIGKILL is safe: the kernel detaches a dead tracer."""
    left = process_tree(Identity(0, 0, boot_id()), args["tag"])
    signal_all(left, signal.SIGKILL)
    if os.path.exists(args["calls"]):
        os.unlink(args["calls"])
    return f"the tracer of {args['node']} {'was ended' if left else 'was not running'}"


def tracer_of(pid: int) -> int | None:
    """The process that traces all threads of `pid`; 0 if there is no such one; None if `pid` is gone."""
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:
        return None
    found = set()
    for thread in threads:
        with suppress(OSError, IndexError):  # the thread has just exited, but its process may live on
            status = Path(f"/proc/{pid}/task/{thread}/status").read_bytes()
            found.add(int(status.partition(b"\nTracerPid:")[2].split()[0]))
    if not found:
        return None
    return found.pop() if len(found) == 1 else 0
