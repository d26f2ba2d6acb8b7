"""Three pods that echo what they receive, and what a test can see of them without the harness."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from tests.support.command import eventually
from tests.support.kubernetes import echo_server
from tests.support.kubernetes.databases import Installed, new_namespace
from tests.support.kubernetes.echo_server import ECHO_PORT, FLOOD_PORT, PROBE_PORT
from tests.support.kubernetes.lab import Lab

__all__ = ["ECHO_PORT", "FLOOD_PORT", "PROBE_PORT", "agents_of", "install_echoes", "processes_of", "reached"]

API_SERVER = ("10.96.0.1", 443)
CONNECT = """\
import json, socket, sys
from concurrent.futures import ThreadPoolExecutor
def connects(address):
    with socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET) as probe:
        probe.settimeout(2)
        return probe.connect_ex(tuple(address)) == 0
targets = json.loads(sys.argv[1])
print(*[name for name, works in zip(targets, ThreadPoolExecutor(9).map(connects, targets.values())) if works])
"""


def install_echoes(lab: Lab) -> Installed:
    """The StatefulSet `echo`, with a Service of that name. Its pods may move to any node."""
    echoes = Installed(lab, new_namespace(lab, "echo"), "echo", "")
    labels = {"app": "echo"}
    container = {
        "name": "echo",
        "image": lab.load("python"),
        "command": ["python3", "-c", Path(echo_server.__file__).read_text()],
        "ports": [{"name": "probe", "containerPort": PROBE_PORT}],
        "readinessProbe": {"tcpSocket": {"port": "probe"}, "periodSeconds": 1, "timeoutSeconds": 2},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    user = {"runAsNonRoot": True, "runAsUser": 999, "seccompProfile": {"type": "RuntimeDefault"}}
    pod = {"containers": [container], "securityContext": user, "terminationGracePeriodSeconds": 1}
    specs = {
        ("v1", "Service"): {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": labels},
        ("apps/v1", "StatefulSet"): {
            "replicas": 3,
            "serviceName": "echo",
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        },
    }
    objects = [
        {"apiVersion": version, "kind": kind, "metadata": {"name": "echo"}, "spec": spec}
        for (version, kind), spec in specs.items()
    ]
    echoes.create(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    eventually(
        lambda: echoes.run("echo-1", "sh", "-c", f"echo hello | nc -w 1 echo-0.echo {ECHO_PORT}") == "hello"
    )
    return echoes


def reached(installed: Installed, pod: str, port: int = ECHO_PORT) -> set[str]:
    """What this pod can connect to: `api`, and the other pods, also as `NAME/6` over IPv6."""
    targets = {"api": API_SERVER}
    for other in json.loads(installed.kubectl("get", "pods", "--output=json"))["items"]:
        name = other["metadata"]["name"]
        for each in other["status"].get("podIPs", ()) if name in installed.pods and name != pod else ():
            targets[f"{name}/6" if ":" in each["ip"] else name] = (each["ip"], port)
    return set(installed.kubectl("exec", pod, "--", "python3", "-c", CONNECT, json.dumps(targets)).split())


def processes_of(uid: str) -> dict[int, str]:
    """The state of each process of a pod, by its id on this machine."""
    states = {}
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if f"/{uid}/etc-hosts /etc/hosts " in (folder / "mountinfo").read_text():
                states[int(folder.name)] = (folder / "stat").read_text().rpartition(")")[2].split()[0]
    return states


def agents_of(installed: Installed, role: str) -> list[int]:
    """The processes in the harness' own pods for this namespace. `role` is `relay` or `helper`."""
    selector = f"--selector=stormcellar/tests={installed.namespace}"
    pods = json.loads(installed.kubectl("get", "pods", "--all-namespaces", selector, "--output=json"))[
        "items"
    ]
    uids = [
        pod["metadata"]["uid"] for pod in pods if pod["metadata"]["name"].startswith(f"stormcellar-{role}-")
    ]
    return [pid for uid in uids for pid in processes_of(uid)]
