"""Delays, reorders, duplicates, corrupts or slows packets between nodes, with tc's HTB and netem.

An HTB without a default class passes all packets that no filter selects, so only packets to the named
addresses are affected. HTB classes limit the rate, netem does the rest. Loss is the exception: iptables drops
packets where they arrive, which needs no netem, and counts them.

The fault is refused on a device with a queueing discipline that is neither the kernel's default (handle 0)
nor ours.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, HostError, Value
from stormcellar.harness.hosts.agent.controller_address import spare_controller
from stormcellar.harness.hosts.agent.linux import iptables
from stormcellar.harness.hosts.agent.linux.iptables import Chain, ip_version

LOSS = (Chain(iptables.PREFIX + "LOSS", "INPUT"),)

KIND = "qdisc"
"""The kind of our undo-log entries: {"device": its name}."""
ROOT = "5c0e:"
LEAVES = range(0x5C0F, 0x5D00)
"""Handles of the netem disciplines below the classes 1, 2, and so on."""
FULL_RATE = "10gbit"
QUEUE_PACKETS = 10_000
BURST_BYTES_MIN = 4_000
"""More than a packet, and little enough that the rate limit shows at once."""

_QDISC = re.compile(r"qdisc (\S+) ([0-9a-f]+:) dev (\S+) (.*)")
_DEVICE = re.compile(r" dev (\S+)")
_SENT = re.compile(r"Sent (\d+) bytes (\d+) pkts? \(dropped (\d+),")
_UNKNOWN = ("kind is unknown", "No such file or directory")
_BESIDE = ("ingress", "clsact")
"""These exist beside a root discipline and do not replace it."""


class Qdisc(NamedTuple):
    kind: str
    handle: str
    device: str
    root: bool


def qdiscs(shown: str) -> list[Qdisc]:
    """Parses the output of `tc qdisc show`."""
    found = (_QDISC.match(line) for line in shown.splitlines())
    return [
        Qdisc(match.group(1), match.group(2), match.group(3), match.group(4).startswith("root"))
        for match in found
        if match
    ]


def is_ours(there: Sequence[Qdisc], device: str) -> bool:
    return any(qdisc.device == device and qdisc.root and qdisc.handle == ROOT for qdisc in there)


def foreign(there: Sequence[Qdisc], device: str) -> list[Qdisc]:
    """Disciplines on the device that are neither ours nor the kernel's default."""
    return [
        qdisc
        for qdisc in there
        if qdisc.device == device
        and qdisc.kind not in _BESIDE
        and qdisc.handle not in ("0:", ROOT)
        and int(qdisc.handle[:-1], 16) not in LEAVES
    ]


def devices(routes: str, addresses: Sequence[str]) -> dict[str, list[str]]:
    """The addresses reached through each device, from the output of `ip route get`; raises `HostError`."""
    lines = [line for line in routes.splitlines() if line.strip() and not line[0].isspace()]
    found: dict[str, list[str]] = {}
    for address in addresses:
        line = next((line for line in lines if line.split()[0] == address), "")
        match = _DEVICE.search(line)
        if match is None:
            raise HostError(f"no route to {address}")
        found.setdefault(match.group(1), []).append(address)
    return found


def netem(behaviour: Value) -> list[str]:
    """The arguments after `netem`; empty if none are needed. Jitter has a normal distribution."""
    words = []
    if behaviour.get("delay_ms"):
        words += ["delay", f"{behaviour['delay_ms']:g}ms"]
        if behaviour.get("jitter_ms"):
            words += [f"{behaviour['jitter_ms']:g}ms", "distribution", "normal"]
    for name in ("reorder", "duplicate", "corrupt"):
        if behaviour.get(name):
            words += [name, f"{100 * behaviour[name]:g}%"]
    return ["limit", str(QUEUE_PACKETS), *words] if words else []


class Share(NamedTuple):
    """Addresses, and the conditions for packets to them."""

    addresses: Sequence[str]
    behaviour: Value


def additions(device: str, shares: Sequence[Share]) -> list[str]:
    """Lines for `tc -batch` that set up a device without disciplines of ours. Raises `HostError` if there are
    more shares than handles."""
    if len(shares) > len(LEAVES):
        raise HostError(f"at most {len(LEAVES)} peers can have a delay of their own, not {len(shares)}")
    lines = [f"qdisc add dev {device} root handle {ROOT} htb"]
    for number, (addresses, behaviour) in enumerate(shares, 1):
        name = f"{ROOT}{number:x}"
        lines.append(
            f"class add dev {device} parent {ROOT} classid {name} htb {_rate(behaviour)} quantum 60000"
        )
        words = netem(behaviour)
        if words:
            leaf = f"{LEAVES[number - 1]:x}:"
            lines.append(f"qdisc add dev {device} parent {name} handle {leaf} netem {' '.join(words)}")
        lines += [_filter(device, address, name) for address in addresses]
    return lines


def burst_bytes(rate_kbit: int) -> int:
    """Bytes that pass before the rate limit applies: those of 10 ms, or a few packets."""
    return max(BURST_BYTES_MIN, int(rate_kbit) * 1000 // 8 // 100)


def _rate(behaviour: Value) -> str:
    if not behaviour.get("rate_kbit"):
        return f"rate {FULL_RATE}"
    burst = burst_bytes(behaviour["rate_kbit"])
    return f"rate {int(behaviour['rate_kbit'])}kbit burst {burst} cburst {burst}"


def _filter(device: str, address: str, name: str) -> str:
    ip, bits = ("ip", 32) if ip_version(address) == 4 else ("ip6", 128)
    kind = "protocol ip prio 1" if ip == "ip" else "protocol ipv6 prio 2"
    return f"filter add dev {device} parent {ROOT} {kind} u32 match {ip} dst {address}/{bits} flowid {name}"


def passed(shown: str) -> Value:
    """Packets that `left` through our classes, and packets dropped because a queue had no `room`, from the
    output of `tc -s class show`."""
    _, *ours = shown.split(f"class htb {ROOT}")
    found = [match for match in map(_SENT.search, ours) if match]
    return {
        "left": sum(int(match.group(2)) for match in found),
        "room": sum(int(match.group(3)) for match in found),
    }


@OPERATIONS.add("shape")
def shape(context: Context, args: Value) -> Value:
    """Applies `behaviour`, except its `loss`, to packets to `peers` (addresses by name), and drops the
    fraction `loss` of packets from `losing`. Without addresses it changes nothing. Returns the final result
    of `treated` for the previous conditions."""
    before = unshape(context, {})
    behaviour, losing = args["behaviour"], args["losing"]
    spare_controller(losing)
    if args["peers"]:
        _leaving(context, [Share(list(args["peers"].values()), behaviour)])
    share = f"{behaviour.get('loss', 0):.6f}"
    rules: dict[int, dict[Chain, list[str]]] = {}
    for address in losing.values():
        dropping = f"-s {address} -m statistic --mode random --probability {share} -j DROP"
        version = ip_version(address)
        here = rules.setdefault(version, {LOSS[0]: [*iptables.NEIGHBOURS[version]]})
        here[LOSS[0]] += [f"-s {address}", dropping]
    iptables.lay(context, rules, LOSS)
    return before


@OPERATIONS.add("set-apart")
def set_apart(context: Context, args: Value) -> Value:
    """Delays packets to each of `peers` ({"address", "late_ms"} by name). Returns the same as `shape`."""
    before = unshape(context, {})
    shares = [Share([peer["address"]], {"delay_ms": peer["late_ms"]}) for peer in args["peers"].values()]
    if shares:
        _leaving(context, shares)
    return before


@OPERATIONS.add("treated")
def treated(context: Context, args: Value) -> Value:
    """Packets that `left` through our queues, and those that found no `room`; packets that `came` from peers
    with loss, and those `lost`."""
    devices = [entry.args["device"] for entry in context.undo.open() if entry.kind == KIND]
    return _counts(devices, iptables.counts(context, LOSS))


@OPERATIONS.add("unshape")
def unshape(context: Context, args: Value) -> Value:
    """Removes all conditions; returns the final result of `treated`."""
    ours = [entry for entry in context.undo.open() if entry.kind == KIND]
    found = iptables.lay(context, {}, LOSS)
    counts = _counts([entry.args["device"] for entry in ours], found)
    for entry in ours:
        undo(entry.args)
        context.undo.done(entry.n)
    return counts


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    device = args["device"]
    if not is_ours(qdiscs(command.run(["tc", "qdisc", "show"])), device):
        return f"{device}: already removed"
    command.run(["tc", "qdisc", "del", "dev", device, "root"])
    return f"{device}: our qdisc removed"


def _leaving(context: Context, shares: Sequence[Share]) -> None:
    addresses = [address for share in shares for address in share.addresses]
    asked = "".join(f"route get {address}\n" for address in addresses)
    _, counts, _ = command.attempt(["ip", "-force", "-batch", "-"], stdin=asked)
    reached = devices(counts, addresses)
    there = qdiscs(command.run(["tc", "qdisc", "show"]))
    for device in reached:
        strange = foreign(there, device)
        if strange:
            raise HostError(
                f"{device} has a foreign qdisc, {strange[0].kind} {strange[0].handle}, which is not "
                f"replaced: tc qdisc del dev {device} root removes it"
            )
    for device in reached:
        context.undo.add(KIND, {"device": device})
        try:
            _add(additions(device, _among(shares, reached[device])))
        except HostError:
            unshape(context, {})
            raise


def _among(shares: Sequence[Share], reached: Sequence[str]) -> list[Share]:
    """The shares of the packets that leave through the device of these addresses."""
    found = [
        Share([peer for peer in share.addresses if peer in reached], share.behaviour) for share in shares
    ]
    return [share for share in found if share.addresses]


def _counts(devices: Sequence[str], found: Sequence[iptables.Counted]) -> Value:
    counts = {"left": 0, "room": 0}
    for device in devices:
        _, shown, _ = command.attempt(["tc", "-s", "class", "show", "dev", device])
        for name, count in passed(shown).items():
            counts[name] += count
    counts["came"] = sum(rule.packets for rule in found if rule.address and not rule.drops)
    counts["lost"] = sum(rule.packets for rule in found if rule.drops)
    return counts


def _add(lines: Sequence[str]) -> None:
    code, _, errors = command.attempt(["tc", "-batch", "-"], stdin="".join(f"{line}\n" for line in lines))
    if code == 0:
        return
    failed = re.search(r"-:(\d+)", errors)
    line = lines[int(failed.group(1)) - 1] if failed else lines[0]
    words = line.split()
    kind = next((word for word in ("netem", "htb", "u32") if word in words), "")
    if kind and any(unknown in errors for unknown in _UNKNOWN):
        module = "cls_u32" if kind == "u32" else f"sch_{kind}"
        raise HostError(f"the kernel has no {kind}: run modprobe {module}, or use a kernel that has it")
    raise HostError(f"tc {line}: {' '.join(errors.split())}")
