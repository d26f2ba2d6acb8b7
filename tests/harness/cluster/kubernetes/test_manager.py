"""How a container's exit is read from the status of its pod."""

from __future__ import annotations

import pytest

from stormcellar.harness.cluster.kubernetes.examination import _problem_of
from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.cluster.kubernetes.manager import Kubernetes
from stormcellar.harness.cluster.kubernetes.pods import Container, Ended, Owner, Pod, Pods

PROBED = {"livenessProbe": {}}


def running(**of_container: object) -> Pod:
    containers, owner = (Container("db", "first", True),), Owner("StatefulSet", "db", "1")
    spec = {"containers": [{"name": "db", **of_container}]}
    return Pod("db-0", "1", "", (), (), containers, True, False, False, owner, {}, spec)


@pytest.mark.parametrize(
    ("of_container", "code", "reason", "is_ordered"),
    [
        (PROBED, 143, "Error", True),
        (PROBED, 130, "Error", True),
        (PROBED, 137, "Error", True),
        (PROBED, 137, "OOMKilled", False),
        (PROBED, 139, "Error", False),
        ({}, 143, "Error", False),
    ],
)
async def test_only_probe_excuses_an_exit(of_container, code, reason, is_ordered):
    pod, kubectl = running(**of_container), Kubectl("lab", "shop")
    pods = Pods(kubectl, "", [pod])
    manager = Kubernetes(kubectl, pods, None, [])
    pods.note_all(
        [pod._replace(containers=(Container("db", "second", True, (Ended("first", code, reason),)),))]
    )
    exits = await manager.exits("db-0", since_s=0)
    manager.close()
    assert [(exit.is_ordered, exit.is_foreign) for exit in exits] == [(is_ordered, True)]


@pytest.mark.parametrize(("policy", "is_refused"), [("Always", False), ("OnFailure", True), ("Never", True)])
def test_container_must_be_restarted(policy, is_refused):
    assert bool(_problem_of(running(restartPolicy=policy))) == is_refused
