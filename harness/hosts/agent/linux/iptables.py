"""Firewall rules in chains of our own, replaced in one step by iptables-restore.

One rule, first in INPUT or OUTPUT and marked with our comment, leads to each chain. `iptables-restore
--noflush` applies a change completely or not at all. The present rules come from `iptables-save`, since
deleting a missing rule is an error.
"""

from __future__ import annotations

import ipaddress
import re
from typing import Iterable, Mapping, NamedTuple, Sequence

from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent.context import UNDOERS, Context, HostError, Value

PREFIX = "STORMCELLAR-"
COMMENT = "stormcellar"
KIND = "iptables"
"""The kind of our undo-log entries: {"family": 4 or 6, "chains": names}."""

_COUNTED = re.compile(r"\[(\d+):\d+\] -A (\S+)(.*)")
_ADDRESS = re.compile(r"-[sd] (\S+)/\d+")
_TOOL = {4: "iptables", 6: "ip6tables"}
_WAIT = ("--wait", "5")


class Chain(NamedTuple):
    """`hook` is the chain of the table `filter` that leads to it."""

    name: str
    hook: str


Rules = Mapping[Chain, Sequence[str]]
"""The rules of each chain, without `-A CHAIN`. A chain without rules is deleted."""


NEIGHBOURS = {4: (), 6: tuple(f"-p ipv6-icmp -m icmp6 --icmpv6-type {kind} -j RETURN" for kind in (135, 136))}
"""Rules that let neighbour discovery pass. Without it, an IPv6 host could not send anything, either. IPv4
uses ARP, which iptables does not see."""


class Counted(NamedTuple):
    """A rule with its packet count; `address` is the one in the rule, if any."""

    address: str
    drops: bool
    packets: int


def ip_version(address: str) -> int:
    """4 or 6; raises `HostError`."""
    try:
        return ipaddress.ip_address(address).version
    except ValueError:
        raise HostError(f"{address!r} is not an IP address") from None


def batch(saved: str, rules: Rules) -> str:
    """Input for `iptables-restore --noflush` that replaces the chains' rules, given the output of
    `iptables-save`; empty if nothing changes."""
    lines = [line.partition("] ")[2] or line for line in saved.splitlines()]
    declared, commands = [], []
    for chain, wanted in rules.items():
        hook = f"{chain.hook} -m comment --comment {COMMENT} -j {chain.name}"
        commands += [f"-D {hook}"] * lines.count(f"-A {hook}")
        if wanted:
            declared.append(f":{chain.name} - [0:0]")
            commands += [f"-A {chain.name} {rule}" for rule in wanted]
            commands.append(f"-I {hook.replace(' ', ' 1 ', 1)}")
        elif any(line.startswith(f":{chain.name} ") for line in lines):
            commands += [f"-F {chain.name}", f"-X {chain.name}"]
    return "\n".join(["*filter", *declared, *commands, "COMMIT", ""]) if commands else ""


def counted(saved: str, chains: Iterable[Chain]) -> list[Counted]:
    """The rules of each chain with their packet counts, in order, from the output of `iptables-save -c`."""
    found = []
    rules = [matched.groups() for matched in map(_COUNTED.match, saved.splitlines()) if matched]
    for chain in chains:
        for packets, name, rule in rules:
            if name == chain.name:
                address = _ADDRESS.search(rule)
                found.append(Counted(address[1] if address else "", rule.endswith("-j DROP"), int(packets)))
    return found


def lay(context: Context, rules: Mapping[int, Rules], chains: Sequence[Chain]) -> list[Counted]:
    """Replaces the rules of `chains` by those for each IP version; deletes empty chains. Returns the replaced
    rules with their counts."""
    counts = []
    for version in (4, 6):
        wanted = {chain: rules.get(version, {}).get(chain, ()) for chain in chains}
        entry = {"family": version, "chains": [list(chain) for chain in chains]}
        if any(wanted.values()):
            saved = _saved(version)  # first, as without the program there is nothing to undo
            context.undo.add(KIND, entry)
            counts += _put(version, wanted, saved)
        else:
            for there in context.undo.open():
                if (there.kind, there.args) == (KIND, entry):
                    counts += _put(version, wanted, _saved(version))
                    context.undo.done(there.n)
    return counts


def counts(context: Context, chains: Sequence[Chain]) -> list[Counted]:
    """The present rules of `chains` with their packet counts."""
    named = [list(chain) for chain in chains]
    open_now = [entry.args for entry in context.undo.open() if entry.kind == KIND]
    versions = [args["family"] for args in open_now if args["chains"] == named]
    return [rule for version in versions for rule in counted(_saved(version), chains)]


def by_address(found: Iterable[Counted]) -> dict[str, int]:
    """Dropped packets by the address in the rule."""
    dropped: dict[str, int] = {}
    for rule in found:
        if rule.drops:
            dropped[rule.address] = dropped.get(rule.address, 0) + rule.packets
    return dropped


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    chains = [Chain(*chain) for chain in args["chains"]]
    names = " and ".join(chain.name for chain in chains)
    before = _put(args["family"], dict.fromkeys(chains, ()), _saved(args["family"]))
    if not before:
        return f"{names}: already removed"
    return f"{names}: removed, with {len(before)} rules"


def _put(version: int, rules: Rules, saved: str) -> list[Counted]:
    change = batch(saved, rules)
    if change:
        command.run([f"{_TOOL[version]}-restore", "--noflush", *_WAIT], stdin=change)
    return counted(saved, rules)


def _saved(version: int) -> str:
    return command.run([f"{_TOOL[version]}-save", "-c", "-t", "filter"])
