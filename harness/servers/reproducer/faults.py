"""Says how to cause a recorded fault with ordinary tools."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.escape import brief
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.interfaces.step_failures import ERRORS, HOLDS, LOG, SHORT_WRITE, STOP
from stormcellar.harness.servers.reproducer.markdown import ReportStep, code
from stormcellar.harness.servers.reproducer.nodes import ROOT, ShellNodes

OF_NETWORK: Final = ("partition", "clients", "packets")
SIGNALS: Final = {"kill": "9", "stop": "TERM", "pause": "STOP", "resume": "CONT"}
_POWER: Final = (
    "This loses all that is not synced, so switch off a virtual machine (`virsh destroy`), or keep the data "
    "on LazyFS and clear its cache after `kill -9`."
)
_CLOCK: Final = "Change the clock with `date -s` in a virtual machine, or start the node under `faketime`."
TOOLS: Final = {
    "clients": "Drop the packets between the clients and the node with `iptables`.",
    "packets": "Use `tc qdisc add dev DEVICE root netem` with these values.",
    "reset": "Reset the connections with `ss -K`.",
    "disconnect": "Close the client's connection before the response arrives.",
    "slow": "Delay the traffic with `tc qdisc add dev DEVICE root netem delay`.",
    "stress": "Use `stress-ng --cpu 0` or `stress-ng --vm 1`.",
    "disk": "Keep the data on a small disk, and fill it with `fallocate`, or slow it down with dm-delay.",
    "power": _POWER,
    "power-step": _POWER,
    "power-stall": f"Stall the disk with `dmsetup suspend --nolockfs`, and then cut the power. {_POWER}",
    "files": "Damage files after `kill -9`, with `dd conv=notrunc`, `truncate` or an earlier `cp -a`.",
    "worker": "Use `kill -9` on that child process alone.",
    "restart": "End each node with `kill`, and start it again.",
    "clock": _CLOCK,
    "strobe": _CLOCK,
    "drift": _CLOCK,
    "wipe": "Use `kill -9`, and empty the node's folder `data`.",
    "replace": "Use `kill -9`, remove the member from the cluster, and empty its folder `data`.",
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
}
"""As strace selects them."""
CRASH_AFTER: Final = "crash-after"
PATHS_MAX: Final = 12


def nodes_of(op: Op, nodes: ShellNodes) -> list[str]:
    named = op.value.get("nodes") if isinstance(op.value, dict) else None
    return [name for name in nodes.by_name if name in (named or ())]


def fault_step(when: str, done: Op, entry: FaultEntry | None, nodes: ShellNodes) -> ReportStep:
    """For a completed operation of the nemesis. It has an `entry` in the ledger if it begins a fault."""
    value: dict[str, Any] = done.value if isinstance(done.value, dict) else {}
    names = nodes_of(done, nodes)
    if names and not done.error and done.f in SIGNALS:
        return ReportStep(f"{when} {done.f} {', '.join(names)}.", nodes.signal(names, SIGNALS[done.f]))
    if names and not done.error and done.f == "start":
        return ReportStep(f"{when} start {', '.join(names)} again.", nodes.start(names))
    if done.f == "partition" and isinstance(grudge := value.get("grudge"), dict):
        return ReportStep(f"{when} partition the network.", firewall_rules(grudge, "-A", nodes))
    text = f"{when} {'cause the fault' if entry else 'undo the fault with'} {code(done.f)}"
    if names and entry:
        text += f" at {', '.join(names)}"
    amounts = {
        key: each for key, each in value.items() if key not in ("bit", "detail", "nodes", "seed", "target")
    }
    if amounts and entry:
        text += f", with {code(brief(msgspec.json.encode(amounts).decode()))}"
    text += f". {TOOLS[entry.fault]}" if entry and entry.fault in TOOLS else "."
    if seen := done.error or value.get("detail"):
        text += f" We saw: {code(brief(str(seen)))}."
    return ReportStep(text)


def firewall_rules(grudge: dict[str, list[str]], action: str, nodes: ShellNodes) -> list[str]:
    """They are comments, so that nobody pastes them into the wrong machine."""
    rules = []
    for name, unheard in grudge.items():
        if hosts := ",".join(nodes.by_name[each].host for each in unheard if each in nodes.by_name):
            rules.append(f"# on {name}: iptables {action} INPUT -s {hosts} -j DROP")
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


def strace_for(failure: str, step: str, nth: int = 1, paths: Sequence[str] = (), held_s: float = 1.0) -> str:
    """Empty if strace cannot do it. Its option -P does not see the new name in a plain `rename`."""
    kind = step.partition(".")[0]
    if kind not in CALLS or failure == SHORT_WRITE:
        return ""
    if failure in ERRORS:
        effect = f"error={ERRORS[failure].result}"
    elif failure == CRASH_AFTER:
        effect = "delay_exit=60s"
    elif failure in HOLDS:
        effect = f"delay_{'exit' if failure.endswith('-after') else 'enter'}={round(held_s * 1e6)}"
    else:
        effect = "signal=TERM" if failure == STOP else "signal=KILL"
    words = [
        "strace",
        "-f",
        "-y",
        "-e",
        "signal=none",
        "-o",
        f"{ROOT}/strace.log",
        "-e",
        f"trace={CALLS[kind]}",
    ]
    words += ["-e", f"inject={CALLS[kind]}:{effect}:when={nth}"]
    if kind != "rename" and len(paths) <= PATHS_MAX:
        words += [word for path in paths for word in ("-P", path)]
    return shlex.join(words)


def advice_for(failure: str, step: str) -> str:
    if strace_for(failure, step):
        kill = "Use `kill -9` while strace holds the call. " if failure == CRASH_AFTER else ""
        return kill + (
            f"strace counts each thread's calls apart, so check in `{ROOT}/strace.log` that it has hit this "
            "call, and otherwise change `when` or name the file with `-P`."
        )
    if failure == SHORT_WRITE:
        return "strace cannot shorten a write, so use a tmpfs that is almost full, or the kept data."
    return "Stop it there with a breakpoint in a debugger such as gdb."
