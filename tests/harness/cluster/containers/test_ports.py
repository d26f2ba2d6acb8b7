"""The engine gives up the published ports of a container that is down, but clients still know them."""

import socket
from unittest.mock import AsyncMock, Mock

import pytest

from stormcellar.harness.cluster.containers.clients import ClientRoutes
from stormcellar.harness.cluster.containers.cluster import ContainerCluster
from stormcellar.harness.cluster.containers.container import parse
from stormcellar.harness.cluster.containers.nodes import ContainerNodes
from stormcellar.harness.cluster.local.loopback import free_ports
from tests.support.fake_engine import container
from tests.support.lodgers import PORT, Lodger


async def publishing(address):
    """A cluster of one container, whose engine listens at the address while the container runs."""
    found, proxies = container("db"), [socket.create_server(address)]
    found["NetworkSettings"] = {"Ports": {f"{PORT}/tcp": [{"HostIp": "", "HostPort": str(address[1])}]}}

    async def run(command, *words):
        if command == "start":
            proxies.append(socket.create_server(address))
            found["State"] |= {"Status": "running", "Pid": 7}
        else:
            proxies.pop().close()
            found["State"] |= {"Status": "exited", "Pid": 0}

    engine = Mock(run=run, inspect=AsyncMock(side_effect=lambda _: [parse(found)]))
    engine.exits, engine.append_logs = AsyncMock(return_value=[]), AsyncMock()
    cluster = ContainerCluster(Lodger(), {"db": "db"}, None)
    cluster._containers = ContainerNodes(engine, {"db": ("db",)}, [parse(found)], is_private=True)
    cluster._routes = ClientRoutes(Mock(), cluster._containers, ["db"], cluster.database, "")
    cluster._routes.update()
    cluster._containers.on_change = cluster._readdress
    cluster._containers.before_start = cluster._routes.release
    cluster._network.attach(Mock())
    await cluster._follow(cluster._containers, shares_data=False)
    cluster._has_logs = False
    cluster._is_ready = AsyncMock(return_value=True)
    return cluster


@pytest.mark.needs("linux")
@pytest.mark.parametrize("fault", ["kill", "stop"])
async def test_published_port_is_reserved(fault):
    address = "127.0.0.1", *free_ports(1)
    cluster = await publishing(address)
    await getattr(cluster, fault)(("db",))
    with pytest.raises(OSError, match="in use"):
        socket.create_server(address)
    assert (await cluster.start(("db",))).took_effect
    await cluster.kill(("db",))
    await cluster.teardown()
    socket.create_server(address).close()
