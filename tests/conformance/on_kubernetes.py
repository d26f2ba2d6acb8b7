"""The store in pods that run before the cluster attaches to them.

As a program, this module plays the scenarios. It must run in the lab's hub.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from stormcellar import Node
from stormcellar.harness.cluster.kubernetes.cluster import KubernetesCluster
from stormcellar.harness.cluster.kubernetes.pods import Pod
from stormcellar.harness.cluster.kubernetes.target import Site, Target
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.store.net.secret import Secret
from stormcellar.store.net.security import Security
from stormcellar.systems.store import Store
from tests.conformance.faults import FAULTS
from tests.conformance.playing import REPLICATION, claimed, one_for_each, play_real
from tests.conformance.scenarios import ALL, SCENARIOS
from tests.support.command import LIMIT_S
from tests.support.kubernetes import CONTEXT, Installed, Lab, new_namespace
from tests.support.kubernetes.counters import create, pod_spec
from tests.support.stage import NODES, Scenario

LACKING: Final = frozenset({"Kill", "Stop", "Roles"})
"""Those scenarios need a node that stays down, which the kubelet does not allow, or a spare."""
KILLED: Final = Scenario(
    "killed while frozen, and restarted by the kubelet",
    (
        f"boots {ALL} -> recorded",
        "n1 put k 1 all -> done",
        "pause n2 -> effect",
        'kill n1 n2 -> effect "its restart policy starts it again"',
        "resume n2 -> no effect",
        "start n1 n2 -> effect|no effect",
        "states n2 -> up",
        "n1 get k one ~> 1",
        "n2 get k all ~> 1",
        "boots n1 n2 -> higher",
        "boots n3 n4 -> as before",
    ),
)


class StoreInPods(Store):
    """Its nodes want their secret, although the relay makes them appear on loopback."""

    def __init__(self) -> None:
        super().__init__()
        self.adapt(Plan(nodes=NODES, replication=REPLICATION))
        self.secret = "conformance-" * 3

    def _security(self, node: Node) -> Security:
        return Secret(self.secret.encode())


class StoreOnKubernetes(KubernetesCluster):
    """Its sessions take the store's own messages, whose keys get no prefix."""

    def __init__(self, namespace: str = "none", image: str = "none") -> None:
        pods = [Pod(name, "", "", (), (), (), False, False, False, None, {}, {}) for name in NODES]
        site = Site(Target(CONTEXT, namespace, helper_image=image), pods, {})
        super().__init__(site, StoreInPods(), ready_s=LIMIT_S)

    async def connect(self, node: str) -> Any:
        return await self.open_session(node)


def install(lab: Lab) -> Installed:
    """The scenarios know the nodes by name, so a ConfigMap stands in for the pods' controller."""
    store, database = Installed(lab, new_namespace(lab, "store"), "store", ""), StoreInPods()
    service = {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": {"app": "store"}}
    create(store, "v1", "Service", "store", spec=service)
    create(store, "v1", "ConfigMap", "owner")
    uid = store.kubectl("get", "configmap", "owner", "--output=jsonpath={.metadata.uid}")
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid, "controller": True}
    nodes = [Node(name, f"{name}.store", database.port, "/data", "0.0.0.0") for name in NODES]
    script = (
        'umask 077; test -e node.toml || touch data.founding; printf %s "$1" >node.toml; '
        'printf %s "$2" >secret; exec kv node --config /data/node.toml'
    )
    for node in nodes:
        files, spec = database.files(node, nodes), pod_spec(lab)
        spec |= {"hostname": node.name, "subdomain": "store", "volumes": [{"name": "data", "emptyDir": {}}]}
        spec["containers"][0] |= {
            "image": lab.load("store"),
            "command": ["sh", "-c", script, "sh", files["node.toml"], files["secret"]],
            "workingDir": "/data",
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            "readinessProbe": {"tcpSocket": {"port": database.port}, "periodSeconds": 1},
        }
        metadata = {"name": node.name, "labels": {"app": "store"}, "ownerReferences": [owner]}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
        store.kubectl("create", "--validate=false", "--filename=-", stdin=json.dumps(pod))
    store.kubectl("wait", "--for=condition=Ready", "pod", "--all", f"--timeout={LIMIT_S}s")
    return store


def scenarios(are_all: bool) -> Sequence[Scenario]:
    possible = claimed((*SCENARIOS, *FAULTS), StoreOnKubernetes(), LACKING)
    return [*(possible if are_all else one_for_each(possible)), KILLED]


if __name__ == "__main__":
    directory, which, namespace, image = sys.argv[1:]
    chosen = scenarios(are_all=which == "all")
    print(*play_real(StoreOnKubernetes(namespace, image), chosen, Path(directory)), sep="\n")
