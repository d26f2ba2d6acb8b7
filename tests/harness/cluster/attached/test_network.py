from unittest.mock import AsyncMock, Mock

from stormcellar.harness.cluster.attached.network import NetworkFaults
from stormcellar.harness.cluster.containers.container import parse
from stormcellar.harness.cluster.containers.namespaces import ContainerNetworks
from stormcellar.harness.cluster.containers.nodes import ContainerNodes
from stormcellar.harness.core.interfaces.cluster import PacketConditions
from tests.support.fake_engine import container


async def test_counts_outlive_their_container(autojump_clock):
    def answer(commands):
        return [
            'counter packets 94 bytes 1 drop comment "shaped"' * (one.container.id == "db")
            for one in commands
        ]

    found = [parse(container(name)) for name in ("app", "db")]
    nodes = ContainerNodes(Mock(), {"app": ("app",), "db": ("db",)}, found)
    faults = NetworkFaults()
    faults.attach(
        ContainerNetworks(Mock(), Mock(enter=AsyncMock(side_effect=answer)), nodes, lambda name: ())
    )
    assert (await faults.shape(("app",), PacketConditions(loss=0.3))).took_effect
    nodes.containers["db"] = found[1]._replace(pid=0, status="exited")
    assert (await faults.unshape()).detail == "it met 94 packets"
