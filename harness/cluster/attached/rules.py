"""Firewall rules in the network namespace of a container, as a table of nftables that is replaced at once.
Pure.

A container that starts again has a new namespace, without rules, and possibly a new address. So while a cut
is in force, containers exchange no packets with unknown addresses of their networks: it is cut off until its
own rules exist."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from stormcellar.harness.cluster.attached.namespaces import Attachment
from stormcellar.harness.core.interfaces.cluster import Side
from stormcellar.harness.hosts.agent.faults import reset

TABLE: Final = "inet stormcellar"
REMOVE: Final = f"add table {TABLE}\ndelete table {TABLE}\n"
"""Also works if the table does not exist."""
SHOW: Final = f"add table {TABLE}\nlist table {TABLE}\n"
LIST_SOCKETS: Final = (
    "sh -c 'for f in /proc/self/net/tcp*; do while read n own peer state rest; "
    "do echo $own $state; done <$f; done'"
)
"""It uses nothing but the shell, because the helper's image has few programs."""
_DROPPED: Final = re.compile(r"counter packets (\d+) .*comment \"(\w+)\"")


class Resets(NamedTuple):
    """The arguments of `reset.rules`."""

    side: Side
    ports: Collection[int]
    fraction: float


@dataclass(frozen=True, slots=True)
class Rules:
    """`unheard`: addresses whose packets are dropped. `clients`: those that exchange no TCP packets with the
    container. `losses`: the fraction of packets to drop, by address. `known`: the only addresses in the
    container's networks that it exchanges packets with; none: all."""

    unheard: Collection[str] = ()
    clients: Collection[str] = ()
    losses: Mapping[str, float] = field(default_factory=dict)
    known: Collection[str] = ()
    resets: Resets | None = None

    def script(self, attachments: Iterable[Attachment]) -> str:
        """The input of nft(8) for a container with these addresses."""
        if not (self.unheard or self.clients or self.losses or self.known or self.resets):
            return REMOVE
        incoming = [f'{_ip(one)} saddr {one} counter drop comment "unheard"' for one in self.unheard]
        outgoing = []
        for one in self.clients:
            incoming.append(f'{_ip(one)} saddr {one} meta l4proto tcp counter drop comment "clients"')
            outgoing.append(f"{_ip(one)} daddr {one} meta l4proto tcp drop")
        for one, share in self.losses.items():
            below = round(share * 10_000)
            chosen = f"numgen random mod 10000 < {below} " if below < 10_000 else ""  # nft refuses 10000
            incoming.append(f'{_ip(one)} saddr {one} {chosen}counter drop comment "shaped"')
        for attachment in attachments if self.known else ():
            ip, network = _ip(attachment.address), attachment.network
            allowed = {one for one in (*self.known, attachment.gateway) if one and _ip(one) == ip}
            strangers = f"{{ {', '.join(sorted(allowed))} }}"
            incoming.append(f"{ip} saddr {network} {ip} saddr != {strangers} drop")
            outgoing.append(f"{ip} daddr {network} {ip} daddr != {strangers} drop")
        sets = []
        if self.resets is not None:
            sets, by_hook = [reset.CHOSEN], reset.rules(*self.resets)
            incoming += by_hook["input"]
            outgoing += by_hook["output"]
        chains = [*sets, _chain("input", incoming), _chain("output", outgoing)]
        return "\n".join([REMOVE, f"table {TABLE} {{", *chains, "}", ""])


def listening_ports(sockets: str) -> set[int]:
    """The TCP ports at which a container listens, from the output of `LIST_SOCKETS`."""
    return {int(port, 16) for port in re.findall(r":([0-9A-F]{4}) 0A$", sockets, re.MULTILINE)}


def dropped(shown: str) -> Counter[str]:
    """The number of dropped packets by kind of rule, from the output for `SHOW`."""
    counts = Counter[str]()
    for count, kind in _DROPPED.findall(shown):
        counts[kind] += int(count)
    return counts


def _chain(hook: str, rules: Iterable[str]) -> str:
    head = f"chain {hook} {{ type filter hook {hook} priority -300; policy accept;"
    return "\n".join([head, *rules, "}"])


def _ip(address: str) -> str:
    return "ip6" if ":" in address else "ip"
