"""Starts a node's daemons, and kills, stops or pauses them by signals (SIGKILL, SIGTERM, SIGSTOP).

A daemon starts as a `sh` that waits for a line on its input, and then executes the daemon. In between, the
undo log records the process; if the agent dies before it sends the line, the `sh` ends by itself. A signal
goes to the daemon's whole process tree (`proc.process_tree`), and the answers report what /proc shows
afterwards.
"""

from __future__ import annotations

import os
import secrets
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from stormcellar.harness.hosts.agent import sanitizers
from stormcellar.harness.hosts.agent.command import PATH, find
from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, HostError, Value
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.faults import disk_full
from stormcellar.harness.hosts.agent.last_words import (  # noqa: F401 (earlier releases had them all here)
    LINE_CHARS_MAX,
    NODE_VERSION,
    TAIL_BYTES,
    TAIL_LINES,
    last_output,
    log_size,
    read_last_words,
    uncaught_in_node,
)
from stormcellar.harness.hosts.agent.linux import proc
from stormcellar.harness.hosts.agent.linux.sockets import TakenPort
from stormcellar.harness.hosts.agent.monitor import DaemonLog, monitor_of
from stormcellar.harness.hosts.agent.node_ports import CONNECT_S as LISTEN_LIMIT_S  # noqa: F401 (as above)
from stormcellar.harness.hosts.agent.node_ports import NodePorts, accepts
from stormcellar.harness.hosts.agent.older_panics import REASON  # noqa: F401 (as above)

KIND = "daemon"
PORTS = "ports"
LENT = "lent ports"
EFFECT_LIMIT_S = 1.0
"""For a signal to take effect, within one operation."""
KILL_LIMIT_S = 8.0
"""A process that waits for a disk ends only after the wait."""
RETRY_CHECKS = 20
"""A child that was stopped between vfork and exec keeps its parent in state D. After so many checks all
processes are continued for a moment, and stopped again."""
POLL_S = 0.002
AFTER_START: list[Callable[[Context, str], None]] = []
"""Each is called with a node whose daemons have been started, to continue a fault in the new processes."""


@dataclass
class Running:
    """A daemon that the agent started and has not ended yet. `n` is its entry in the undo log, and `order`
    has the arguments of the `start` that would start it again. `signalled` is "stop" or "pause" after those
    operations, and "kill" if it was killed alone."""

    child: subprocess.Popen[bytes]
    identity: proc.Identity
    tag: str
    n: int
    log: DaemonLog
    order: Value = field(default_factory=dict)
    signalled: str = ""

    def process_tree(self) -> list[proc.ProcessInfo]:
        self.child.poll()  # reaps it
        return proc.process_tree(self.identity, self.tag)

    def children(self) -> list[proc.ProcessInfo]:
        """All processes that have come from it, also those that it has detached."""
        return [process for process in self.process_tree() if process.pid != self.child.pid]

    def look(self) -> Value:
        """`state` is "running", "stopped" or "ended", judged by the first process alone, since this is called
        often; `status` is as in `subprocess`. One that has ended also has the fields of `LastWords`."""
        status = self.child.poll()
        if status is not None:
            words = self.log.last_words()
            return {"state": "ended", "status": status, "said": self.last_output(), **words._asdict()}
        stopped = proc.inspect_process(self.child.pid).state in proc.STOPPED
        return {"state": "stopped" if stopped else "running", "status": None, "pid": self.child.pid}

    def last_output(self) -> str:
        return self.log.last_output()


@OPERATIONS.add("start")
def start(context: Context, args: Value) -> Value:
    """Starts those `daemons` (`name`, `argv`, `env`, `log`) of `node` in `directory` that do not run yet.
    Returns the names of the `started` ones and the state of all `daemons`. It starts none if a port is
    `taken`."""
    daemons = daemons_of(context, args["node"])
    if taken := _taken(context, args["node"]):
        return {"started": [], "daemons": _look(daemons), "taken": taken}
    release_ports(context, args)
    started = []
    for wanted in args["daemons"]:
        there = daemons.get(wanted["name"])
        if there is not None and there.child.poll() is None:
            continue
        if there is not None:
            proc.kill_all(there.process_tree, KILL_LIMIT_S, POLL_S)  # children that outlived it
            context.undo.done(there.n)
        daemons[wanted["name"]] = _start(context, args["node"], args["directory"], wanted)
        started.append(wanted["name"])
    for continue_fault in AFTER_START:
        continue_fault(context, args["node"])
    return {"started": started, "daemons": _look(daemons)}


@OPERATIONS.add("kill")
def kill(context: Context, args: Value) -> Value:
    """Ends all processes of `node` with SIGKILL. `struck` daemons ran until now, those in `ended` have no
    process left; `status` is each one's exit status. `gone`: daemons that had ended before, as `look` reports
    them. The node's ports stay reserved until its next start."""

    def processes() -> list[proc.ProcessInfo]:
        return [process for daemon in daemons.values() for process in daemon.process_tree()]

    daemons = daemons_of(context, args["node"])
    gone = _ended(daemons)
    struck = [name for name in daemons if name not in gone]
    proc.kill_all(processes, KILL_LIMIT_S, POLL_S)
    ended = [name for name, daemon in daemons.items() if not daemon.process_tree()]
    for name in ended:  # the status of a traced process goes to its tracer first
        with suppress(subprocess.TimeoutExpired):
            daemons[name].child.wait(KILL_LIMIT_S)
    status = {name: daemons[name].child.poll() for name in struck}
    for name in ended:
        context.undo.done(daemons.pop(name).n)
    reserve_ports(context, args)
    return {
        "struck": struck,
        "ended": [name for name in struck if name in ended],
        "status": status,
        "gone": gone,
    }


def kill_daemons(context: Context, node: str, release: Callable[[], object] | None = None) -> Value:
    """The name of `kill` in earlier releases, whose tracer needed a `release`."""
    killed = kill(context, {"node": node})
    if release is not None:
        release()
    return killed


@OPERATIONS.add("stop")
def stop(context: Context, args: Value) -> Value:
    """Sends SIGTERM to the daemons of `node`, the last started first, and waits a moment; paused ones are
    continued, as they could not end otherwise. Returns the state of all `daemons`; `struck` and `gone` as in
    `kill`."""
    daemons = daemons_of(context, args["node"])
    gone = _ended(daemons)
    struck = [name for name in daemons if name not in gone]
    for name in reversed(struck):
        daemons[name].log.note_stop()
        daemons[name].signalled = "stop"
        tree = daemons[name].process_tree()
        proc.signal_all(tree, signal.SIGTERM)
        proc.signal_all(tree, signal.SIGCONT)
    _wait(lambda: all(daemons[name].child.poll() is not None for name in struck))
    return {"struck": struck, "daemons": _look(daemons), "gone": gone}


@OPERATIONS.add("end")
def end(context: Context, args: Value) -> Value:
    """Ends all processes of `node`: with SIGTERM, then with SIGKILL."""
    stop(context, args)
    return kill(context, args)


@OPERATIONS.add("pause")
def pause(context: Context, args: Value) -> Value:
    """Stops all processes of `node` with SIGSTOP. `frozen` daemons are stopped by the evidence of /proc,
    `going` ones are not."""
    result: Value = {"frozen": [], "going": []}
    for name, daemon in daemons_of(context, args["node"]).items():
        if daemon.child.poll() is None:
            daemon.signalled = daemon.signalled or "pause"
            result["frozen" if _stop_all(daemon.process_tree) else "going"].append(name)
    return result


@OPERATIONS.add("resume")
def resume(context: Context, args: Value) -> Value:
    """Continues all processes of `node`. `going` and `frozen` as in `pause`, for daemons that had a stopped
    process."""
    result: Value = {"going": [], "frozen": []}
    for name, daemon in daemons_of(context, args["node"]).items():
        if daemon.child.poll() is None:
            if daemon.signalled == "pause":
                daemon.signalled = ""
            had_stopped = any(process.state in proc.STOPPED for process in daemon.process_tree())
            is_going = _continue_tree(daemon)  # in any case: a parent in state D does not show as stopped
            if had_stopped:
                result["going" if is_going else "frozen"].append(name)
    return result


@OPERATIONS.add("signal-daemon")
def signal_daemon(context: Context, args: Value) -> Value:
    """Sends the `signal`, which is KILL, STOP or CONT, to the process group of the daemon `name` of `node`.
    `struck` says whether it had the effect. A killed daemon is no longer reported, until the next `start`.
    CONT also goes to the children outside that group."""
    daemon = daemons_of(context, args["node"]).get(args["name"])
    if daemon is None or daemon.child.poll() is not None:
        return {"struck": False}
    os.killpg(daemon.child.pid, signal.Signals[f"SIG{args['signal']}"])
    if args["signal"] == "KILL":
        daemon.signalled = "kill"
        return {"struck": wait_until(lambda: daemon.child.poll() is not None, KILL_LIMIT_S, POLL_S)}
    if args["signal"] == "STOP":
        return {"struck": _wait(lambda: proc.is_frozen(proc.inspect_process(daemon.child.pid)))}
    return {"struck": _continue_tree(daemon)}


@OPERATIONS.add("pause-children")
def pause_children(context: Context, args: Value) -> Value:
    """Stops the children of the daemon `name` of `node` with SIGSTOP. `paused` is their number, or None if
    /proc does not show all of them as stopped."""
    daemon = daemons_of(context, args["node"]).get(args["name"])
    if daemon is None or daemon.child.poll() is not None:
        return {"paused": None}
    if not daemon.children():
        return {"paused": 0}
    return {"paused": len(daemon.children()) if _stop_all(daemon.children) else None}


@OPERATIONS.add("look")
def look(context: Context, args: Value) -> Value:
    """The state of every daemon by node and name, the sizes of their `logs` by path, and the busy and whole
    time of the host's `processors`, and the nodes that have `outgrown` their own disks. With `listens`
    (address, port): whether that port accepts connections, and the last output (`said`) of each daemon.
    With `ticks`, it also has the processor time of the daemons. `taken` is as in `check-ports`."""
    known: dict[str, dict[str, Running]] = context.state[KIND]
    answer: Value = {
        "nodes": {node: _look(daemons) for node, daemons in known.items()},
        "processors": proc.processor_ticks(),
        "outgrown": disk_full.outgrown(context),
        "logs": {},
    }
    for node in known:
        monitor = monitor_of(context, node)
        answer["logs"].update(monitor.log_sizes())
        if monitor.tracer is not None:
            monitor.tracer.check()  # or else the node would be blamed for its exit
    if args.get("ticks"):
        pids = [daemon.child.pid for daemons in known.values() for daemon in daemons.values()]
        answer["ticks"] = proc.ticks_of(pids)
    if "listens" in args:
        address, port = args["listens"]
        answer["listens"] = accepts((address, port))
        for node, seen in answer["nodes"].items():
            for name in seen:
                seen[name]["said"] = known[node][name].last_output()
    answer["taken"] = [port for node in context.state[PORTS] for port in _taken(context, node)]
    return answer


@OPERATIONS.add("claim-ports")
def claim_ports(context: Context, args: Value) -> Value:
    """Notes that `node` will listen at these `ports` of `address`, and keep its files in `directory`. Returns
    those that are `taken` already."""
    addresses = [(args["address"], port) for port in args["ports"]]
    ports = context.state[PORTS][args["node"]] = NodePorts(addresses, args["directory"], has_whole_host=True)
    return {"taken": ports.in_use()}


@OPERATIONS.add("check-ports")
def check_ports(context: Context, args: Value) -> Value:
    """The claimed ports of `node` that are `taken` by other processes than its own, each as a `TakenPort`.
    Also says whether the `port` is `held` by anybody."""
    is_held = _ports_of(context, args["node"]).is_held(args["port"])
    return {"held": is_held, "taken": _taken(context, args["node"])}


@OPERATIONS.add("reserve-ports")
def reserve_ports(context: Context, args: Value) -> Value:
    """Reserves the claimed ports of `node`, unless it has daemons."""
    context.state[LENT].pop(args["node"], None)
    if not daemons_of(context, args["node"]):
        _ports_of(context, args["node"]).reserve()
    return {}


@OPERATIONS.add("release-ports")
def release_ports(context: Context, args: Value) -> Value:
    """If the ports are `lent` to a command of the harness, anybody may listen there until they are reserved
    again, or the node starts."""
    context.state[LENT][args["node"]] = args.get("lent", False)
    _ports_of(context, args["node"]).release()
    return {}


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    identity = proc.Identity(args["pid"], args["start"], args["boot"])
    name = f"{args['name']} of {args['node']}"
    if not proc.process_tree(identity, args["tag"]):
        return f"{name} was not running"
    if not proc.kill_all(lambda: proc.process_tree(identity, args["tag"]), KILL_LIMIT_S, POLL_S):
        raise HostError(f"{name} (process {identity.pid}) is still running after SIGKILL")
    return f"{name} was killed"


def process_trees(context: Context, node: str) -> dict[str, list[proc.ProcessInfo]]:
    """The running processes of a node by daemon, without daemons that have none."""
    found = {name: daemon.process_tree() for name, daemon in daemons_of(context, node).items()}
    return {name: tree for name, tree in found.items() if tree}


def _start(context: Context, node: str, directory: str, daemon: Value) -> Running:
    tag = secrets.token_hex(8)
    env = {"PATH": PATH, **daemon["env"], proc.TAG: tag}
    monitor = monitor_of(context, node)
    if "LD_PRELOAD" in env:
        env.update(sanitizers.for_preloading(env))
    if monitor.tracer is not None:
        env.update(sanitizers.for_tracer(env))
    words = [find("env"), "-i", *(f"{name}={value}" for name, value in env.items()), *daemon["argv"]]
    if monitor.tracer is not None:
        words = [*monitor.tracer.launcher(), *words]
    log = monitor.log(daemon["name"], Path(daemon["log"]))
    with log.open() as output:
        child = subprocess.Popen(
            [find("sh"), "-c", 'read -r _ && exec "$@" </dev/null', "sh", *words],
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
            cwd=directory,
            env={"PATH": PATH, "LC_ALL": "C"},
            start_new_session=True,
        )
    assert child.stdin is not None
    try:
        identity = proc.identify(child.pid)
        entry = {"node": node, "name": daemon["name"], "tag": tag, **identity._asdict()}
        n = context.undo.add(KIND, entry)
        child.stdin.write(b"go\n")
        return Running(
            child, identity, tag, n, log, {"node": node, "directory": directory, "daemons": [daemon]}
        )
    finally:
        child.stdin.close()


def daemons_of(context: Context, node: str) -> dict[str, Running]:
    known: dict[str, dict[str, Running]] = context.state[KIND]
    return known.setdefault(node, {})


def _ports_of(context: Context, node: str) -> NodePorts:
    ports: dict[str, NodePorts] = context.state[PORTS]
    return ports.get(node) or NodePorts((), "")


def _taken(context: Context, node: str) -> list[TakenPort]:
    def own_pids() -> list[int]:
        return [process.pid for tree in process_trees(context, node).values() for process in tree]

    return [] if context.state[LENT].get(node) else _ports_of(context, node).taken(own_pids)


def _look(daemons: dict[str, Running]) -> dict[str, Any]:
    return {name: daemon.look() for name, daemon in daemons.items() if daemon.signalled != "kill"}


def _ended(daemons: dict[str, Running]) -> dict[str, Any]:
    return {name: seen for name, seen in _look(daemons).items() if seen["state"] == "ended"}


def _stop_all(find: Callable[[], list[proc.ProcessInfo]]) -> bool:
    checks = 0
    signalled: set[int] = set()

    def all_stopped() -> bool:
        nonlocal checks
        checks += 1
        tree = find()
        if tree and all(process.pid in signalled and proc.is_frozen(process) for process in tree):
            return True
        if checks % RETRY_CHECKS == 0 and len(tree) > 1 and any(process.state == "D" for process in tree):
            proc.signal_all(tree, signal.SIGCONT)
            time.sleep(POLL_S)
        proc.signal_all(tree, signal.SIGSTOP)
        signalled.update(process.pid for process in tree)
        return False

    return _wait(all_stopped)


def _continue_tree(daemon: Running) -> bool:
    """A process that a tracer holds, as in a slow sync, counts as continued."""

    def none_stopped() -> bool:
        tree = daemon.process_tree()
        proc.signal_all(tree, signal.SIGCONT)
        return bool(tree) and all(process.state != "T" for process in tree)

    return _wait(none_stopped)


def _wait(condition: Callable[[], bool]) -> bool:
    return wait_until(condition, EFFECT_LIMIT_S, POLL_S)
