"""Lets only a run's hosts, and the harness, connect to the database on this host.

Only the first packet of a TCP connection is dropped, so connections that this host opens are not affected.
"""

from __future__ import annotations

from pathlib import Path

from stormcellar.harness.hosts.agent.context import OPERATIONS, Context, Value
from stormcellar.harness.hosts.agent.controller_address import find_controller
from stormcellar.harness.hosts.agent.linux import iptables
from stormcellar.harness.hosts.agent.linux.iptables import Chain, Rules, ip_version

ACCESS = (Chain(iptables.PREFIX + "ACCESS", "INPUT"),)


@OPERATIONS.add("restrict")
def restrict(context: Context, args: Value) -> Value:
    """Drops connections to the TCP `ports`, unless they come from `addresses`, from this host or from the
    harness."""
    controller = find_controller()
    known = {*args["addresses"], *([controller.address] if controller else [])}
    closed = [f"-p tcp -m tcp --dport {port} --syn -j DROP" for port in args["ports"]]
    rules: dict[int, Rules] = {}
    for version in (4, 6) if _has_ipv6() else (4,):
        passing = [f"-s {address} -j RETURN" for address in sorted(known) if ip_version(address) == version]
        rules[version] = {ACCESS[0]: ["-i lo -j RETURN", *passing, *closed]}
    iptables.lay(context, rules, ACCESS)
    return {}


@OPERATIONS.add("admit-all")
def admit_all(context: Context, args: Value) -> Value:
    iptables.lay(context, {}, ACCESS)
    return {}


def _has_ipv6() -> bool:
    """Whether other hosts may reach this one over IPv6."""
    try:
        lines = Path("/proc/net/if_inet6").read_text().splitlines()
    except OSError:
        return False
    return any(line.split()[-1] != "lo" for line in lines)
