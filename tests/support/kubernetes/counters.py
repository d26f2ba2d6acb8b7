"""A Deployment of servers that hand out unique ids. They have no state, so any fault leaves them valid."""

from __future__ import annotations

import json
import os
import subprocess
from typing import Any, ClassVar
from urllib.request import urlopen

from stormcellar import Client, Database, Node, fault
from tests.support.command import LIMIT_S
from tests.support.kubernetes.databases import Installed, new_namespace
from tests.support.kubernetes.lab import CONTEXT, Lab

SYSTEM = f"{__name__}:Counters"
SERVER = """\
import ctypes, http.server, os, signal, socket, uuid

class Handler(http.server.BaseHTTPRequestHandler):
    is_sick = False

    def do_GET(self):
        if self.path == "/crash":
            print("the last words", flush=True)
            ctypes.string_at(0)
        if self.path == "/sicken":
            Handler.is_sick = True
        self.send_response(500 if self.path == "/alive" and self.is_sick else 200)
        self.end_headers()
        self.wfile.write(uuid.uuid4().hex.encode())

    def log_message(self, *arguments):
        pass

def leave(*arguments):
    print("farewell from", socket.gethostname(), flush=True)
    os._exit(0)

signal.signal(signal.SIGTERM, leave)
print("greetings from", socket.gethostname(), flush=True)
http.server.ThreadingHTTPServer(("", 8000), Handler).serve_forever()
"""


class CountersClient(Client):
    uses_own_node = True

    def generate(self, key: str) -> str:
        with urlopen(self.node.url, timeout=5) as response:
            return str(response.read().decode())


class Counters(Database):
    client, port = CountersClient, 8000
    every_node_serves = True
    run: ClassVar = {"workload": "unique-ids", "concurrency": 2}

    def healthy(self, node: Node) -> bool:
        urlopen(node.url, timeout=2).close()
        return True

    @fault(only_if_asked=True)
    def segfault(self, node: Node) -> str:
        try:
            urlopen(f"{node.url}/crash", timeout=5).close()
        except OSError:
            return "it has closed the connection"
        raise AssertionError("it has survived")

    @fault(only_if_asked=True)
    def sicken(self, node: Node) -> str:
        """Returns when the kubelet has restarted it, if it has the probe of `probed`."""
        urlopen(f"{node.url}/sicken", timeout=5).close()
        place = [f"--context={CONTEXT}", f"--namespace={os.environ['NAMESPACE']}"]
        is_restarted = "--for=jsonpath={.status.containerStatuses[0].restartCount}=1"
        wait = ["wait", f"pod/{node.name}", is_restarted, f"--timeout={LIMIT_S}s"]
        subprocess.run(["kubectl", *place, *wait], check=True, capture_output=True)
        return "it has failed its probe"

    @fault(only_if_asked=True)
    def lose_relay(self, node: Node) -> str:
        place = [f"--context={CONTEXT}", f"--namespace={os.environ['NAMESPACE']}"]
        subprocess.run(["kubectl", *place, "delete", "pod", "--selector=app!=counters"], check=True)
        return "the relay is deleted"


def pod_spec(lab: Lab) -> dict[str, Any]:
    rights = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    user = {"runAsNonRoot": True, "runAsUser": 999, "seccompProfile": {"type": "RuntimeDefault"}}
    container = {"name": "server", "image": lab.load("python"), "command": ["python3", "-c", SERVER]}
    probe = {"tcpSocket": {"port": 8000}, "periodSeconds": 1}
    return {
        "securityContext": user,
        "containers": [{**container, "securityContext": rights, "readinessProbe": probe}],
    }


def probed(lab: Lab) -> list[dict[str, Any]]:
    """The containers, with a liveness probe."""
    probe = {"httpGet": {"path": "/alive", "port": 8000}, "periodSeconds": 1, "timeoutSeconds": 10}
    return [{**container, "livenessProbe": probe} for container in pod_spec(lab)["containers"]]


def create(place: Installed, version: str, kind: str, name: str, **fields: object) -> None:
    manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}
    place.kubectl("create", "--validate=false", "--filename=-", stdin=json.dumps(manifest))


def install_counters(lab: Lab, kind: str = "Deployment", **of_pods: object) -> Installed:
    """Two pods behind the Service `counters`. `of_pods` are further fields of their specification."""
    counters = Installed(lab, new_namespace(lab, "counters"), "counters", "")
    if of_pods:
        lab.kubectl("label", "namespace", counters.namespace, "pod-security.kubernetes.io/enforce-")
    labels = {"app": "counters"}
    template = {"metadata": {"labels": labels}, "spec": pod_spec(lab) | of_pods}
    spec = {"replicas": 2, "selector": {"matchLabels": labels}, "template": template}
    create(counters, "apps/v1", kind, "counters", spec=spec)
    create(counters, "v1", "Service", "counters", spec={"selector": labels, "ports": [{"port": 8000}]})
    counters.kubectl("rollout", "status", f"{kind}/counters", f"--timeout={LIMIT_S}s")
    return counters


def remove_counters(counters: Installed) -> None:
    counters.kubectl("delete", "deployment,statefulset,pod", "--all", "--force", "--wait=false")
