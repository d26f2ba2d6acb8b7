"""Checks a cluster that already runs without changing it, for `harness drill` and `harness doctor`."""

from __future__ import annotations

from collections.abc import Mapping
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
from stormcellar.harness.commands.drills.planning import UNEXAMINED, Circumstances
from stormcellar.harness.core.interfaces.cluster import Cluster, ClusterError
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.systems.urls.database import UrlDatabase
from stormcellar.systems.urls.hazards.disruptions import Management, management_of
from stormcellar.systems.urls.hazards.hazard import Disruption, Hazard

EXAMINE_S: Final = 60.0
UNITS: Final = "units"
DATA: Final = "your data"


class Examination(NamedTuple):
    """The `rows` end with the first check that has failed, whose state is `missing`."""

    rows: list[CheckRow]
    circumstances: Circumstances = UNEXAMINED


def examine_existing(cluster: Cluster, plan: Plan) -> Examination:
    if isinstance(cluster, SystemdCluster):
        return interrupt.run(_examine, cluster)
    assert isinstance(cluster, AttachedCluster)
    with TemporaryDirectory() as scratch_dir:
        return interrupt.run(_examine_by_start, cluster, Path(scratch_dir), management_of(plan))


async def _examine_by_start(
    cluster: AttachedCluster, scratch_dir: Path, management: Management
) -> Examination:
    """Only a start of our own pods or containers shows whether their image has what we need."""
    rows = _rows_of_start(cluster)
    try:
        try:
            await cluster.look_over(scratch_dir)
        except ClusterError as error:
            is_reached = bool(cluster.running_database.nodes) and not cluster.unexpected_deaths()
            closer = await _examine_url(cluster) if is_reached else []  # it knows more remedies
            failed = [row for row in closer if row.state == "missing"]
            return Examination(failed or [CheckRow(rows[-1].where, rows[-1].check, "missing", str(error))])
        rows += await _examine_url(cluster)
        return await _examine_data(cluster, rows, Circumstances(management=management))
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
    rows += await _examine_url(cluster)
    circumstances = Circumstances(await _find_proxies(cluster, facts), await _find_management(cluster, facts))
    return await _examine_data(cluster, rows, circumstances)


async def _find_management(cluster: SystemdCluster, facts: Mapping[str, HostFacts]) -> Management:
    """Any further unit may watch the leader, and so may a proxy, wherever it runs."""
    has_manager = any(own.has_manager for own in facts.values())
    is_watched = has_manager or sum(len(own.units) for own in facts.values()) > len(cluster.client_nodes)
    if isinstance(cluster.database, UrlDatabase) and not is_watched:
        servers = {address for own in facts.values() for address in (own.address, *own.addresses)}
        is_watched = await cluster.running_database.call(EXAMINE_S, cluster.database.has_proxy, servers)
    return Management(may_kill=has_manager, may_hand_over=is_watched)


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


async def _examine_data(
    cluster: AttachedCluster, rows: list[CheckRow], circumstances: Circumstances
) -> Examination:
    """Adds a row for each hazard to the `rows` of the earlier checks, if those have passed."""
    if not isinstance(cluster.database, UrlDatabase) or rows[-1].state == "missing":
        return Examination(rows, circumstances)
    running = cluster.running_database
    try:
        hazards = await running.call(EXAMINE_S, cluster.database.guard.find_hazards, running.nodes)
    except ClusterError as error:
        return Examination([*rows, CheckRow(HERE, DATA, "missing", str(error))])
    unavoidable = _of_every_incident(cluster, circumstances.management)
    own = [_row_of(hazard, unavoidable) for hazard in hazards]
    own.sort(key=lambda row: row.state == "missing")
    return Examination([*rows, *own], circumstances._replace(hazards=hazards, servers=len(running.nodes)))


def _of_every_incident(cluster: AttachedCluster, management: Management) -> set[Disruption]:
    disruptions = {Disruption.WRITE}
    if management.may_hand_over:
        disruptions.add(Disruption.FAILOVER)
    if management.may_kill:
        disruptions.add(Disruption.RESTART)
    if isinstance(cluster, KubernetesCluster):  # even a graceful stop may end with the kubelet's SIGKILL
        disruptions.add(Disruption.CRASH)
    return disruptions


def _row_of(hazard: Hazard, unavoidable: set[Disruption]) -> CheckRow:
    """A hazard is only fatal if every incident would set it off."""
    if hazard.causes & unavoidable:
        return CheckRow(HERE, DATA, "missing", hazard.problem, hazard.remedy)
    return CheckRow(HERE, DATA, "not needed", f"some incidents are left out: {hazard.problem}", hazard.remedy)
