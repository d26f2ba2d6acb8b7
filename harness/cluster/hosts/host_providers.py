"""Host providers: a lab made for the run, a running lab, or a file that lists hosts.

Blocking. A provider does nothing before `hosts` is called, so a cluster can be created and asked for its
capabilities on a machine without the hosts.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, Protocol

from stormcellar.harness.cluster.membership import spare_names
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.netns.layout import LabError
from stormcellar.harness.hosts.ssh.errors import HostsFileError
from stormcellar.harness.hosts.ssh.host import Host
from stormcellar.harness.hosts.ssh.hosts_file import read_hosts

RUN_LABS: Final = "run-"
"""The prefix of the names of labs that belong to a run."""


VAGRANT: Final = "vagrant"
"""The cluster of virtual machines."""


class HostProvider(Protocol):
    """`name` is the cluster's name."""

    name: str

    def hosts(self, nodes: Sequence[str], spares: int) -> tuple[Host, ...]:
        """A host for each of `nodes`, with the node's name, followed by `spares` more. Raises
        `ClusterError`."""

    def leave(self) -> None:
        """Removes what was made. May be called at any time, also while `hosts` runs, and twice."""


class OwnLab:
    """A lab for one run, for the cluster `netns` or `vagrant`. It ends with this process, also when that is
    killed."""

    def __init__(self, name: str = "netns") -> None:
        self.name = name
        self.logs: Path | None = None
        """The directory for the lab's log and the consoles of virtual machines."""
        self.steps: Mapping[str, str] = {}
        """What each virtual machine is doing while `hosts` runs."""
        self.lab = ""
        """Its name, once `hosts` has been called."""
        self._lifetime_pipe: lab.Pipe | None = None

    def hosts(self, nodes: Sequence[str], spares: int) -> tuple[Host, ...]:
        pipe = lab.Pipe(*os.pipe())
        count = len(nodes) + spares
        machines = self.name == VAGRANT
        try:
            lab.sweep(RUN_LABS)
            self.lab = f"{RUN_LABS}{secrets.token_hex(4)}"
            made = lab.up(
                self.lab,
                count,
                lifetime_pipe=pipe,
                machines=machines,
                logs=self.logs,
                on_progress=self._note,
            ).hosts
        except LabError as error:
            pipe.close()
            raise ClusterError(str(error)) from None
        self._lifetime_pipe = pipe
        names = (*nodes, *spare_names(nodes, spares))
        return tuple([replace(host, name=name) for name, host in zip(names, made, strict=True)])

    def _note(self, steps: Mapping[str, str]) -> None:
        self.steps = steps

    def leave(self) -> None:
        try:
            if self.lab:
                lab.down(self.lab)
        except LabError as error:
            raise ClusterError(str(error)) from None
        finally:
            if self._lifetime_pipe is not None:
                self._lifetime_pipe.close()
            self._lifetime_pipe = None


@dataclass(slots=True)
class ExistingHosts:
    """Hosts that are there before a run, and stay. `find` returns all of them; `source` describes it."""

    name: str
    source: str
    find: Callable[[], Sequence[Host]]

    def hosts(self, nodes: Sequence[str], spares: int) -> tuple[Host, ...]:
        try:
            there = self.find()
        except (LabError, HostsFileError) as error:
            raise ClusterError(str(error)) from None
        by_name = {host.name: host for host in there}
        missing = [node for node in nodes if node not in by_name]
        if missing:
            raise ClusterError(f"{self.source} has no host {missing[0]}; its hosts are {', '.join(by_name)}")
        names: dict[object, str] = {}
        for node in nodes:
            host = by_name[node]
            if (other := names.setdefault(host.place, node)) != node:
                raise ClusterError(f"{node} has the same address as {other}: {host.address}")
        rest = [
            host
            for host in there
            if host.name not in nodes and names.setdefault(host.place, host.name) == host.name
        ]
        if len(rest) < spares:
            raise ClusterError(
                f"a membership fault needs a spare host, and {self.source} has none left: "
                "list fewer nodes with --nodes"
            )
        return (*[by_name[node] for node in nodes], *rest[:spares])

    def leave(self) -> None:
        pass


def standing_lab(name: str, cluster: str) -> ExistingHosts:
    """A lab that is up, with hosts of this cluster."""

    def find() -> Sequence[Host]:
        there = lab.find(name)
        kind = VAGRANT if there.layout.machines else "netns"
        if kind != cluster:
            raise LabError(f"lab {name} is for --cluster {kind}, and this is {cluster}")
        return there.hosts

    return ExistingHosts(cluster, f"lab {name}", find)


def hosts_of_lab(name: str, cluster: str) -> ExistingHosts:
    """A lab that is up, of any kind."""
    return ExistingHosts(cluster, f"lab {name}", lambda: lab.find(name).hosts)


def listed_hosts(path: Path) -> ExistingHosts:
    """Hosts listed in a file (`harness/hosts/ssh/hosts_file.py`)."""
    return ExistingHosts("ssh", str(path), lambda: read_hosts(path))
