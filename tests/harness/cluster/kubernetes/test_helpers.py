"""The faults of the privileged helpers, as the pods and this machine's `/proc` show them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass

import pytest
import trio

from stormcellar.harness.cluster.kubernetes.agents.rules import EXPIRY_S
from stormcellar.harness.cluster.kubernetes.helpers import Helpers
from stormcellar.harness.cluster.kubernetes.partitions import PodPartitions
from stormcellar.harness.cluster.kubernetes.pods import Pod, Pods
from stormcellar.harness.cluster.kubernetes.relay import Relay
from stormcellar.nemesis.grudge import complete
from tests.support.command import LIMIT_S
from tests.support.kubernetes import NEEDS, Installed, Lab, allow_helpers
from tests.support.kubernetes.echoes import ECHO_PORT, PROBE_PORT, install_echoes, processes_of, reached
from tests.support.kubernetes.faults import ISOLATED, faults_of
from tests.support.kubernetes.lab import NODES

pytestmark = [NEEDS, pytest.mark.real]


@pytest.fixture(scope="module")
def echoes(kubernetes_lab: Lab) -> Iterator[Installed]:
    installed = install_echoes(kubernetes_lab)
    yield installed
    installed.remove()


@dataclass
class Bench:
    echoes: Installed
    pods: Pods
    relay: Relay
    helpers: Helpers
    partitions: PodPartitions

    async def reached(self, pod: str, port: int = ECHO_PORT) -> set[str]:
        return await trio.to_thread.run_sync(reached, self.echoes, pod, port)

    async def connect(self, node: str) -> trio.SocketStream:
        return await trio.open_tcp_stream("127.0.0.1", self.relay.port(self.pod(node).address, ECHO_PORT))

    async def serves(self, node: str) -> bool:
        async with await self.connect(node) as stream:
            return await echoes_back(stream)

    def pod(self, node: str) -> Pod:
        return self.pods.last_of(node)

    def states(self, node: str) -> list[str]:
        """Of the manager, the server and its children."""
        return [state for _, state in sorted(processes_of(self.pod(node).uid).items())]

    def rules_of_nodes(self) -> list[str]:
        return [self.echoes.lab.on_node(node, "nft", "list", "tables") for node in NODES]


async def echoes_back(stream: trio.SocketStream) -> bool:
    with trio.move_on_after(3):
        await stream.send_all(b"?")
        return await stream.receive_some() == b"?"
    return False


async def until(holds: Callable[[], object]) -> None:
    with trio.fail_after(LIMIT_S):
        while not holds():  # noqa: ASYNC110
            await trio.sleep(0.1)


def both(*pods: str) -> set[str]:
    return {*pods, *[f"{pod}/6" for pod in pods]}


@pytest.fixture
async def bench(echoes: Installed) -> AsyncIterator[Bench]:
    image = allow_helpers(echoes.lab)
    echoes.kubectl("rollout", "status", "statefulset/echo")
    with echoes.lab.entered():
        async with faults_of(echoes.namespace, image) as faults:
            yield Bench(echoes, faults.pods, faults.relay, faults.helpers, faults.partitions)
    assert faults.failures == []


async def test_minority_keeps_only_clients_and_probes(bench: Bench) -> None:
    await bench.partitions.cut(ISOLATED)
    expiry_s = trio.current_time() + EXPIRY_S
    while trio.current_time() < expiry_s + 5:
        assert await bench.reached("echo-0") == set()
        assert await bench.reached("echo-1") == {"api", *both("echo-2")}
        assert await bench.serves("echo-0")
        assert bench.pod("echo-0").is_ready
    assert await bench.reached("echo-1", PROBE_PORT) == {"api", "echo-2"}
    assert not any("stormcellar" in tables for tables in bench.rules_of_nodes())
    assert (await bench.partitions.heal()).took_effect
    assert await bench.reached("echo-0") == {"api", *both("echo-1", "echo-2")}


async def test_open_port_serves_unknown_proxies(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bench.partitions, "_clients", list)
    bench.partitions.open_ports = (ECHO_PORT,)
    await bench.partitions.cut(ISOLATED)
    assert await bench.serves("echo-0")
    assert await bench.reached("echo-0") == set()
    assert await bench.reached("echo-1") == {"api", *both("echo-2")}


async def test_smaller_cuts_spare_the_rest(bench: Bench) -> None:
    await bench.partitions.cut(complete((("echo-0",), ("echo-1",))))
    assert not (await bench.partitions.heal()).took_effect
    await bench.partitions.cut(complete((("echo-0",), ("echo-1",))))
    assert await bench.reached("echo-0") == {"api", *both("echo-2")}
    await bench.partitions.cut_ports(ISOLATED, [443])
    assert await bench.reached("echo-0") == both("echo-1", "echo-2")
    await bench.partitions.cut_clients(("echo-1",))
    assert (await bench.partitions.heal()).took_effect
    assert [await bench.serves(node) for node in bench.pods.names] == [True, False, True]
    assert await bench.reached("echo-1") == {"api", *both("echo-0", "echo-2")}
    assert (await bench.partitions.heal_clients()).took_effect
    assert await bench.serves("echo-1")


async def test_name_leads_past_silent_pods(bench: Bench) -> None:
    """The order of the name's addresses is not known, so each pod takes a turn at responding alone."""
    for spared in bench.pods.names:
        await bench.partitions.cut_clients(tuple([node for node in bench.pods.names if node != spared]))
        async with await trio.open_tcp_stream("127.0.0.1", bench.relay.port("echo", ECHO_PORT)) as stream:
            assert await echoes_back(stream)


async def test_cut_follows_a_moving_pod(bench: Bench) -> None:
    await bench.partitions.cut(ISOLATED)
    old, kubectl = bench.pod("echo-0"), bench.echoes.kubectl
    kubectl("cordon", old.host)
    try:
        kubectl("delete", "pod", "echo-0", "--wait=false")
        await until(lambda: bench.pod("echo-0").uid != old.uid and bench.pod("echo-0").is_ready)
    finally:
        kubectl("uncordon", old.host)
    assert bench.pod("echo-0").host != old.host
    assert await bench.reached("echo-0") == set()
    assert await bench.reached("echo-2") == {"api", *both("echo-1")}
    await bench.helpers.aclose()
    assert await bench.reached("echo-0") == {"api", *both("echo-1", "echo-2")}


async def test_freezes_hit_exactly_their_processes(bench: Bench) -> None:
    helpers = bench.helpers
    async with await bench.connect("echo-2") as stream:
        assert await echoes_back(stream)
        await until(lambda: len(bench.states("echo-2")) == 3)
        assert await helpers.freeze_server(["echo-2"], ECHO_PORT, spares_server=True) == {"echo-2": 1}
        assert bench.states("echo-2").count("t") == 1
        assert await helpers.freeze_server(["echo-2"], ECHO_PORT, spares_server=False) == {"echo-2": 2}
        assert bench.states("echo-2").count("t") == 2
        assert not helpers.is_frozen("echo-2")
        await helpers.freeze(["echo-2"], is_frozen=True)
        assert bench.states("echo-2") == ["t"] * 3
        assert helpers.is_frozen("echo-2")
        assert "t" not in bench.states("echo-0") + bench.states("echo-1")
        await helpers.freeze(["echo-2"], is_frozen=False)
        assert await echoes_back(stream)


async def test_frozen_pod_can_be_deleted(bench: Bench) -> None:
    old = bench.pod("echo-1")
    await bench.helpers.freeze(["echo-1"], is_frozen=True)
    bench.echoes.kubectl("delete", "pod", "echo-1", "--wait=false")
    await until(lambda: bench.pod("echo-1").uid != old.uid and bench.pod("echo-1").is_ready)
    assert not bench.helpers.is_frozen("echo-1")


async def test_kill_ends_only_its_pod(bench: Bench) -> None:
    before = {node: bench.pod(node).containers[0] for node in bench.pods.names}
    assert await bench.helpers.kill(["echo-1"]) == ["echo-1"]
    await until(lambda: bench.pod("echo-1").containers[0].exits and bench.pod("echo-1").is_ready)
    assert bench.pod("echo-1").containers[0].exits[-1].code == 137
    assert [node for node in before if bench.pod(node).containers[0] != before[node]] == ["echo-1"]
