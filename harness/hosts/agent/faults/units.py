"""Kills, stops and freezes units of systemd that somebody else has installed.

We only undo what we did, because a unit that somebody else has stopped may be a fenced primary. So each kill
or stop has an entry in the undo log, which names the *life* that it ends by the time of its start. Once the
unit has had another life, the entry is void, whatever has happened to that one.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Sequence

from stormcellar.harness.hosts.agent import command, watchdog
from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, HostError, Value
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.linux import proc, sockets, systemd
from stormcellar.harness.hosts.agent.linux.proc import ProcessInfo
from stormcellar.harness.hosts.agent.linux.systemd import Unit
from stormcellar.harness.hosts.agent.undo_log import UndoEntry

KIND = "units"
"""Also the kind of the entry for frozen processes."""
ENDED = "ended-unit"
LIMIT_S = 5.0
"""For processes to obey a signal, and for systemd to notice that."""
POLL_S = 0.02


@OPERATIONS.add("adopt-units")
def adopt(context: Context, args: Value) -> Value:
    """Allows faults of these `units`, and has systemd undo all faults if this agent is killed. `boot_s` is
    the time at which the monotonic clock began."""
    watchdog.start(context.state_dir)
    context.state[KIND] = {"own": list(args["units"])}
    return {"boot_s": time.time() - time.monotonic()}


@OPERATIONS.add("units")
def units(context: Context, args: Value) -> Value:
    """`shown` is the output of `systemctl show`, and `frozen` has the units whose main process is stopped.
    `server` is the id of the process that listens at `port`, or 0."""
    shown = command.run(systemd.show_command(_adopted(context)))
    own = systemd.parse(shown)
    _close_void_entries(context, own)
    frozen = [unit.name for unit in own if _state_of(unit.pid) in proc.STOPPED]
    return {"shown": shown, "frozen": frozen, "server": _server(context, own, args["port"])}


@OPERATIONS.add("monotonic")
def monotonic(context: Context, args: Value) -> Value:
    return {"now_s": time.monotonic()}


@OPERATIONS.add("freeze-units")
def freeze(context: Context, args: Value) -> Value:
    """Stops all processes of the units, or only the server that listens at `port`, with its descendants.
    If it `spares_server`, it only stops those. `count` is the number of processes."""
    return {"count": len(_freeze(context, _finder(context, args)))}


@OPERATIONS.add("thaw-units")
def thaw(context: Context, args: Value) -> Value:
    count = 0
    for entry in _entries(context, KIND):
        count += _thaw(_show(entry.args["units"]))
        context.undo.done(entry.n)
    return {"count": count}


@OPERATIONS.add("kill-units")
def kill(context: Context, args: Value) -> Value:
    """Kills what `freeze-units` would stop, and returns when systemd has noticed. The processes are frozen
    first, so that none of them can react to the death of another."""
    was_frozen = bool(_entries(context, KIND))
    processes = _freeze(context, _finder(context, args))
    pids = {process.pid for process in processes}
    for unit in _show(_adopted(context)):
        if any(process.pid in pids for process in systemd.processes_of([unit])):
            _log_end(context, unit, is_kill=True)
    proc.signal_all(processes, signal.SIGKILL)
    wait_until(lambda: all(_state_of(pid) in proc.ENDED for pid in pids), LIMIT_S, POLL_S)
    wait_until(lambda: pids.isdisjoint(unit.pid for unit in _show(_adopted(context))), LIMIT_S, POLL_S)
    if not (was_frozen and "port" in args):  # or some other process may still be frozen
        thaw(context, args)
    return {"count": len(processes)}


@OPERATIONS.add("stop-unit")
def stop(context: Context, args: Value) -> Value:
    """Only asks systemd to stop the `unit`, because that may take minutes. A stop that `is_final` has no
    entry in the undo log."""
    if args["unit"] not in _adopted(context):
        raise HostError(f"{args['unit']} is not one of the run's units")
    if not args.get("is_final"):
        _log_end(context, _show([args["unit"]])[0], is_kill=False)
    command.run(["systemctl", "stop", "--no-block", "--", args["unit"]])
    return {}


@OPERATIONS.add("start-units")
def start(context: Context, args: Value) -> Value:
    """Starts the units that we have ended. Returns when the `started` ones have a process, or have failed
    again."""
    before = {unit.name: unit.started_s for unit in _show(_adopted(context))}
    started = []
    for entry in reversed(_entries(context, ENDED)):
        if _start_if_ours(entry.args):
            started.append(entry.args["unit"])
        context.undo.done(entry.n)

    def have_begun() -> bool:
        awaited = [unit for unit in _show(_adopted(context)) if unit.name in started]
        return all(unit.pid or unit.started_s not in (0, before[unit.name]) for unit in awaited)

    wait_until(have_begun, LIMIT_S, POLL_S)
    return {"started": started}


@UNDOERS.add(KIND)
def undo_freeze(args: Value) -> str:
    if args["boot"] != proc.boot_id():
        return f"{', '.join(args['units'])}: left alone, because the host has restarted since"
    return f"units: {_thaw(_show(args['units']))} processes resumed"


@UNDOERS.add(ENDED)
def undo_end(args: Value) -> str:
    if args["boot"] != proc.boot_id():
        return f"{args['unit']}: left alone, because the host has restarted since"
    wait_until(lambda: _is_noticed(_show([args["unit"]])[0]), LIMIT_S, POLL_S)
    return f"{args['unit']}: {'started' if _start_if_ours(args) else 'left as it is'}"


def _adopted(context: Context) -> list[str]:
    if not context.state[KIND]:
        raise HostError("this run has no units here")
    return list(context.state[KIND]["own"])


def _show(names: Sequence[str]) -> list[Unit]:
    return systemd.parse(command.run(systemd.show_command(names)))


def _entries(context: Context, kind: str) -> list[UndoEntry]:
    return [entry for entry in context.undo.open() if entry.kind == kind]


def _log_end(context: Context, unit: Unit, is_kill: bool) -> None:
    """Called before we end the unit. If somebody else has already stopped it, it is not ours to start. The
    units that systemd stops along with it come first, because the log is undone from its end."""
    if not unit.is_wanted:
        return
    along = _wanted_with_dependents(unit.bound if is_kill else unit.dependents)
    for ended in [*reversed(along), unit]:
        entry = {"unit": ended.name, "life": ended.started_s, "is_kill": is_kill and ended is unit}
        context.undo.add(ENDED, {**entry, "own": _adopted(context), "boot": proc.boot_id()})


def _wanted_with_dependents(names: Sequence[str]) -> list[Unit]:
    """Those of these units that run, and those that systemd would stop together with them."""
    found: list[Unit] = []
    pending, asked = list(names), set(names)
    while pending:
        wanted = [unit for unit in _show(pending) if unit.is_wanted]
        found += wanted
        pending = sorted({name for unit in wanted for name in unit.dependents} - asked)
        asked.update(pending)
    return found


def _close_void_entries(context: Context, shown: Sequence[Unit]) -> None:
    """Systemd forgets the last life of a stopped unit, so we note a new life while we can still see it."""
    lives = {unit.name: unit.started_s for unit in shown}
    for entry in _entries(context, ENDED):
        if lives.get(entry.args["unit"], 0) not in (0, entry.args["life"]):
            context.undo.done(entry.n)


def _is_down_by_our_kill(unit: Unit, life: float) -> bool:
    """If its policy restarts it and it is down all the same, then somebody has stopped it meanwhile. That
    is not so if it has failed, which means that it has reached the limit on the number of its starts."""
    if unit.started_s != life or unit.pid or unit.has_job or unit.will_restart:
        return False
    return unit.state == "failed" or unit.restart not in systemd.restarting_policies(unit.status)


def _is_down_by_our_stop(unit: Unit, life: float) -> bool:
    return unit.started_s in (0, life) and not unit.is_wanted


def _start_if_ours(end: Value) -> bool:
    """Starts the unit of this entry if it is still down because of us. A start replaces a stop that is
    queued, and `reset-failed` lifts the limit on the number of starts, which our faults may have used up.
    Systemd would also start all that the unit needs, so we forbid that if it includes a unit of the run
    that is down."""
    unit, *own = _show([end["unit"], *end["own"]])
    is_ours = _is_down_by_our_kill if end["is_kill"] else _is_down_by_our_stop
    if not (unit.exists and is_ours(unit, end["life"])):
        return False
    down = {other.name for other in own if not (other.is_wanted or other.will_restart)}
    mode = "replace" if down.isdisjoint(unit.needs) else "ignore-requirements"
    command.attempt(["systemctl", "reset-failed", "--", unit.name])
    command.run(["systemctl", "start", "--no-block", f"--job-mode={mode}", "--", unit.name])
    return True


def _is_noticed(unit: Unit) -> bool:
    """False if systemd still takes a killed process for the unit's main one."""
    return not unit.pid or _state_of(unit.pid) not in proc.ENDED


def _state_of(pid: int) -> str:
    try:
        return proc.inspect_process(pid).state
    except ProcessLookupError:
        return proc.ENDED[0]


def _server(context: Context, shown: Sequence[Unit], port: int) -> int:
    """The oldest process with that socket. It is only searched for again when it has ended."""
    pid: int = context.state[KIND].get("server", 0)
    if not pid or _state_of(pid) in proc.ENDED:
        files = {listener.file for listener in sockets.listeners([port])}
        processes = systemd.processes_of(shown) if files else []
        listening = [
            (each.start, each.pid) for each in processes if files & set(sockets.open_files(each.pid))
        ]
        _, pid = min(listening, default=(0, 0))
        context.state[KIND]["server"] = pid
    return pid


def _finder(context: Context, args: Value) -> Callable[[], list[ProcessInfo]]:
    shown = _show(_adopted(context))
    if "port" not in args:
        return lambda: systemd.processes_of(shown)
    files = {listener.file for listener in sockets.listeners([args["port"]])}

    def server() -> list[ProcessInfo]:
        own = {process.pid: process for process in systemd.processes_of(shown)}
        listening = {pid for pid in own if files & set(sockets.open_files(pid))}
        tree = proc.with_descendants(listening, own)
        pids = {process.pid for process in tree}
        return [process for process in tree if process.parent in pids or not args["spares_server"]]

    return server


def _freeze(context: Context, find: Callable[[], list[ProcessInfo]]) -> list[ProcessInfo]:
    """Repeats the signal until no process is left that could still have a new child."""
    context.undo.add(KIND, {"units": _adopted(context), "boot": proc.boot_id()})

    def are_stopped() -> bool:
        running = [process for process in find() if process.state not in proc.STOPPED]
        proc.signal_all(running, signal.SIGSTOP)
        return not running

    wait_until(are_stopped, LIMIT_S, POLL_S)
    return find()


def _thaw(shown: Sequence[Unit]) -> int:
    """All processes get the signal, because one that waits for a disk may not have stopped yet."""
    processes = systemd.processes_of(shown)
    stopped = sum(process.state in proc.STOPPED for process in processes)
    proc.signal_all(processes, signal.SIGCONT)
    return stopped
