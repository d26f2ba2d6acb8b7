"""The refusal of ports that somebody else holds. `harness/hosts/agent/node_ports.py` finds them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from ipaddress import ip_address
from typing import Final

from stormcellar.escape import one_line
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.hosts.agent.linux.sockets import TakenPort

ON_HOSTS: Final = "stop what listens there, or use other hosts"
IN_A_RUN: Final = (
    "stop that program and run again; if the node's command has started it, let the command run it in the "
    "foreground"
)


class PortTaken(ClusterError):
    """Somebody else listens at a port of a node. That is never the fault of the system under test."""

    @classmethod
    def of(cls, taken: Mapping[str, Iterable[TakenPort]], remedy: str = IN_A_RUN) -> PortTaken:
        """`taken` is by node."""
        nodes = "; ".join(f"{node}: {described(ports)}" for node, ports in taken.items())
        return cls(f"{nodes}; {remedy}")


def described(taken: Iterable[TakenPort]) -> str:
    """For example, "port 2379 is taken by etcd (process 7) at 10.0.0.1"."""
    by_holder = defaultdict[str, list[TakenPort]](list)
    for port in taken:
        holder = f"{one_line(port.program)} (process {port.pid})" if port.pid else "another program"
        by_holder[holder].append(port)
    parts = []
    for holder, ports in by_holder.items():
        numbers = [str(number) for number in sorted({port.port for port in ports})]
        subject = f"port {numbers[0]} is" if len(numbers) == 1 else f"ports {' and '.join(numbers)} are"
        hosts = {"all addresses" if ip_address(port.host).is_unspecified else port.host for port in ports}
        parts.append(f"{subject} taken by {holder} at {' and '.join(sorted(hosts))}")
    return ", and ".join(parts)
