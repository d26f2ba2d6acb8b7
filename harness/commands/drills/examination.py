"""Checks a cluster that already runs without changing it, for `harness drill` and `harness doctor`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from stormcellar import interrupt
from stormcellar.checkers.operations import joined
from stormcellar.harness.cluster.attached.cluster import AttachedCluster
from stormcellar.harness.cluster.doctor.examine import CheckRow
from stormcellar.harness.cluster.doctor.local_machine import HERE
from stormcellar.harness.cluster.kubernetes.cluster import KubernetesCluster
from stormcellar.harness.cluster.systemd.cluster import SystemdCluster
from stormcellar.harness.cluster.systemd.examination import HostFacts
from stormcellar.harness.commands.drills.incidents import Proxy
from stormcellar.harness.core.interfaces.cluster import Cluster, ClusterError
from stormcellar.systems.urls.database import UrlDatabase

EXAMINE_S: Final = 60.0
UNITS: Final = "units"


class Examination(NamedTuple):
    """The `rows` end with the first check that has failed, whose state is `missing`."""

    rows: list[CheckRow]
    proxies: Sequence[Proxy] = ()


def examine_existing(cluster: Cluster) -> Examination:
    if isinstance(cluster, SystemdCluster):
        return interrupt.run(_examine, cluster)
    assert isinstance(cluster, AttachedCluster)
    with TemporaryDirectory() as scratch_dir:
        return Examination(interrupt.run(_examine_by_start, cluster, Path(scratch_dir)))


async def _examine_by_start(cluster: AttachedCluster, scratch_dir: Path) -> list[CheckRow]:
    """Only a start of our own pods or containers shows whether their image has what we need."""
    rows = _rows_of_start(cluster)
    try:
        try:
            await cluster.look_over(scratch_dir)
        except ClusterError as error:
            is_reached = bool(cluster.running_database.nodes) and not cluster.unexpected_deaths()
            closer = await _examine_url(cluster) if is_reached else []  # it knows more remedies
            failed = [row for row in closer if row.state == "missing"]
            return failed or [CheckRow(rows[-1].where, rows[-1].check, "missing", str(error))]
        return [*rows, *await _examine_url(cluster)]
    finally:
        await cluster.teardown()


def _rows_of_start(cluster: AttachedCluster) -> list[CheckRow]:
    """What it shows if it succeeds."""
    nodes = joined(cluster.nodes)
    if not isinstance(cluster, KubernetesCluster):
        return [CheckRow(HERE, "containers", "ok", f"The project runs, and has {nodes}")]
    where = cluster.target.namespace
    own = "The relay and the helpers run" if cluster.target.helper_image else "The relay runs"
    return [
        CheckRow(where, "images", "ok", own),
        CheckRow(where, "pods", "ok", f"The namespace allows faults, and has {nodes}"),
    ]


async def _examine(cluster: SystemdCluster) -> Examination:
    try:
        facts = await cluster.examine()
    except ClusterError as error:
        has_found_units = bool(cluster.running_database.nodes)
        closer = await _examine_url(cluster) if has_found_units else []  # it knows more remedies
        failed = [row for row in closer if row.state == "missing"]
        return Examination(failed or [CheckRow("hosts", UNITS, "missing", str(error))])
    names = {host: [unit.name for unit in own.units] for host, own in facts.items()}
    rows = [CheckRow(host, UNITS, "ok", joined(units)) for host, units in names.items()]
    return Examination(rows + await _examine_url(cluster), await _find_proxies(cluster, facts))


async def _find_proxies(cluster: SystemdCluster, facts: Mapping[str, HostFacts]) -> list[Proxy]:
    if not isinstance(cluster.database, UrlDatabase):
        return []
    proxies = []
    for address, port in sorted(await cluster.running_database.call(EXAMINE_S, cluster.database.proxies)):
        proxies += [Proxy(host, port in own.ports) for host, own in facts.items() if address in own.addresses]
    return proxies


async def _examine_url(cluster: AttachedCluster) -> list[CheckRow]:
    if not isinstance(cluster.database, UrlDatabase):
        return []
    running = cluster.running_database
    try:
        return [
            CheckRow(
                HERE, "URL", "ok", await running.call(EXAMINE_S, cluster.database.examine, running.nodes)
            )
        ]
    except ClusterError as error:
        return [CheckRow(HERE, "URL", "missing", str(error))]
