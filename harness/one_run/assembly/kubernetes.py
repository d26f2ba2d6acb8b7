"""Joins a plan with the options for Kubernetes, which no plan stores."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from stormcellar import interrupt
from stormcellar.harness.cluster.attached.cluster import CleansUp
from stormcellar.harness.core.interfaces.cluster import Cluster
from stormcellar.harness.core.plan.plan import KUBERNETES, Plan, PlanError
from stormcellar.harness.core.plan.settings import flag
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.inherited import BUNDLED
from stormcellar.harness.definitions.journey.declaration import Journey
from stormcellar.harness.definitions.service.description import Service
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.loopback import is_loopback

KEYWORDS: Final = ("context", "namespace", "pods", "service", "helper_image", "relay_image")
"""Those of `stormcellar.run`."""
SECRET: Final = "STORMCELLAR_SECRET"
PRIVILEGED_FAULTS: Final = ("partition", "kill", "pause", "pod:delete")
"""The default of `--faults` with a helper."""


def is_asked_for(given: Mapping[str, Any], options: Mapping[str, Any]) -> bool:
    """`given` are the settings of the plan, and `options` those that the user has passed for Kubernetes.
    Raises `PlanError`."""
    cluster = given.get("cluster", KUBERNETES if options else "")
    if options and cluster != KUBERNETES:
        raise PlanError(
            f"{flag(next(iter(options)))} is only for --cluster kubernetes, and this is {cluster}"
        )
    return bool(cluster == KUBERNETES)


@contextmanager
def with_pods(
    given: Mapping[str, Any], options: Mapping[str, Any], chooses_faults: bool = False
) -> Iterator[dict[str, Any]]:
    """Adds the cluster and its nodes to the settings, if Kubernetes `is_asked_for`. A plan with them only
    works inside the block. Raises `PlanError` and `ClusterError`."""
    if not is_asked_for(given, options):
        yield dict(given)
        return
    from stormcellar.harness.cluster.kubernetes.examination import find_site  # few runs need it
    from stormcellar.harness.cluster.kubernetes.target import admitting, read_target

    target = read_target(options)
    if bool(target.pods) == ("nodes" in given):
        raise PlanError("--cluster kubernetes needs either --pods SELECTOR, or the pods' names in --nodes")
    site = interrupt.run(find_site, target, tuple(given.get("nodes", ())))
    settings = {**given, "cluster": KUBERNETES, "nodes": site.names}
    if chooses_faults and target.helper_image and "faults" not in given:
        settings["faults"] = PRIVILEGED_FAULTS if len(site.pods) > 1 else PRIVILEGED_FAULTS[1:]
    with admitting(site):
        yield settings


def on_kubernetes(plan: Plan, system: Database, definition: Definition) -> Cluster:
    """Does not access the cluster yet. Raises `PlanError`."""
    from stormcellar.harness.cluster.kubernetes.cluster import READY_S, KubernetesCluster
    from stormcellar.harness.cluster.kubernetes.target import admitted
    from stormcellar.systems.urls.database import UrlDatabase

    site = admitted()
    if plan.nodes != site.names:
        raise PlanError(f"--nodes must name the pods that were found: {','.join(site.names)}")
    _check_system(system, definition)
    if "secret" not in vars(system):
        system.secret = os.environ.get(SECRET, "")
    url = system.url if isinstance(system, UrlDatabase) else None
    hosts = [endpoint.host for endpoint in url.endpoints] if url else []
    if site.target.service and len(hosts) > 1:
        raise PlanError("--service takes the place of the URL's host, and this URL has several; leave it out")
    if any(map(is_loopback, hosts)):
        raise PlanError("--url leads to this machine; name the host that a pod in the namespace would use")
    stays_with_node = system.traits.functions is not None or getattr(system.client, "uses_own_node", False)
    if site.target.service and not (hosts or stays_with_node):
        raise PlanError("--service is not for this client, which finds its servers itself; leave it out")
    is_directory = url is not None and url.scheme.endswith("+sentinel")
    return KubernetesCluster(site, system, plan.clients, definition.ready_s or READY_S, hosts, is_directory)


def _check_system(system: Database, definition: Definition) -> None:
    if isinstance(system, Service) or isinstance(definition.workload, Journey):
        raise PlanError("--cluster kubernetes is for a database, and not for a Service or a journey")
    is_bundled = any(ancestor.__module__.startswith(BUNDLED) for ancestor in type(system).__mro__)
    if is_bundled and not isinstance(system, CleansUp):
        raise PlanError(
            "--system: this description would leave its data in your database; pass your application's URL "
            "as --url instead"
        )
