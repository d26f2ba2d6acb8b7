"""Whole nodes with authentication."""

from __future__ import annotations

from argparse import Namespace
from contextlib import nullcontext
from pathlib import Path

import pytest
import trio

from stormcellar.dialing import dial
from stormcellar.store.cli.session import security_of
from stormcellar.store.client import NotSent, NotServed, connect
from stormcellar.store.core.messages import HelloPeer
from stormcellar.store.net import certs
from stormcellar.store.net.channel import Outbox
from stormcellar.store.net.security import PLAIN, Security, SecurityError, secret, tls
from stormcellar.store.net.tls import Tls
from tests.support.runtimes import Nodes

NAMES = ("n1", "n2", "n3")


def by_certificate(directory: Path, name: str) -> Security:
    return tls(directory / f"{name}.pem", directory / f"{name}.key", directory / "ca.pem")


def secured(kind: str, directory: Path) -> tuple[dict[str, Security], Security]:
    """For the nodes, and for a client."""
    if kind == "tls":
        certs.write(certs.make(directory, NAMES, ["app"]))
        return {name: by_certificate(directory, name) for name in NAMES}, by_certificate(directory, "app")
    path = directory / "secret"
    path.write_text("a secret of the lab\n")
    path.chmod(0o600)
    return {name: secret(path, name) for name in NAMES}, secret(path)


@pytest.mark.parametrize("kind", ["secret", "tls"])
def test_secured_cluster_refuses_strangers(kind: str, tmp_path: Path) -> None:
    nodes_security, clients = secured(kind, tmp_path)

    async def main() -> None:
        nodes = Nodes(3, nodes_security)
        async with nodes.running():
            host, port = nodes.addresses["n1"]
            async with connect(host, port, "demo", security=clients) as client:
                for level in ("all", "linearizable"):
                    await client.put("k", bytes(100_000), level)
                    assert await client.get("k", level) == bytes(100_000)
                assert (await client.status())["links_up"] == ["n2", "n3"]
            with pytest.raises(NotSent, match="this node requires"):
                async with connect(host, port, "demo", security=PLAIN) as stranger:
                    await stranger.get("k", "one")

    trio.run(main)


def test_operators_change_the_cluster(tmp_path: Path) -> None:
    certs.write(certs.make(tmp_path, ["n1"], ["app", "ops"]))

    async def main() -> None:
        nodes = Nodes(1, {"n1": by_certificate(tmp_path, "n1")}, operators=("ops",))
        async with nodes.running():
            codes = {}
            for name in ("app", "n1", "ops"):
                security = by_certificate(tmp_path, name)
                async with connect(*nodes.addresses["n1"], "demo", security=security) as client:
                    await client.put("k", b"v")
                    await client.admin("revisions", above="1000")  # as every load of a dump does
                    with nullcontext() if name == "ops" else pytest.raises(NotServed, match="forbidden"):
                        await client.admin("revisions", above=str(1 << 53))
                    try:
                        await client.admin("bucket", 5, bucket="b", n="1", conflict="lww")
                        codes[name] = "done"
                    except NotServed as error:
                        codes[name] = error.code
            assert codes == {"app": "forbidden", "n1": "forbidden", "ops": "done"}

    trio.run(main)


def test_certificate_of_other_client(tmp_path: Path) -> None:
    certs.write(certs.make(tmp_path, [], ["client", "ops"]))
    for given in (tmp_path, tmp_path / "ops.pem"):
        assert isinstance(security_of(Namespace(tls=given, secret=None)), Tls)
    (tmp_path / "ops.key").unlink()
    with pytest.raises(SecurityError, match=r"ops\.key cannot be read"):
        security_of(Namespace(tls=tmp_path / "ops.pem", secret=None))


def test_client_posing_as_node(tmp_path: Path) -> None:
    nodes_security, clients = secured("tls", tmp_path)

    async def main() -> None:
        nodes = Nodes(3, nodes_security)
        async with nodes.running():
            hello = HelloPeer("demo", "n2", 1, nodes.layout, "127.0.0.1:1")
            channel = await clients.connect(await dial(*nodes.addresses["n1"]), Outbox(), hello, "n1")
            assert await channel.receive() == b""
            channel.close()

    trio.run(main)
