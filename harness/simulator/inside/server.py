"""Starts simulated processes: replaces the lowest layer of Python, and forks for each process.

A fork takes milliseconds. It has modules, settings and files of its own, and SIGKILL ends it like any other.
"""

from __future__ import annotations

import atexit
import faulthandler
import gc
import importlib
import io
import os
import sys
import traceback
from _socket import SCM_RIGHTS, SOL_SOCKET, socket, socketpair
from typing import Any

from stormcellar import marks
from stormcellar.harness.simulator.inside import boundary, files, preemption, program, randomness
from stormcellar.harness.simulator.inside.endpoints import lingering
from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.link import Link
from stormcellar.harness.simulator.inside.priority import priorities
from stormcellar.harness.stacks.sitecustomize import write_stacks

CLIENTS = "clients"
"""In place of a command line: the process of all clients."""


def serve(control: socket) -> None:
    """Answers requests until the simulator closes the connection: for a new process, the status of one that
    has ended, or the import of modules."""
    link = Link(control)
    while True:
        try:
            kind, value = link.receive()
        except EOFError:
            return
        if kind == "start":
            own, theirs = socketpair()
            pid = os.fork()
            if pid == 0:
                control.close()
                theirs.close()
                _begin(Link(own), value)
            own.close()
            passed = theirs.fileno().to_bytes(4, sys.byteorder)
            control.sendmsg([b"s"], [(SOL_SOCKET, SCM_RIGHTS, passed)])
            link.send(pid)
            theirs.close()
        elif kind == "status":
            link.send(os.waitstatus_to_exitcode(os.waitpid(value, 0)[1]))
        else:
            _import(*value)
            link.send(None)


def _import(names: list[str], env: dict[str, str]) -> None:
    """Imports libraries once for all later processes, with the environment of one of them."""
    before = dict(os.environ)
    os.environ.update(env)
    for name in names:
        try:
            importlib.import_module(name)
        except BaseException:  # it may need the settings of a process
            pass
    os.environ.clear()
    os.environ.update(before)
    gc.collect()
    gc.freeze()


def _begin(link: Link, order: dict[str, Any]) -> None:
    """Runs the process, and does not return."""
    status = 1
    try:
        _take_over(order)
        kernel.link = link
        kernel.pass_time(0)
        status = _run(order)
    except BaseException:
        traceback.print_exc()
    finally:
        for stream in (sys.stdout, sys.stderr):
            stream.flush()
        kernel.end(status)
        os._exit(status & 0xFF)


def _take_over(order: dict[str, Any]) -> None:
    """Gives the process its directory, log, environment, seed and address."""
    log = os.open(order["log"], os.O_CREAT | os.O_APPEND | os.O_WRONLY, 0o644)
    for fd in (1, 2):
        os.dup2(log, fd)
    faulthandler.enable(2)
    sys.stdout, sys.stderr = (
        io.TextIOWrapper(io.FileIO(fd, "w"), "utf-8", write_through=True) for fd in (1, 2)
    )
    os.chdir(order["cwd"])
    os.environ.clear()
    os.environ.update(order["env"])
    os.getpid = lambda: order["pid"]
    kernel.take_marks = marks.take
    kernel.handlers["stacks"] = _write_stacks
    kernel.hosts, kernel.address = order["hosts"], order["address"]
    kernel.boot = order["boot"]
    lingering.update(order["lingering"])
    randomness.begin(order["seed"])
    priorities.seed = order["priorities"]
    files.begin(order)
    boundary.install()


def _write_stacks() -> None:
    """Without the trace function, which would let the thread lose the processor in the middle."""
    trace = sys.gettrace()
    sys.settrace(None)
    write_stacks()
    sys.settrace(trace)


def _run(order: dict[str, Any]) -> int:
    try:
        if order["argv"] == CLIENTS:
            program.add_python_path()
            from stormcellar.harness.simulator.inside import clients

            clients.serve()
        else:
            preemption.begin()
            program.run(order["argv"])
        return 0
    except SystemExit as end:
        if end.code is not None and not isinstance(end.code, int):
            print(end.code, file=sys.stderr)
        return end.code if isinstance(end.code, int) else int(end.code is not None)
    except BaseException:
        traceback.print_exc()
        return 1
    finally:
        import threading

        threading._shutdown()  # type: ignore[attr-defined]
        atexit._run_exitfuncs()


def main(fd: int) -> None:
    os.getpid = lambda: 1  # libraries may note it when they are imported
    import site

    site.main()
    serve(socket(fileno=fd))
