"""Says how to cause a recorded fault with ordinary tools."""

from __future__ import annotations

import errno
import shlex
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.escape import brief
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.interfaces.step_failures import CRASH, ERRORS, HOLDS, LOG, STOP
from stormcellar.harness.servers.reproducer.markdown import ReportStep, code
from stormcellar.harness.servers.reproducer.nodes import ShellNodes
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

OF_NETWORK: Final = ("partition", "clients", "packets")
SIGNALS: Final = {"pause": "STOP", "resume": "CONT"}
STARTS: Final = ("start", "restart-start")
STORM_ROUNDS: Final = 3
_POWER: Final = (
    "This loses all that is not synced, so switch off a virtual machine (`virsh destroy`), or keep the data "
    "on LazyFS and clear its cache after `kill -9`."
)
_CLOCK: Final = "Change the clock with `date -s` in a virtual machine, or start the node under `faketime`."
TOOLS: Final = {
    "clients": "Drop the packets between the clients and the node with `iptables`.",
    "packets": "Use `tc qdisc add dev DEVICE root netem` with these values.",
    "reset": "Reset the connections with `ss -K`.",
    "disconnect": "Close the client's connection before the response, also after a part of the request.",
    "slow": "Delay the traffic with `tc qdisc add dev DEVICE root netem delay`.",
    "stress": "Use `stress-ng --cpu 0` or `stress-ng --vm 1`.",
    "disk": "Keep the data on a small disk, and fill it with `fallocate`, or slow it down with dm-delay.",
    "power": _POWER,
    "power-step": _POWER,
    "power-stall": f"Stall the disk with `dmsetup suspend --nolockfs`, and then cut the power. {_POWER}",
    "files": "Damage files after `kill -9`, with `dd conv=notrunc`, `truncate` or an earlier `cp -a`.",
    "worker": "Use `kill -9` on that child process alone.",
    "program": "Use `kill -9` or `kill -STOP` on that one program of the node, or only on its children.",
    "restart": "End each node with `kill`, and start it again.",
    "clock": _CLOCK,
    "strobe": _CLOCK,
    "drift": _CLOCK,
    "wipe": "Use `kill -9`, and empty the node's folder `data`.",
    "replace": "Remove the member while you keep asking for its status. Then stop it, and empty its `data`.",
    "upgrade": "Stop the node, and start the other release on the same data.",
}
CALLS: Final = {
    "sync": "fsync,fdatasync",
    "rename": "/^rename",
    "unlink": "/^(unlink|rmdir)",
    "truncate": "/truncate|^open",
    "write": "/^p?write|fallocate",
    "create": "/^(open|creat$|mkdir)",
    "open": "/^open",
    "read": "/^p?read(v|64|$)",
}
"""As strace selects them."""
CRASH_AFTER: Final = "crash-after"
_IN_NAMES: Final = str.maketrans({"N": "[-_.0-9A-Za-z]+", "X": ".", "_": "[^/]+", ".": "[.]"})
"""The regular expression for each placeholder in the name of a step."""
_OPENS: Final = {"create": ("mkdir", "O_CREAT"), "truncate": ("truncate", "O_TRUNC")}
"""The steps that are either a call of their own, or an open with a flag."""


def nodes_of(op: Op, nodes: ShellNodes) -> list[str]:
    named = op.value.get("nodes") if isinstance(op.value, dict) else None
    return [name for name in nodes.by_name if name in (named or ())]


def fault_step(when: str, done: Op, entry: FaultEntry | None, nodes: ShellNodes) -> ReportStep:
    """For a completed operation of the nemesis. It has an `entry` in the ledger if it begins a fault."""
    value: dict[str, Any] = done.value if isinstance(done.value, dict) else {}
    names = nodes_of(done, nodes)
    if names and not done.error and (step := of_processes(done, names)):
        return step._replace(text=step.text and f"{when} {step.text}")
    if done.f == "partition" and isinstance(grudge := value.get("grudge"), dict):
        rules = firewall_rules(grudge, "-A", nodes, value.get("ports", ()))
        return ReportStep(f"{when} partition the network.", rules, "a partition", "it needs a partition")
    text = f"{when} {'cause the fault' if entry else 'undo the fault with'} {code(done.f)}"
    if names and entry:
        text += f" at {', '.join(names)}"
    amounts = {
        key: each
        for key, each in value.items()
        if key not in ("bit", "detail", "nodes", "seed", "situation", "target")
    }
    if amounts and entry:
        text += f", with {code(brief(msgspec.json.encode(amounts).decode()))}"
    text += f". {TOOLS[entry.fault]}" if entry and entry.fault in TOOLS else "."
    if seen := done.error or value.get("detail"):
        text += f" We saw: {code(brief(str(seen)))}."
    if entry is None:
        return ReportStep(text)
    return ReportStep(text, (), f"the fault {entry.fault}", f"it needs the fault {entry.fault}")


def of_processes(op: Op, names: Sequence[str]) -> ReportStep | None:
    """The step for a fault that only signals and starts nodes."""
    words, listed = shlex.join(names), ", ".join(names)
    if op.f in STARTS:
        return ReportStep("", [f"start_nodes {words}"], starts=tuple(names))
    if op.f in SIGNALS:
        return ReportStep("", [f"signal_nodes {SIGNALS[op.f]} {words}"], "a pause")
    match op.f:
        case "kill":
            return ReportStep("", [f"kill_nodes {words}  # with SIGKILL"], "a kill")
        case "stop":
            return ReportStep("", [f"stop_nodes {words}  # with SIGTERM"], "a restart")
        case "restart-rolling":
            lines = [f"stop_nodes {name}; start_nodes {name}" for name in map(shlex.quote, op.value["nodes"])]
            return ReportStep(f"restart {listed} gracefully.", lines, "a restart")
        case "restart-storm":
            lines = [f"kill_nodes {words}; start_nodes {words}"] * op.value.get("rounds", STORM_ROUNDS)
            return ReportStep(f"kill and start {listed} several times.", lines, "several kills")
    return None


def firewall_rules(
    grudge: dict[str, list[str]], action: str, nodes: ShellNodes, ports: Sequence[int] = ()
) -> list[str]:
    """They are comments, so that nobody pastes them into the wrong machine."""
    listed, rules = ",".join(map(str, ports)), []
    matches = (
        [f"-p {protocol} -m multiport --ports {listed} " for protocol in ("tcp", "udp")] if ports else [""]
    )
    for name, unheard in grudge.items():
        if hosts := ",".join(nodes.by_name[each].host for each in unheard if each in nodes.by_name):
            rules += [f"# on {name}: iptables {action} INPUT -s {hosts} {match}-j DROP" for match in matches]
    return rules


def strike_in_words(node: str, failure: str, step: str, held_s: float | None = None) -> str:
    """An order such as `kill n1 just before its rename of a file to snapshot`."""
    moment = f"just {'after' if failure.endswith('-after') else 'before'} {step_in_words(step)}"
    if failure in ERRORS:
        return f"let {node} get {ERRORS[failure].result} at {step_in_words(step)}"
    if failure in HOLDS:
        return f"delay one thread of {node} for {held_s or 1:.1f} s {moment}"
    return f"send SIGTERM to {node} {moment}" if failure == STOP else f"kill {node} {moment}"


def step_in_words(step: str) -> str:
    kind, _, name = step.partition(".")
    if step.startswith(LOG):
        return f"its log line with the words {code(name.replace('-', ' '))}"
    action = {"rename": "rename to", "write": "write to", "create": "creation of"}.get(kind, f"{kind} of")
    return f"its {action} a file like {code(name)}"


def tracing(node: str, failure: str, step: str, nth: int = 1, held_s: float | None = None) -> str:
    """The script's command that prepares a failpoint. It is empty if strace cannot inject this failure.

    For a crash or a stop, strace holds the call, so that the script can signal the whole node meanwhile."""
    kind, _, name = step.partition(".")
    held_us = round((held_s or 1) * 1e6)
    injections = {
        CRASH: ["error=EINTR:delay_exit=10000000", "KILL"],
        CRASH_AFTER: ["delay_exit=10000000", "KILL"],
        STOP: ["delay_exit=500000", "TERM"],
        "hold": [f"delay_enter={held_us}"],
        "hold-after": [f"delay_exit={held_us}"],
        **{each: [f"error={error.result}"] for each, error in ERRORS.items() if hasattr(errno, error.result)},
    }
    if kind not in CALLS or failure not in injections:
        return ""
    pattern = f'[/"]{name.translate(_IN_NAMES)}[>"]'
    if kind in _OPENS:
        call, flag = _OPENS[kind]
        pattern = f"{call}.*{pattern}|{pattern}.*{flag}"
    return shlex.join(["trace_next_start", node, CALLS[kind], pattern, str(nth), *injections[failure]])
