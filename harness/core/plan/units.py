"""`--units`: the units of systemd that make up the node on each host. Pure.

In `patroni,etcd,w1=etcd`, each host has `patroni` and `etcd`, except for `w1`, which only has `etcd`. The
first unit of a host is the one that runs its database.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from stormcellar.harness.core.plan.settings import PlanError, demand

ALLOWED: Final = "names of units, and HOST=UNIT+UNIT for a host that has others, as in patroni,etcd,w1=etcd"
_UNIT: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9:_.@\\-]{0,254}")
"""It has no wildcards, because systemctl would expand them."""


def units_by_host(units: Sequence[str], hosts: Sequence[str]) -> dict[str, tuple[str, ...]]:
    """Raises `PlanError`."""
    common = _checked([item for item in units if "=" not in item])
    own: dict[str, tuple[str, ...]] = {}
    for host, _, names in [item.partition("=") for item in units if "=" in item]:
        if host not in hosts:
            raise PlanError(f"--units has units for {host!r}, but the hosts are {', '.join(hosts)}")
        demand(host not in own, "--units", f"{host!r} twice", "each host once")
        own[host] = _checked(names.split("+"))
    for host in hosts:
        if not (common or host in own):
            raise PlanError(f"--units names no unit for {host}; add {host}=UNIT, or units for all hosts")
    return {host: own.get(host, common) for host in hosts}


def database_hosts(units: Sequence[str], hosts: Sequence[str]) -> tuple[str, ...]:
    """The hosts that are no witnesses. A witness lacks the first of the common units. Raises `PlanError`."""
    by_host = units_by_host(units, hosts)
    first = next((item for item in units if "=" not in item), None)
    return tuple([host for host in hosts if first is None or first in by_host[host]])


def _checked(names: Sequence[str]) -> tuple[str, ...]:
    for position, name in enumerate(names):
        demand(bool(_UNIT.fullmatch(name)), "--units", repr(name), ALLOWED)
        demand(name not in names[:position], "--units", f"{name!r} twice", "each unit once")
    return tuple(names)
