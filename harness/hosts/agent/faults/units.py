"""Kills, stops and freezes units of systemd that somebody else has installed.

One entry in the undo log covers all of that, because its undoing is the same: whatever is frozen continues,
and whatever is down is started. It stays open for the whole run, since a unit may also exit because of a
partition.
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

KIND = "units"
LIMIT_S = 5.0
"""For processes to obey a signal, and for systemd to notice that."""
POLL_S = 0.02


@OPERATIONS.add("adopt-units")
def adopt(context: Context, args: Value) -> Value:
    """Allows faults of these `units`, and has systemd undo all faults if this agent is killed. `boot_s` is
    the time at which the monotonic clock began."""
    watchdog.start(context.state_dir)
    names = _with_dependents(args["units"])
    context.undo.add(KIND, {"units": names, "boot": proc.boot_id()})
    context.state[KIND] = {"own": list(args["units"]), "all": names}
    return {"boot_s": time.time() - time.monotonic()}


@OPERATIONS.add("units")
def units(context: Context, args: Value) -> Value:
    """`shown` is the output of `systemctl show`, and `frozen` has the units whose main process is stopped.
    `server` is the id of the process that listens at `port`, or 0."""
    shown = command.run(systemd.show_command(_adopted(context)))
    own = systemd.parse(shown)
    frozen = [unit.name for unit in own if _state_of(unit.pid) in proc.STOPPED]
    return {"shown": shown, "frozen": frozen, "server": _server(context, own, args["port"])}


@OPERATIONS.add("monotonic")
def monotonic(context: Context, args: Value) -> Value:
    return {"now_s": time.monotonic()}


@OPERATIONS.add("freeze-units")
def freeze(context: Context, args: Value) -> Value:
    """Stops all processes of the units, or only the server that listens at `port`, with its descendants.
    If it `spares_server`, it only stops those. `count` is the number of processes."""
    return {"count": len(_freeze(_finder(context, args)))}


@OPERATIONS.add("thaw-units")
def thaw(context: Context, args: Value) -> Value:
    return {"count": _thaw(_show(_adopted(context)))}


@OPERATIONS.add("kill-units")
def kill(context: Context, args: Value) -> Value:
    """Kills what `freeze-units` would stop, and returns when systemd has noticed. The processes are frozen
    first, so that none of them can react to the death of another."""
    processes = _freeze(_finder(context, args))
    proc.signal_all(processes, signal.SIGKILL)
    pids = {process.pid for process in processes}
    wait_until(lambda: all(_state_of(pid) in proc.ENDED for pid in pids), LIMIT_S, POLL_S)
    wait_until(lambda: pids.isdisjoint(unit.pid for unit in _show(_adopted(context))), LIMIT_S, POLL_S)
    return {"count": len(processes)}


@OPERATIONS.add("stop-unit")
def stop(context: Context, args: Value) -> Value:
    """Only asks systemd to stop the `unit`, because that may take minutes."""
    if args["unit"] not in _adopted(context):
        raise HostError(f"{args['unit']} is not one of the run's units")
    command.run(["systemctl", "stop", "--no-block", "--", args["unit"]])
    return {}


@OPERATIONS.add("start-units")
def start(context: Context, args: Value) -> Value:
    """Returns when the `started` units have a process, or have failed again."""
    before = {unit.name: unit.started_s for unit in _show(_adopted(context))}
    started = _start(context.state[KIND]["all"])

    def have_begun() -> bool:
        awaited = [unit for unit in _show(_adopted(context)) if unit.name in started]
        return all(unit.pid or unit.started_s not in (0, before[unit.name]) for unit in awaited)

    wait_until(have_begun, LIMIT_S, POLL_S)
    return {"started": started}


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    names = args["units"]
    if args["boot"] != proc.boot_id():
        return f"{', '.join(names)}: left alone, because the host has restarted since"
    thawed = _thaw(_show(names))
    wait_until(lambda: all(_is_noticed(unit) for unit in _show(names)), LIMIT_S, POLL_S)
    started = _start(names)
    return f"units: {thawed} processes resumed; started: {', '.join(started) or 'none'}"


def _adopted(context: Context) -> list[str]:
    if not context.state[KIND]:
        raise HostError("this run has no units here")
    return list(context.state[KIND]["own"])


def _show(names: Sequence[str]) -> list[Unit]:
    return systemd.parse(command.run(systemd.show_command(names)))


def _with_dependents(names: Sequence[str]) -> list[str]:
    """Adds the active units that systemd would stop together with these."""
    found, asked = [], set(names)
    pending = list(names)
    while pending:
        active = [unit for unit in _show(pending) if unit.state == "active" or unit.name in names]
        found += [unit.name for unit in active]
        pending = sorted({name for unit in active for name in unit.dependents} - asked)
        asked.update(pending)
    return found


def _start(names: Sequence[str]) -> list[str]:
    """Leaves a unit alone that systemd is about to restart. A start replaces a stop that is queued, and
    `reset-failed` lifts the limit on the number of starts, which our faults may have used up."""
    shown = _show(names)
    down = [unit.name for unit in shown if unit.state in ("inactive", "failed", "deactivating")]
    if down:
        command.attempt(["systemctl", "reset-failed", "--", *down])
    if asked := down + [unit.name for unit in shown if unit.state == "active" and unit.has_job]:
        command.run(["systemctl", "start", "--no-block", "--", *asked])
    return down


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


def _freeze(find: Callable[[], list[ProcessInfo]]) -> list[ProcessInfo]:
    """Repeats the signal until no process is left that could still have a new child."""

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
