from __future__ import annotations

import pytest

from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.cluster.kubernetes.pods import list_pods
from stormcellar.harness.cluster.kubernetes.replacement import delete
from stormcellar.harness.cluster.kubernetes.services import find_proxies
from stormcellar.harness.core.interfaces.cluster import ClusterError
from tests.support.command import eventually
from tests.support.kubernetes import CONTEXT, NEEDS, Lab
from tests.support.kubernetes.counters import install_counters, remove_counters

pytestmark = [NEEDS, pytest.mark.real]


@pytest.fixture(scope="module")
def kubectl(kubernetes_lab: Lab):
    counters = install_counters(kubernetes_lab)
    addresses = ("get", "endpointslices", "--output=jsonpath={..addresses[*]}")
    eventually(lambda: len(counters.kubectl(*addresses).split()) == 2)
    with kubernetes_lab.entered():
        yield Kubectl(CONTEXT, counters.namespace)
    remove_counters(counters)


async def test_other_pods_are_proxies(kubectl: Kubectl) -> None:
    node, other = await list_pods(kubectl, "app=counters")
    database = node._replace(name="db-0", addresses=())
    proxies = await find_proxies(kubectl, [f"counters.{kubectl.namespace}.svc"], [database])
    assert proxies == sorted([node.address, other.address])
    assert await find_proxies(kubectl, ["counters"], [node]) == []
    assert await find_proxies(kubectl, ["counters", f"{node.name}.any"], [node, other]) == []
    for host in ("counters.elsewhere", "none"):
        with pytest.raises(ClusterError, match="--service"):
            await find_proxies(kubectl, [host], [node])


async def test_deletion_spares_a_namesake(kubectl: Kubectl) -> None:
    pod, _ = await list_pods(kubectl, "app=counters")
    with pytest.raises(ClusterError, match="Conflict"):
        await delete(kubectl, pod._replace(uid="earlier"), is_forced=True)
    assert pod in await list_pods(kubectl, "app=counters")
