"""Installs replicated servers in a lab, each in a new namespace that is `restricted` and allows faults.

Each function waits until its cluster is whole. With `is_quick`, a failover takes as few seconds as the server
allows, and otherwise it has the vendor's timeouts.
"""

from __future__ import annotations

import hmac
import json
import re
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from secrets import token_hex

from tests.support.command import LIMIT_S, eventually
from tests.support.kubernetes.lab import CONTEXT, Lab
from tests.support.staging.clusters import postgres_programs

PASSWORD = "lab-s3cret"
MANIFESTS = Path(__file__).parent
STORE_MANIFEST = Path(__file__).parents[3] / "examples/kubernetes/store.yaml"


@dataclass(frozen=True)
class Installed:
    """The StatefulSet `name`, whose three pods have the label `app=NAME`. `url` is what an application in the
    namespace would have."""

    lab: Lab
    namespace: str
    name: str
    url: str

    @property
    def pods(self) -> list[str]:
        return [f"{self.name}-{number}" for number in range(3)]

    @property
    def options(self) -> list[str]:
        """Those of `harness` that select the pods."""
        return ["--context", CONTEXT, "--namespace", self.namespace, "--pods", f"app={self.name}"]

    def kubectl(self, *words: str, stdin: str = "", check: bool = True) -> str:
        return self.lab.kubectl("--namespace", self.namespace, *words, stdin=stdin, check=check)

    def run(self, pod: str, *argv: str) -> str:
        """The output of a program in the pod's first container. It is empty if that does not run."""
        return self.kubectl("exec", pod, "--", *argv, check=False)

    def create(self, manifest: str, first_command: Sequence[str] = ()) -> None:
        """`first_command` is repeated in the first pod until it succeeds, or the pods' limit has passed."""
        self.kubectl("create", "--validate=false", "--filename", "-", stdin=manifest)
        deadline = time.monotonic() + LIMIT_S
        while first_command and not self.run(self.pods[0], *first_command) and time.monotonic() < deadline:
            time.sleep(0.5)
        self.kubectl("rollout", "status", f"statefulset/{self.name}", f"--timeout={LIMIT_S}s")

    def remove(self) -> None:
        self.kubectl("delete", "statefulset,pod", "--all", "--force", "--wait=false")


def new_namespace(lab: Lab, prefix: str) -> str:
    name = f"{prefix}-{token_hex(6)}"
    labels = {"stormcellar/faults": "allowed", "pod-security.kubernetes.io/enforce": "restricted"}
    _apply_namespace(lab, name, labels)
    eventually(lambda: lab.kubectl("--namespace", name, "get", "serviceaccount", "--output=name"))
    return name


def allow_helpers(lab: Lab) -> str:
    """Does what an administrator does for the privileged pods, and returns their image."""
    _apply_namespace(lab, "stormcellar", {"pod-security.kubernetes.io/enforce": "privileged"})
    return lab.load("helper")


def _apply_namespace(lab: Lab, name: str, labels: dict[str, str]) -> None:
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}
    lab.kubectl("apply", "--validate=false", "--filename", "-", stdin=json.dumps(namespace))


def install_sentinel(lab: Lab, is_quick: bool = True) -> Installed:
    """Each pod has the containers `server` and `sentinel`. Redis saves nothing, and the kubelet restarts it
    at once, so a crash of the primary loses writes."""
    lab.load("redis")
    redis = Installed(lab, new_namespace(lab, "redis"), "redis", "redis+sentinel://redis:26379/main")
    manifest = (MANIFESTS / "redis.yaml").read_text()
    if is_quick:
        manifest = manifest.replace("main 30000", "main 5000").replace("main 180000", "main 10000")
    redis.create(manifest)

    def knows_all(pod: str) -> bool:
        return "slaves=2,sentinels=3" in redis.run(pod, "redis-cli", "-p", "26379", "info", "sentinel")

    eventually(lambda: all(map(knows_all, redis.pods)), every_s=0.5)
    return redis


def install_patroni(lab: Lab, is_quick: bool = True, is_synchronous: bool = False) -> Installed:
    """Its store is Kubernetes itself, and the Service `primary` follows the label that Patroni sets."""
    lab.load("patroni")
    url = f"postgresql://postgres:{PASSWORD}@primary/postgres"
    patroni = Installed(lab, new_namespace(lab, "pg"), "pg", url)
    dcs: dict[str, object] = {"synchronous_mode": is_synchronous, "postgresql": {"use_pg_rewind": True}}
    if is_quick:
        dcs |= {"ttl": 20, "loop_wait": 2, "retry_timeout": 3}
    manifest = (MANIFESTS / "patroni.yaml").read_text()
    for name, text in {"DCS": json.dumps(dcs), "PROGRAMS": postgres_programs(), "PASSWORD": PASSWORD}.items():
        manifest = manifest.replace(f"<{name}>", str(text))
    patroni.create(manifest)
    if is_synchronous:
        members = ("wget", "-qO-", "http://127.0.0.1:8008/cluster")
        eventually(lambda: "sync_standby" in patroni.run("pg-0", *members), every_s=0.5)
    return patroni


def install_store(lab: Lab) -> Installed:
    """The example, installed as its first lines say."""
    secret = token_hex(32)
    password = hmac.digest(secret.encode(), b"http", "sha256").hex()
    store = Installed(lab, new_namespace(lab, "store"), "store", f"redis://:{password}@store:6379")
    store.kubectl("create", "secret", "generic", "store", f"--from-literal=secret={secret}")
    manifest = STORE_MANIFEST.read_text().replace("example.invalid/stormcellar", lab.load("store"))
    founding = re.search("kubectl exec store-0 -- (kv found .*)", manifest)[1].split()
    store.create(manifest, [*founding, "--timeout", str(LIMIT_S)])
    return store
