"""The firewall rules in the network of one pod, as a table of nftables that is replaced at once. Pure.

The rules only hold while one of two sets has elements. Those expire unless they are renewed, so the kernel
ends a cut even if the harness and its helper are killed. The sets are renewed in turn, so that no packet
meets one that is being replaced.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from ipaddress import ip_address
from typing import Final, NamedTuple

TABLE: Final = "inet stormcellar"
REMOVE: Final = f"add table {TABLE}\ndelete table {TABLE}\n"
"""Also works if the table does not exist."""
SHOW: Final = f"add table {TABLE}\nlist table {TABLE}\n"
EXPIRY_S: Final = 20
LEASES: Final = ("even", "odd")
NEIGHBOURS: Final = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert, nd-router-advert } accept"
"""IPv6 needs these to reach anybody at all."""


class Rules(NamedTuple):
    """The pod with these `addresses` drops the packets of the `unheard` peers, and exchanges none with the
    `lost_clients`.

    If it `is_deaf`, it hears nobody else either, such as the API server, an operator or DNS, and if it
    `is_mute`, it reaches none of them. The `spared` addresses are exempt from that, and so are its kubelet's
    probes at the `probe_ports`, and anybody who connects to the `open_ports`. If there are `ports`, they
    limit the cut, except for the clients."""

    addresses: Sequence[str]
    unheard: Sequence[str] = ()
    lost_clients: Sequence[str] = ()
    is_deaf: bool = False
    is_mute: bool = False
    spared: Sequence[str] = ()
    probe_ports: Sequence[int] = ()
    ports: Sequence[int] = ()
    open_ports: Sequence[int] = ()

    def script(self, kubelet: Sequence[str]) -> str:
        """The input of nft(8). `kubelet` has the addresses from which the probes come."""
        incoming = ["iif lo accept", NEIGHBOURS]
        incoming += [f"{match} {_drop('clients')}" for match in _among("saddr", self.lost_clients)]
        for match in _among("saddr", self.unheard):
            incoming += self._drops(match, "peers")
        if self.is_deaf:
            incoming += self._outside("saddr", "dport", kubelet)
        outgoing = ["oif lo accept", NEIGHBOURS]
        outgoing += [f"{match} {_drop('clients')}" for match in _among("daddr", self.lost_clients)]
        if self.is_mute:
            if self.is_deaf:  # A lookup should time out, whereas dropping its request would fail it at once.
                outgoing.append("udp dport 53 accept")
            outgoing += self._outside("daddr", "sport", kubelet)
        sets = [f"set {lease} {{ type nf_proto; flags timeout; }}" for lease in LEASES]
        table = [f"table {TABLE} {{", *sets, *_chain("input", incoming), *_chain("output", outgoing), "}"]
        return "\n".join([REMOVE, *table, *map(renewal, LEASES)])

    def _outside(self, peer: str, own_port: str, kubelet: Sequence[str]) -> list[str]:
        allowed = _among(peer, self.spared)
        if self.probe_ports:
            allowed += [f"{match} tcp {own_port} {_set(self.probe_ports)}" for match in _among(peer, kubelet)]
        if self.open_ports:
            allowed.append(f"tcp {own_port} {_set(self.open_ports)}")
        return [*[f"{match} accept" for match in allowed], *self._drops("", "others")]

    def _drops(self, match: str, kind: str) -> list[str]:
        if not self.ports:
            return [f"{match} {_drop(kind)}"]
        at_ports = [f"meta l4proto {{ tcp, udp }} th {end} {_set(self.ports)}" for end in ("sport", "dport")]
        return [f"{match} {at_port} {_drop(kind)}" for at_port in at_ports]


def renewal(lease: str) -> str:
    elements = f"{{ ipv4 timeout {EXPIRY_S}s, ipv6 timeout {EXPIRY_S}s }}"
    return f"flush set {TABLE} {lease}\nadd element {TABLE} {lease} {elements}\n"


def dropped(shown: str) -> Counter[str]:
    """The packets of `peers`, `clients` and `others` that were dropped, from the output for `SHOW`."""
    counts = Counter[str]()
    for count, kind in re.findall(r'counter packets (\d+) .*comment "(\w+)"', shown):
        counts[kind] += int(count)
    return counts


def _chain(hook: str, rules: Iterable[str]) -> list[str]:
    expired = " ".join([f"meta nfproto != @{lease}" for lease in LEASES])
    return [f"chain {hook} {{ type filter hook {hook} priority -300;", f"{expired} accept", *rules, "}"]


def _among(field: str, addresses: Iterable[str]) -> list[str]:
    """One match for each family."""
    parsed = {ip_address(address) for address in addresses}
    by_family = {
        family: sorted([str(address) for address in parsed if address.version == version])
        for family, version in (("ip", 4), ("ip6", 6))
    }
    return [f"{family} {field} {_set(own)}" for family, own in by_family.items() if own]


def _set(elements: Iterable[str | int]) -> str:
    return f"{{ {', '.join(map(str, elements))} }}"


def _drop(kind: str) -> str:
    return f'counter drop comment "{kind}"'
