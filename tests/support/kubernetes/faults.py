"""The harness' own pods for the pods of `echoes.py`, without a cluster around them.

As a program, it takes a namespace and an image, puts every kind of fault in force, prints a line, and waits
to be killed.
"""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

import trio

from stormcellar.harness.cluster.kubernetes.helpers import Helpers
from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.cluster.kubernetes.partitions import PodPartitions
from stormcellar.harness.cluster.kubernetes.pods import Pod, Pods, list_pods
from stormcellar.harness.cluster.kubernetes.relay import Relay
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.nemesis.grudge import complete
from tests.support.kubernetes.echoes import ECHO_PORT
from tests.support.kubernetes.lab import CONTEXT

ISOLATED = complete((("echo-0",), ("echo-1", "echo-2")))


class Faults(NamedTuple):
    """`failures` has the reasons for which any of our pods has broken."""

    pods: Pods
    relay: Relay
    helpers: Helpers
    partitions: PodPartitions
    failures: list[str]


@asynccontextmanager
async def faults_of(namespace: str, image: str) -> AsyncIterator[Faults]:
    async def no_roles() -> dict[str, tuple[str, ...]]:
        return {}

    def present() -> dict[str, Pod]:
        return {node: pod for node in pods.names if (pod := pods.of(node))}

    kubectl, failures, watching = Kubectl(CONTEXT, namespace), list[str](), Background()
    pods = Pods(kubectl, "app=echo", await list_pods(kubectl, "app=echo"))
    relay, helpers = Relay(kubectl, image, failures.append), Helpers(kubectl, image, present, failures.append)
    watching.start(pods.watch)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(relay.start)
            nursery.start_soon(helpers.start)
        partitions = PodPartitions(helpers, pods.names, lambda: relay.addresses, no_roles)
        yield Faults(pods, relay, helpers, partitions, failures)
    finally:
        with trio.CancelScope(shield=True):
            await helpers.aclose()
            await relay.aclose()
            await watching.stop()


async def _strike(namespace: str, image: str) -> None:
    async with faults_of(namespace, image) as faults:
        await faults.partitions.cut(ISOLATED)
        await faults.partitions.cut_clients(("echo-1",))
        await faults.helpers.freeze_server(["echo-1"], ECHO_PORT, spares_server=False)
        await faults.helpers.freeze(["echo-2"], is_frozen=True)
        print("struck", flush=True)
        while not faults.failures:  # noqa: ASYNC110
            await trio.sleep(0.1)
        print(faults.failures[0], flush=True)
        await trio.sleep_forever()


if __name__ == "__main__":
    trio.run(_strike, *sys.argv[1:])
