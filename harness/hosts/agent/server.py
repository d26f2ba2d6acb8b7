"""The fault agent's server: answers the harness, and undoes all faults when the harness falls silent.

Both sides send lines of JSON. The harness sends `{"n": 7, "operation": "cut", "args": {...}}`, or an empty
line as a heartbeat. The agent first sends `{"hello": {...}}`, then answers each request with its `n` and one
of `result`, `refused` (a sentence) and `error` (a bug in the agent). When it ends by itself, it sends
`{"ended": why, "undone": [...], "failed": [...]}`.

The end of its input does not end the agent: it waits for the run to reconnect (reconnect.py), answers
`{"taken_up": true}`, and is asked again for the answer that was lost. It recognises the last request by its
`n` and does not repeat it. The agent leaves the session in which it was started, so that a hang-up does not
reach it. It consists of two processes: a worker, and a guard that undoes the faults if the worker is killed.
"""

from __future__ import annotations

import json
import os
import select
import signal
import sys
import time
import traceback
from contextlib import suppress
from pathlib import Path
from typing import Any

from stormcellar.harness.hosts.agent import controller_address
from stormcellar.harness.hosts.agent.context import Context, HostError
from stormcellar.harness.hosts.agent.deadline import Deadline, TimeLimitExceeded, time_limit
from stormcellar.harness.hosts.agent.linux.proc import identify
from stormcellar.harness.hosts.agent.lock import Lock, agent_info, unshare_mounts
from stormcellar.harness.hosts.agent.operations import OPERATIONS
from stormcellar.harness.hosts.agent.reconnect import Channel, ReconnectSocket
from stormcellar.harness.hosts.agent.undo import LOG, reason, undo_entries
from stormcellar.harness.hosts.agent.undo_log import UndoLog

GOODBYE = "goodbye"
"""The operation that undoes all faults and ends the agent; its result lists what was undone."""
LINE_BYTES_MAX = 4 * 1024 * 1024
OPERATION_LIMIT_S = 20.0
SEND_LIMIT_S = 5.0
AGENT_LOG = "hand.log"
_CHUNK = 1 << 16


def now() -> float:
    """Seconds on a clock that no fault changes."""
    return time.clock_gettime(time.CLOCK_MONOTONIC_RAW)


def serve(state_dir: Path, silence_s: float) -> int:
    """Undoes what an earlier agent left, serves, and undoes its own faults. Returns the exit status: 0 if all
    went well."""
    lock = Lock(state_dir)
    if not lock.take():
        pid, *_ = lock.read().get("holder", ["that just began"])
        _send_line(1, {"refused": f"the host is in use by another run (process {pid} there)"})
        return 1
    with suppress(PermissionError):  # already a session leader
        os.setsid()
    _reset_ignored_signals()
    signal.signal(signal.SIGHUP, _ignore)  # child processes do not inherit a handler
    log = os.open(state_dir / AGENT_LOG, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND, 0o600)
    os.dup2(log, 2)
    no_mounts = unshare_mounts()
    worker = os.fork()
    if worker == 0:
        status = 1
        try:
            status = _work(state_dir, silence_s, lock, no_mounts)
        except BaseException:
            traceback.print_exc()
        finally:
            sys.stderr.flush()
            os._exit(status)
    return _guard(worker, state_dir, lock)


def _guard(worker: int, state_dir: Path, lock: Lock) -> int:
    """Waits for the worker, and undoes the faults if it did not end in good order."""
    signal.signal(signal.SIGTERM, lambda signum, frame: os.kill(worker, signal.SIGTERM))
    status = os.waitpid(worker, 0)[1]
    signal.signal(signal.SIGTERM, _ignore)
    if status == 0:
        return 0
    how = f"was killed by signal {status}" if os.WIFSIGNALED(status) else "broke"
    ended = {"ended": f"the agent's worker process {how}", **undo_entries(state_dir)._asdict()}
    _record_end(lock, ended)
    _send_line(1, ended)
    return 1


def _work(state_dir: Path, silence_s: float, lock: Lock, no_mounts: str) -> int:
    wake = _signal_pipe()
    lock.write({"holder": identify(os.getpid())})
    controller_address.remember(os.getpid())
    channel = _take_channel()
    left = undo_entries(state_dir)
    context = Context(state_dir, UndoLog(state_dir / LOG), no_mounts=no_mounts)
    reconnect_socket = ReconnectSocket(state_dir, lock.token)
    worker = Worker(context, channel, reconnect_socket)
    worker.say({"hello": {**agent_info(), "token": lock.token, "no_mounts": no_mounts, **left._asdict()}})
    why = worker.listen(silence_s, wake)
    reconnect_socket.close()
    result = undo_entries(state_dir)._asdict()
    ended = {"ended": why, **result}
    if worker.goodbye is None:
        _record_end(lock, ended)
        worker.say(ended)
    else:
        lock.write({"n": worker.goodbye, **ended})
        worker.say({"n": worker.goodbye, "result": result})
    return 0


class Worker:
    """`goodbye` is the number of the request to end, once there was one."""

    def __init__(self, context: Context, channel: Channel, reconnect_socket: ReconnectSocket) -> None:
        self.goodbye: int | None = None
        self._context = context
        self._channel: Channel | None = channel
        self._reconnect_socket = reconnect_socket
        self._unread = b""
        self._last_answer: dict[str, Any] = {"n": -1}
        """In case the harness has to ask again."""

    def listen(self, silence_s: float, wake: int) -> str:
        """Serves until there is a reason to end, and returns it. A byte on `wake` is a signal's number."""
        silence = Deadline(silence_s, now)
        while self.goodbye is None:
            ready = self._ready(wake, min(max(silence.left_s, 0.0), silence.slice_s))
            was_long = silence.is_over()
            if wake in ready and signal.SIGTERM in os.read(wake, 4096):
                return "the agent was asked to end (SIGTERM)"
            if self._reconnect_socket.fileno() in ready and self._accept_reconnection():
                silence = Deadline(silence_s, now)
            elif self._channel is not None and self._channel.source in ready:
                data = b""
                with suppress(OSError):  # a socket reports here that our last line was not read
                    data = os.read(self._channel.source, _CHUNK)
                if not data:
                    self._close_channel()
                    continue
                self._process_input(data)
                silence = Deadline(silence_s, now)
                if len(self._unread) > LINE_BYTES_MAX:
                    return f"the harness sent a line of more than {LINE_BYTES_MAX:,} bytes"
            elif was_long:
                return f"the harness was silent for {silence_s:g} s"
        return "the run ended"

    def say(self, value: dict[str, Any]) -> None:
        """Sends a line, if there is a channel. A channel that took only part of it is closed."""
        if self._channel is not None and not _send_line(self._channel.sink, value):
            self._close_channel()

    def _ready(self, wake: int, limit_s: float) -> dict[int, int]:
        poll = select.poll()
        poll.register(wake, select.POLLIN)
        poll.register(self._reconnect_socket, select.POLLIN)
        if self._channel is not None:
            poll.register(self._channel.source, select.POLLIN)
        return dict(poll.poll(limit_s * 1000 + 1))

    def _accept_reconnection(self) -> bool:
        channel = self._reconnect_socket.accept()
        if channel is None:
            return False
        self._close_channel()
        self._channel = channel
        self.say({"taken_up": True})
        return True

    def _close_channel(self) -> None:
        channel, self._channel, self._unread = self._channel, None, b""
        if channel is not None:
            channel.close()

    def _process_input(self, data: bytes) -> None:
        *lines, self._unread = (self._unread + data).split(b"\n")
        for line in lines:
            if line:
                answer = self._answer(line)
                if self.goodbye is not None:
                    return
                self.say(answer)

    def _answer(self, line: bytes) -> dict[str, Any]:
        try:
            n, operation, args = _request(line)
        except HostError as error:
            return {"n": None, "refused": reason(error)}
        if operation == GOODBYE:
            self.goodbye = n
        elif n < self._last_answer["n"]:
            return {"n": n, "refused": "a later request came before it"}
        elif n > self._last_answer["n"]:
            self._last_answer = self._execute(n, operation, args)
        return self._last_answer

    def _execute(self, n: int, operation: str, args: dict[str, Any]) -> dict[str, Any]:
        try:
            if operation not in OPERATIONS:
                raise HostError(f"unknown operation {operation!r}")
            with time_limit(OPERATION_LIMIT_S):
                result = OPERATIONS[operation](self._context, args)
            if not isinstance(result, dict):
                raise TypeError(f"{operation} returned no JSON object: {result!r}")
            json.dumps(result, allow_nan=False)
            return {"n": n, "result": result}
        except HostError as error:
            return {"n": n, "refused": reason(error)}
        except (Exception, TimeLimitExceeded) as error:
            traceback.print_exc()
            return {"n": n, "error": reason(error)}


def _request(line: bytes) -> tuple[int, str, dict[str, Any]]:
    try:
        value = json.loads(line)
    except ValueError:
        raise HostError("the request is not JSON") from None
    if not isinstance(value, dict):
        raise HostError("the request is not a JSON object")
    n, operation, args = value.get("n"), value.get("operation"), value.get("args")
    if type(n) is not int or not isinstance(operation, str) or not isinstance(args, dict):
        raise HostError('a request is {"n": NUMBER, "operation": NAME, "args": OBJECT}')
    return n, operation, args


def _take_channel() -> Channel:
    """Moves the channel away from standard input and output, so that child processes do not inherit it."""
    source, sink = os.dup(0), os.dup(1)
    nothing = os.open(os.devnull, os.O_RDONLY)
    os.dup2(nothing, 0)
    os.dup2(2, 1)
    os.close(nothing)
    return Channel(source, sink)


def _signal_pipe() -> int:
    """A descriptor from which signal numbers can be read, so that no signal interrupts an operation."""
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    signal.set_wakeup_fd(writing, warn_on_full_buffer=False)
    signal.signal(signal.SIGTERM, _ignore)
    return reading


def _reset_ignored_signals() -> None:
    """Resets ignored signals, which child processes would otherwise inherit. Python itself restores SIGPIPE
    and SIGXFSZ for them."""
    for signum in signal.valid_signals() - {signal.SIGPIPE, signal.SIGXFSZ}:
        if signal.getsignal(signum) == signal.SIG_IGN:
            signal.signal(signum, signal.SIG_DFL)


def _send_line(sink: int, value: dict[str, Any]) -> bool:
    """Whether the whole line was sent."""
    line = json.dumps(value, ensure_ascii=False).encode(errors="replace") + b"\n"
    with suppress(OSError, TimeLimitExceeded), time_limit(SEND_LIMIT_S):
        while line:
            line = line[os.write(sink, line) :]
    return not line


def _record_end(lock: Lock, ended: dict[str, Any]) -> None:
    """Records the end for a harness that reconnects later."""
    lock.write(ended)
    print(json.dumps(ended), file=sys.stderr)


def _ignore(signum: int, frame: object) -> None:
    pass
