"""A tiny server under systemd, for the tests of the cluster `systemd` itself.

The unit `web` is a manager whose child serves HTTP, and `beside` is a unit that systemd stops along with it.
As a program, this module injects every kind of fault into a lab at once, and then waits to be killed.
"""

from __future__ import annotations

import ctypes
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import trio

from stormcellar import Database, Node
from stormcellar.harness.cluster.hosts.host_providers import ExistingHosts, listed_hosts
from stormcellar.harness.cluster.systemd.cluster import SystemdCluster
from stormcellar.harness.core.interfaces.cluster import ClientPartition, Partition, Programs, part_of
from stormcellar.harness.hosts.ssh.hosts_file import read_hosts
from tests.support.staging.lab import CLONE_NEWNET, Staging, StagingHost

PORT = 8000
SILENCE_S = 2.0
SERVER = f"""\
import os, socket, sys
if os.fork():
    os.wait()
    sys.exit(3)
listener = socket.create_server(("", {PORT}))
print("listening", flush=True)
while True:
    with listener.accept()[0] as connection:
        connection.send(b"ok")
"""


class Web(Database):
    port = PORT

    def __init__(self) -> None:
        self.cleaned: list[str] = []

    def healthy(self, node: Node) -> bool:
        with socket.create_connection((node.host, node.port), 2) as connection:
            return connection.recv(2) == b"ok"

    def clean_up(self, nodes: Sequence[Node], prefix: str) -> None:
        self.cleaned.append(prefix)


def install_web(host: StagingHost, settings: str = "") -> None:
    """`settings` are further lines for the section `Service`."""
    host.write("/srv/web.py", SERVER)
    host.add_unit("web", f"[Service]\nExecStart=python3 -IS /srv/web.py\n{settings}\n")
    host.add_unit("beside", "[Unit]\nPartOf=web.service\n[Service]\nExecStart=sleep infinity\n")
    host.run(f"until ss -Hltn sport = :{PORT} | grep -q .; do sleep 0.02; done")


def attached(lab: Staging, units: Mapping[str, Sequence[str]] = {}, user: str = "root") -> SystemdCluster:
    """A cluster for this process, which is outside the hub. It has no consent yet."""
    lab.hosts_file.write_text("".join([lab.hosts_line(host, user) for host in lab.hosts.values()]))
    enter = _entering(lab)

    def dial(address: str, port: int, timeout_s: float) -> socket.socket:
        with lab.entered():
            return socket.create_connection((address, port), timeout_s)

    hosts = [replace(host, dial=dial, enter=enter) for host in read_hosts(lab.hosts_file)]
    provider = ExistingHosts("systemd", "the lab", lambda: hosts)
    clients = [name for name in lab.hosts if name.startswith("db")]
    return SystemdCluster(provider, {**dict.fromkeys(lab.hosts, ("web",)), **units}, Web(), clients, 20)


def _entering(lab: Staging) -> Callable[[], None]:
    def enter() -> None:
        with open(f"/proc/{lab.hub_pid}/ns/net") as hub:
            assert not ctypes.CDLL(None).setns(hub.fileno(), CLONE_NEWNET)

    return enter


async def strike_everything(directory: Path) -> None:
    names = ("db1", "db2", "db3", "db4")
    provider = listed_hosts(directory / "hosts")
    cluster = SystemdCluster(provider, dict.fromkeys(names, ("web",)), Web(), names, SILENCE_S)
    cluster.consent(names)
    await cluster.setup(directory)
    evidence = [
        await part_of(cluster, Partition).cut({"db1": frozenset({"db2"}), "db2": frozenset({"db1"})}),
        await part_of(cluster, ClientPartition).cut_clients(("db3", "db4")),
        await cluster.kill(("db1",)),
        await cluster.stop(("db2",)),
        await cluster.pause(("db3",)),
        await part_of(cluster, Programs).signal_program(("db4",), "server", False),
    ]
    print([each.detail for each in evidence if not each.took_effect], flush=True)
    await trio.sleep_forever()


if __name__ == "__main__":
    trio.run(strike_everything, Path(sys.argv[1]))
