"""Finds out where the clients' way to the database leads.

A partition spares the clients, so it must spare a proxy between them and the nodes, too. Otherwise an
isolated leader would get no requests, and could never lose a write.
"""

from __future__ import annotations

from collections.abc import Sequence
from urllib.parse import urlencode

from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.cluster.kubernetes.pods import Pod
from stormcellar.harness.core.interfaces.cluster import ClusterError


async def strangers_behind(kubectl: Kubectl, service: str, pods: Sequence[Pod]) -> list[str] | None:
    """The addresses to which a Service leads besides these pods, or None if it does not exist. Raises
    `ClusterError`."""
    behind = await _addresses_behind(kubectl, service)
    return None if behind is None else sorted(behind - _addresses_of(pods))


def _addresses_of(pods: Sequence[Pod]) -> set[str]:
    return {address for pod in pods for address in pod.addresses}


async def _addresses_behind(kubectl: Kubectl, service: str) -> set[str] | None:
    """Its endpoints tell them even if it has no selector, as with Patroni."""
    query = urlencode({"labelSelector": f"kubernetes.io/service-name={service}"})
    found = await kubectl.get(
        f"/apis/discovery.k8s.io/v1/namespaces/{kubectl.namespace}/endpointslices?{query}"
    )
    if not found["items"]:
        return None
    endpoints = [endpoint for each in found["items"] for endpoint in each.get("endpoints") or ()]
    lasting = [each for each in endpoints if not each.get("conditions", {}).get("terminating")]
    return {address for endpoint in lasting for address in endpoint["addresses"]}


async def find_proxies(kubectl: Kubectl, hosts: Sequence[str], pods: Sequence[Pod]) -> list[str]:
    """The addresses of the proxies behind these hosts of a URL. Raises `ClusterError` if we cannot tell."""
    proxies = []
    for host in hosts:
        name, _, domain = host.partition(".")
        if any(name == pod.name or host in pod.addresses for pod in pods):
            continue
        is_here = domain.partition(".")[0] in ("", kubectl.namespace)
        behind = await _addresses_behind(kubectl, name) if is_here else None
        if behind is None:
            raise ClusterError(
                f"{host} is neither a pod nor a Service of {kubectl.namespace}, so a partition might cut the "
                "clients off, too; name the Service behind it with --service"
            )
        if behind.isdisjoint(_addresses_of(pods)):  # A pod beside the nodes is a peer, such as an arbiter.
            proxies += sorted(behind)
    return proxies
