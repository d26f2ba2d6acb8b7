"""Full disks: the volumes of nodes are small file systems in memory, which a helper fills.

The private copy declares them so, and a helper keeps them mounted while their containers are down. A
volume is filled only if it is seen to be small and in memory, as others share the machine's disk.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from stormcellar.harness.cluster.attached.cluster import AttachedCluster
from stormcellar.harness.cluster.containers.engine import Engine
from stormcellar.harness.cluster.containers.helper import Helper
from stormcellar.harness.cluster.containers.model import Model, mounts
from stormcellar.harness.cluster.containers.nodes import ContainerNodes
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence, check_nodes, listed

SIZE_MB: Final = 256
NO_SLOW_DISKS: Final = "containers have no slow disks: choose disk:full"
FILL: Final = f"""\
cd "/volumes/$1" && set -- $(stat -f -c '%T %S %b' .) || exit 1
size_mb=$(($2 * $3 / 1048576))
if [ "$1" != tmpfs ] || [ $size_mb -gt {SIZE_MB} ]; then echo "not filled: $1 of $size_mb MB"; exit; fi
dd if=/dev/zero of=stormcellar.full bs=1M 2>/dev/null
dd if=/dev/zero of=stormcellar.full bs=4k oflag=append conv=notrunc 2>/dev/null
stat -f -c '%a free' .
"""
EMPTY: Final = 'rm -f "/volumes/$1/stormcellar.full"'


def make_volumes_small(model: Model, services: Iterable[str]) -> None:
    """Turns the named volumes of these services into file systems in memory. Raises `ClusterError`."""
    sources = {
        mount.source for name in services for mount in mounts(model["services"][name]) if mount.is_writable
    }
    keys = [key for key, volume in model["volumes"].items() if key in sources and not volume.get("external")]
    if not keys:
        raise ClusterError("the fault disk needs nodes whose data are in volumes that have names")
    size = f"nr_blocks={SIZE_MB << 8}"  # podman has another use for `size`
    for key in keys:
        options = {"type": "tmpfs", "device": "tmpfs", "o": size}
        model["volumes"][key] |= {"driver": "local", "driver_opts": options}


class DiskFaults:
    """Implements `Disk`, once `attach` has been called. All methods raise `ClusterError`."""

    _helper: Helper

    def __init__(self, cluster: AttachedCluster) -> None:
        self._cluster = cluster
        self._volumes: Mapping[str, Sequence[str]] = {}
        self._full: tuple[str, ...] = ()

    async def attach(self, engine: Engine, run: str, nodes: ContainerNodes) -> None:
        """Must be called before the containers start. Volumes that the run has not made are left alone."""
        volumes = {
            name: sorted(
                {v for one in nodes.members(name) for v in one.volumes.values() if v.startswith(run)}
            )
            for name in nodes.names
        }
        mounted = sorted({volume for own in volumes.values() for volume in own})
        options = [word for volume in mounted for word in ("--volume", f"{volume}:/volumes/{volume}")]
        self._helper, self._volumes, self._full = await Helper.start(engine, run, *options), volumes, ()

    async def fill(self, nodes: tuple[str, ...]) -> Evidence:
        check_nodes(nodes, list(self._volumes))
        self._cluster.deaths.strike(nodes)  # they may exit now
        self._full = nodes
        found = {name: await self._on_volumes(name, FILL) for name in nodes}
        detail = ", ".join([f"{name}: {' '.join(answers) or 'no volume'}" for name, answers in found.items()])
        return Evidence(all(set(answers) == {"0 free"} for answers in found.values()), detail)

    async def slow(self, nodes: tuple[str, ...], delay_ms: int | None = None) -> Evidence:
        raise ClusterError(NO_SLOW_DISKS)

    async def mend_disks(self) -> Evidence:
        """Also starts the nodes that have exited in the meantime."""
        nodes, self._full = self._full, ()
        for name in nodes:
            await self._on_volumes(name, EMPTY)
        ended = tuple([name for name in nodes if self._cluster.states()[name] == "down"])
        started = (await self._cluster.start(ended)).detail if ended else "all went on"
        return Evidence(bool(nodes), f"have space again: {listed(nodes)}; {started}")

    async def _on_volumes(self, name: str, script: str) -> list[str]:
        """Runs a script for each volume of a node, whose name is its argument."""
        return [
            (await self._helper.run("sh", "-c", script, "sh", volume)).strip()
            for volume in self._volumes[name]
        ]
