"""Starts the tracer of a node (`tracing/`), and gives it orders. The cluster `local` uses it, too."""

from __future__ import annotations

import json
import os
import secrets
import select
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from stormcellar.harness.hosts.agent.context import UNDOERS, HostError, Value
from stormcellar.harness.hosts.agent.deadline import Deadline
from stormcellar.harness.hosts.agent.linux.proc import TAG, Identity, boot_id, process_tree, signal_all

KIND = "tracer"
ATTACH_LIMIT_S = 15.0
"""For the tracer to start, to attach to a process, or to respond."""
END_LIMIT_S = 1.0
"""For it to exit by itself, before it is killed."""
POLL_S = 0.1
REMEDY = "give the container CAP_SYS_PTRACE, or set kernel.yama.ptrace_scope to 0 or 1"
_BOOT = """\
import sys
for name in "stormcellar", "stormcellar.harness", "stormcellar.harness.hosts":
    sys.modules[name] = type(sys)(name)
    sys.modules[name].__path__ = [sys.argv[1]]
__import__("stormcellar.harness.hosts.agent.tracing." + sys.argv[2], fromlist=["main"]).main(*sys.argv[3:])
"""
"""Runs a module of `tracing/`, from a folder or from the agent's zip file, without the packages around it."""


class Tracer:
    """It traces the programs that are started with its `launcher`, and they are killed when it exits. `data`
    is the node's data directory, and `nodes` are the names of all nodes. Its methods raise `HostError`."""

    def __init__(self, data: str, nodes: Sequence[str], tag: str = "") -> None:
        self._address = f"stormcellar-tracer-{secrets.token_hex(16)}"
        self._orders = 0
        self._unread = b""
        self._failure = ""
        self.child = subprocess.Popen(
            [*_python("loop"), self._address, data, *nodes],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            cwd="/",
            env={**os.environ, TAG: tag},
            start_new_session=True,
        )
        try:
            self._try_out()
        except BaseException:
            self.end()
            raise

    def launcher(self) -> list[str]:
        """The words to put before a command, whose program must be given by its path."""
        self.check()
        return [*_python("launcher"), self._address, str(self.child.pid)]

    def ask(self, order: str, **arguments: Any) -> Value:
        """Calls this method of `tracing.threads.Threads`."""
        assert self.child.stdin is not None
        self.check()
        self._orders += 1
        with suppress(BrokenPipeError):
            unsent = json.dumps([self._orders, order, arguments]).encode() + b"\n"
            while unsent:  # a signal may interrupt a long order
                unsent = unsent[self.child.stdin.write(unsent) :]
        while True:
            number, result = json.loads(self._read_line())
            if number == self._orders:  # otherwise, the wait for an earlier response was interrupted
                return dict(result)

    def check(self) -> None:
        """Raises `HostError` if the tracer has exited."""
        if not self._failure and self.child.poll() is not None:
            assert self.child.stderr is not None
            said = self.child.stderr.read().decode(errors="replace").strip().rpartition("\n")[2]
            why = said or f"status {self.child.returncode}"
            self._failure = f"the tracer has exited ({why}), and a traced node cannot run without it"
        if self._failure:
            raise HostError(self._failure)

    def end(self) -> None:
        self._failure = self._failure or "the tracer was ended"
        for pipe in (self.child.stdin, self.child.stdout, self.child.stderr):
            assert pipe is not None
            pipe.close()
        try:
            self.child.wait(END_LIMIT_S)
        except subprocess.TimeoutExpired:
            self.child.kill()
            self.child.wait()

    def _try_out(self) -> None:
        """Finds out now whether tracing works here, because later it would look like a node's failure."""
        self.ask("count")
        words = [*self.launcher(), "/bin/sh", "-c", "echo tried out >&2"]
        try:
            tried = subprocess.run(words, capture_output=True, timeout=ATTACH_LIMIT_S, check=False)
        except subprocess.TimeoutExpired:
            raise HostError(f"a traced program did not finish within {ATTACH_LIMIT_S:g} s") from None
        if tried.returncode or not self.ask("count")["steps"]:
            why = tried.stderr.decode(errors="replace").strip() if tried.returncode else "no call was seen"
            raise HostError(f"processes cannot be traced ({why or f'status {tried.returncode}'}): {REMEDY}")

    def _read_line(self) -> bytes:
        assert self.child.stdout is not None
        deadline, output = Deadline(ATTACH_LIMIT_S, time.monotonic), select.poll()
        output.register(self.child.stdout, select.POLLIN)
        while b"\n" not in self._unread:
            if output.poll(POLL_S * 1000):
                data = self.child.stdout.read(1 << 16)
                if not data:
                    self.child.wait()
                    self.check()
                self._unread += data
            elif deadline.is_over():
                raise HostError(f"the tracer did not respond within {ATTACH_LIMIT_S:g} s")
        line, _, self._unread = self._unread.partition(b"\n")
        return line


def _python(module: str) -> list[str]:
    hosts = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
    return [sys.executable, "-I", "-S", "-c", _BOOT, hosts, module]


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    """The entries of earlier releases also name a file of `calls`."""
    left = process_tree(Identity(0, 0, boot_id()), args["tag"])
    signal_all(left, signal.SIGKILL)
    if "calls" in args:
        Path(args["calls"]).unlink(missing_ok=True)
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
