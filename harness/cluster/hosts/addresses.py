"""Finds the network in which nodes reach each other. Pure.

The address for SSH may be useless for other hosts (a forwarded port, a management network with one virtual
machine each), so the hosts are asked for all their addresses.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Interface, IPv6Interface, ip_interface
from typing import Any

from stormcellar.harness.core.interfaces.cluster import ClusterError

Interface = IPv4Interface | IPv6Interface
"""An address of a host, with its network."""
Choice = dict[str, str]
"""An address for each host."""


def interfaces(links: Sequence[Mapping[str, Any]]) -> tuple[Interface, ...]:
    """A host's addresses from `ip -j address`, without those that only the host itself can reach."""
    return tuple(
        ip_interface(f"{address['local']}/{address['prefixlen']}")
        for link in links
        if "UP" in link.get("flags", ())
        for address in link.get("addr_info", ())
        if address.get("scope") == "global" and "local" in address
    )


def choices(found: Mapping[str, Sequence[Interface]], reached_at: Mapping[str, str]) -> list[Choice]:
    """Sets of addresses by which all hosts may reach each other, the best first. `reached_at` has the
    addresses used for SSH.

    A common network must give each host an address of its own. Networks without SSH come first, so that
    faults do not disturb it, then IPv4. The last choice is the addresses used for SSH, if the hosts have them
    themselves: these may lie in connected networks. Raises `ClusterError` with what was found."""
    candidates = []
    for network in {interface.network for own in found.values() for interface in own}:
        choice = {}
        for host, own in found.items():
            there = sorted(str(interface.ip) for interface in own if interface.network == network)
            if there:
                choice[host] = reached_at[host] if reached_at[host] in there else there[0]
        has_ssh = any(choice[host] == reached_at[host] for host in choice)
        candidates.append(((has_ssh, network.version, str(network)), choice))
    in_order = [choice for _, choice in sorted(candidates, key=lambda candidate: candidate[0])]
    if all(reached_at[host] in {str(interface.ip) for interface in own} for host, own in found.items()):
        in_order.append(dict(reached_at))
    usable = [choice for choice in in_order if len(set(choice.values())) == len(found)]
    if not usable:
        shown = "; ".join(f"{host} has {', '.join(map(str, own)) or 'none'}" for host, own in found.items())
        raise ClusterError(
            f"the hosts have no network in common in which each has an address of its own: {shown}; give "
            "them one, or name hosts that share one"
        )
    return [choice for n, choice in enumerate(usable) if choice not in usable[:n]]
