"""Starts simulated processes: replaces the lowest layer of Python, and forks for each process.

A fork takes milliseconds. It has modules, settings and files of its own, and SIGKILL ends it like any other.

The service's own code is imported again at every start. A snapshot of a started program would be faster,
but could not be fresh: gunicorn reads the clock, its id and random bytes, and binds its socket, before a
worker imports the application.
"""

from __future__ import annotations

import atexit
import faulthandler
import fcntl
import io
import os
import sys
import traceback
from _socket import socket, socketpair
from contextlib import suppress
from typing import Any

from stormcellar import marks
from stormcellar.harness.simulator.inside import (
    boundary,
    coverage,
    file_calls,
    files,
    forking,
    garbage,
    generations,
    monitoring,
    preemption,
    program,
    randomness,
    sharing,
    spawning,
    watched_imports,
)
from stormcellar.harness.simulator.inside.endpoints import lingering
from stormcellar.harness.simulator.inside.journal import note_variables
from stormcellar.harness.simulator.inside.kernel import kernel, real_exit
from stormcellar.harness.simulator.inside.link import Link
from stormcellar.harness.simulator.inside.polling import open_files
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.harness.simulator.protocol import ProtocolError, events, journal
from stormcellar.harness.simulator.protocol.order import CLIENTS, Inheritance, Order
from stormcellar.harness.statements.call_stacks.sitecustomize import SQLITE_VARIABLE, write_stacks
from stormcellar.harness.statements.drivers.imports import after_import


def serve(control: socket, journal_fd: int) -> None:
    """Answers requests until the simulator closes the connection: for a new process, the status of one that
    has ended, a check of the C libraries, or the import of modules. `journal_fd` has what the server
    itself has read."""
    link = Link(control)
    while True:
        try:
            kind, value = link.receive()
        except EOFError:
            return
        if kind == "start":
            own, theirs = socketpair()
            fds, pid = link.take_fds(), forking.real_fork()
            if pid == 0:
                control.close()
                theirs.close()
                generations.forget_predecessor()
                files.preloaded().sim_isolate(b"")
                os.close(journal_fd)
                _begin(own, Order(*value), fds)
            own.close()
            link.send(pid, [theirs.fileno()])
            theirs.close()
            for fd in fds:
                os.close(fd)
        elif kind == "check":
            link.send(files.why_not_preloaded())
        elif kind == "status":
            link.send(generations.status(value))
        elif kind == "import":
            names, services, variables = value
            shortcut = watched_imports.share(names, services, variables, journal_fd)
            link.send((forking.real_getpid(), shortcut))
        else:
            raise ProtocolError(f"{kind!r} is not a request to the fork server")


def _begin(own: socket, order: Order, fds: list[int]) -> None:
    """Runs the process, and does not return. `fds` are the real descriptors that it inherits."""
    status = 1
    try:
        forking.die_with_server()
        if order.inherited:  # its descriptors may need the number that the link has
            moved = fcntl.fcntl(own, fcntl.F_DUPFD_CLOEXEC, max([*Inheritance(*order.inherited).real, 2]) + 1)
            own.close()
            own = socket(fileno=moved)
        _take_over(order, fds)
        kernel.link = Link(own)
        kernel.pass_time(0)
        status = _run(order)
    except BaseException:
        traceback.print_exc()
    finally:
        for stream in (sys.stdout, sys.stderr):
            with suppress(Exception):  # the program may have closed or replaced it
                stream.flush()
        kernel.end(status & 0xFF if order.inherited or kernel.pid != order.pid else status)
        real_exit(status & 0xFF)


def _take_over(order: Order, fds: list[int]) -> None:
    """Gives the process its directory, log, environment, seed and address."""
    log = os.open(order.log, os.O_CREAT | os.O_APPEND | os.O_WRONLY, 0o644)
    for fd in (1, 2):
        os.dup2(log, fd)
    os.close(log)
    faulthandler.enable(2)
    faulthandler.register(boundary.STUCK_SIGNAL, 2, chain=True)
    kernel.pid = order.pid
    if order.inherited:
        spawning.inherit(Inheritance(*order.inherited), fds)
    _open_streams()
    os.chdir(order.cwd)
    os.environ.clear()
    os.environ.update(order.env)
    kernel.take_marks = marks.take
    kernel.on(events.Stacks, _write_stacks)
    kernel.hosts, kernel.address = order.hosts, order.address
    kernel.boot = order.boot
    lingering.update(order.lingering)
    randomness.begin(order.seed)
    preemption.choose_from(order.priorities)
    kernel.on(events.Calm, lambda: preemption.choose_from(0))
    kernel.on(events.Spare, preemption.spare)
    kernel.on(events.Stop, preemption.order_stop)
    kernel.on(events.WatchVariables, preemption.watch_variables)
    scheduler.lag_ns = round(order.lag_ms * 1e6)
    coverage.begin()
    files.begin(order)
    file_calls.begin(order)
    rules = {rule[:1]: rule[1:] for rule in order.isolation.split("\x1f")}
    note_variables(journal.RULE in rules)
    sharing.hide(rules.get("c", "/dev/null"))
    kernel.check_handlers()


def _open_streams() -> None:
    """Opens the standard streams, which may be simulated pipes."""
    streams: dict[str, Any] = {
        name: io.TextIOWrapper(open(fd, "wb", 0, closefd=False), "utf-8", write_through=True)  # noqa: SIM115
        for name, fd in (("stdout", 1), ("stderr", 2))
    }
    if 0 in open_files:
        streams["stdin"] = open(0, encoding="utf-8", closefd=False)  # noqa: SIM115
    for name, stream in streams.items():
        setattr(sys, name, stream)
        setattr(sys, f"__{name}__", stream)


def _write_stacks() -> None:
    """Writes the stacks of all threads. It turns off preemption, which could stop it halfway."""
    me, trace = scheduler.current, sys.gettrace()
    ident, me.ident = me.ident, 0
    sys.settrace(None)
    write_stacks()
    sys.settrace(trace)
    me.ident = ident


def _hook_sqlite() -> None:
    if settings := os.environ.get(SQLITE_VARIABLE):
        from stormcellar.harness.statements.drivers import sqlite

        sqlite.install(settings)
        after_import("aiosqlite.core", sqlite.adapt_aiosqlite)


def _run(order: Order) -> int:
    try:
        if order.argv == CLIENTS:
            program.add_python_path()
            from stormcellar.harness.simulator.inside import clients

            clients.serve()
        else:
            _hook_sqlite()
            if not monitoring.begin():
                preemption.begin()
            program.run(order.argv)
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


def main(fd: int, journal_fd: int) -> None:
    del os.environ["STORMCELLAR_ISOLATION"]  # it names the journal by a descriptor that children lack
    boundary.install()
    forking.adopt_orphans()
    garbage.begin()
    import site

    site.main()
    serve(socket(fileno=fd), journal_fd)
