"""Finds out whether a host and its units suit a run, without changing anything there."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol, runtime_checkable

import trio

from stormcellar.harness.cluster.agent_bundle import inspect_host, this_machine
from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.hosts.addresses import Choice, Interface, choices, interfaces
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.hosts.agent.command import PACKAGES, PATH
from stormcellar.harness.hosts.agent.linux import systemd
from stormcellar.harness.hosts.agent.linux.systemd import Unit
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.errors import RemoteError
from stormcellar.harness.hosts.ssh.host import Host

PROGRAMS: Final = ("systemctl", "systemd-run", "journalctl", "python3", "ip", "ss", "iptables-restore")
DIAL_S: Final = 3.0
_MISSING: Final = 'for program; do command -v "$program" >/dev/null || echo "$program"; done'
_CGROUPS: Final = 'for pid; do echo "$pid" $(cat "/proc/$pid/cgroup" 2>/dev/null); done'


@runtime_checkable
class SurveysFiles(Protocol):
    """A `Database` whose files can show what its login may not ask."""

    file_survey: str
    """A shell script that changes nothing. It runs as root on each of the database's hosts, and its arguments
    are the processes that listen at the database's port."""

    def note_files(self, outputs: Mapping[str, str]) -> None:
        """Gets the script's output on each host, before the servers are asked about their data."""


class Examined(NamedTuple):
    """`ports` are the TCP ports at which the `units` listen. `servers` are the processes that listen at the
    database's port."""

    units: tuple[Unit, ...]
    ports: tuple[int, ...]
    interfaces: tuple[Interface, ...]
    has_manager: bool
    servers: tuple[int, ...]


class HostFacts(NamedTuple):
    """Clients reach the host at `address`, and it may send to its peers from any of its `addresses`. It
    `has_manager` if its server is not the main process of a unit, as under Patroni."""

    address: str
    addresses: tuple[str, ...]
    units: tuple[Unit, ...]
    ports: tuple[int, ...]
    has_manager: bool


async def examine(
    connections: Mapping[str, Connection],
    units: Mapping[str, Sequence[str]],
    ports: Mapping[str, int],
    database: object,
) -> dict[str, HostFacts]:
    """`ports` has the database's port on each host but the witnesses. Raises `ClusterError` with a sentence
    for each host that has a problem."""
    found, errors = await at_once(
        connections,
        lambda node: _examine_host(connections[node], units[node], ports.get(node)),
        ClusterError,
        RemoteError,
    )
    if errors:
        raise ClusterError("; ".join(map(str, errors.values())))
    if isinstance(database, SurveysFiles):
        await _survey_files(database, connections, {node: found[node].servers for node in ports})
    hosts = {node: connection.host for node, connection in connections.items()}
    by_node = {node: each.interfaces for node, each in found.items()}
    candidates = choices(by_node, {node: host.address for node, host in hosts.items()})
    address = await _reached(candidates, hosts, ports)
    return {
        node: HostFacts(address[node], _among_peers(node, by_node), each.units, each.ports, each.has_manager)
        for node, each in found.items()
    }


async def _survey_files(
    database: SurveysFiles, connections: Mapping[str, Connection], servers: Mapping[str, Sequence[int]]
) -> None:
    """A host on which the script fails is left out, so nothing is known about its files."""

    async def survey(node: str) -> str:
        return await as_root(
            connections[node], "sh", "-c", database.file_survey, "sh", *map(str, servers[node])
        )

    outputs, _ = await at_once(servers, survey, RemoteError)
    database.note_files(outputs)


async def as_root(connection: Connection, *words: str) -> str:
    """The output of a command. Raises a `RemoteError`."""
    done = await connection.run(["env", f"PATH={PATH}", "LC_ALL=C", *words], sudo=True)
    return done.stdout.decode(errors="replace")


async def _examine_host(connection: Connection, names: Sequence[str], port: int | None) -> Examined:
    host = connection.host.name
    if (await inspect_host(connection)).machine == this_machine():
        raise ClusterError(f"{host} is the machine that the harness runs on; run it on another one")
    if missing := (await as_root(connection, "sh", "-c", _MISSING, "sh", *PROGRAMS)).split():
        packages = " ".join(dict.fromkeys(PACKAGES.get(program, program) for program in missing))
        raise ClusterError(f"{host} lacks {', '.join(missing)}: apt-get install {packages}")
    units = systemd.parse(await as_root(connection, *systemd.show_command(names)))
    if problems := [f"{host}: {problem}" for problem in map(_problem_of, units) if problem]:
        raise ClusterError("; ".join(problems))
    listeners = await _listeners_of(connection, units)
    if port is not None and port not in listeners:
        raise ClusterError(
            f"{host}: no process of {' or '.join(names)} listens at port {port}, so faults would miss the "
            f"database; check the URL's scheme or the description's port, and name the database's unit in "
            f"--units, or {host}=UNIT if the host is a witness"
        )
    links = json.loads(await as_root(connection, "ip", "-j", "address"))
    for link in links:  # a secondary address may move to another host, as one of keepalived does
        link["addr_info"] = [each for each in link.get("addr_info", ()) if not each.get("secondary")]
    servers = set() if port is None else listeners[port]
    has_manager = port is not None and servers.isdisjoint([unit.pid for unit in units])
    return Examined(tuple(units), tuple(sorted(listeners)), interfaces(links), has_manager, tuple(servers))


def _problem_of(unit: Unit) -> str:
    if not unit.exists:
        return f"there is no unit {unit.name}, or it is masked; see systemctl list-units --type=service"
    if unit.state != "active":
        return f"{unit.name} is {unit.state}, so the cluster is not whole; see systemctl status {unit.name}"
    if not unit.pid:
        parts = f", such as {unit.dependents[0]}" if unit.dependents else ""
        return f"{unit.name} has no main process; name the service that runs the server{parts}"
    return ""


async def _listeners_of(connection: Connection, units: Sequence[Unit]) -> dict[int, set[int]]:
    """The processes of these units that listen, by their TCP ports."""
    lines = (await as_root(connection, "ss", "-Hltnp")).splitlines()
    holders = [(line.split()[3].rpartition(":")[2], re.findall(r"pid=(\d+)", line)) for line in lines]
    pids = {pid for _, own in holders for pid in own}
    listed = await as_root(connection, "sh", "-c", _CGROUPS, "sh", *pids)
    cgroups = dict(line.partition(" ")[::2] for line in listed.splitlines())
    own = {pid for pid, text in cgroups.items() if any(unit.contains(text) for unit in units)}
    listeners: dict[int, set[int]] = {}
    for port, holding in holders:
        for pid in own.intersection(holding):
            listeners.setdefault(int(port), set()).add(int(pid))
    return listeners


async def _reached(
    candidates: Sequence[Choice], hosts: Mapping[str, Host], ports: Mapping[str, int]
) -> Choice:
    """The first choice of addresses at which all databases accept a connection from here."""

    async def connect(choice: Choice, node: str) -> None:
        (await trio.to_thread.run_sync(hosts[node].dial, choice[node], ports[node], DIAL_S)).close()

    reasons = []
    for choice in candidates:
        _, errors = await at_once(ports, partial(connect, choice), OSError)
        if not errors:
            return choice
        for node, error in errors.items():
            reasons.append(f"{node} at {choice[node]}:{ports[node]} ({error.strerror or error})")
    raise ClusterError(
        f"cannot reach {', '.join(reasons)}; each server is asked directly who leads, so run the harness on "
        "a machine that may connect to all of them"
    )


def _among_peers(node: str, found: Mapping[str, Sequence[Interface]]) -> tuple[str, ...]:
    """The host's addresses in the networks that it shares with another. An address that several hosts have,
    such as that of Docker's bridge, belongs to none."""
    others = [interface for other, own in found.items() if other != node for interface in own]
    networks, taken = {each.network for each in others}, {each.ip for each in others}
    return tuple([str(each.ip) for each in found[node] if each.network in networks and each.ip not in taken])
