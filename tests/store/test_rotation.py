"""The manual's rotation of an authority, on three real nodes that keep taking writes."""

from __future__ import annotations

import shutil
import signal
import time
from pathlib import Path

import pytest
import trio

from stormcellar.store.__main__ import main
from stormcellar.store.client import NotSent, connect
from stormcellar.store.net.security import Security, tls
from tests.support.nodes import RealNode, cluster_port

NAMES = ("n1", "n2", "n3")
PATIENCE_S = 60


def client_of(directory: Path, ca: Path) -> Security:
    return tls(directory / "client.pem", directory / "client.key", ca)


def is_linked(status: dict) -> bool:
    return status["serves"] and not status.get("awaits_peers") and len(status["links_up"]) == 2


@pytest.mark.real
async def test_authority_rotates_under_writes(tmp_path: Path) -> None:
    assert main(["cluster", "init", str(tmp_path), "--tls", "--port", str(cluster_port())]) == 0
    certs, new, both = tmp_path / "certs", tmp_path / "next", tmp_path / "both.pem"
    old = shutil.copytree(certs, tmp_path / "old")
    assert main(["certs", "init", str(new), *NAMES, "--days", "700"]) == 0
    both.write_text((certs / "ca.pem").read_text() + (new / "ca.pem").read_text())
    nodes = [RealNode(tmp_path / f"{name}.toml") for name in NAMES]
    steps = [
        {"ca.pem": both},
        {path.name: path for path in new.iterdir() if path.stem != "ca"},
        {"ca.pem": new / "ca.pem"},
    ]

    def connected(node: RealNode, security: Security):
        return connect(str(node.ready["host"]), int(node.ready["port"]), "demo", security=security)

    async def keep_writing(task_status=trio.TASK_STATUS_IGNORED) -> None:
        async with connected(nodes[0], security) as client:
            await client.put("k", b"first", "all", PATIENCE_S)
            task_status.started()
            while True:
                await client.put("k", b"later", "all", PATIENCE_S)
                await trio.sleep(0.01)

    async def write_at_each() -> None:
        for node in nodes:
            async with connected(node, security) as client:
                while not is_linked(await client.status(PATIENCE_S)):  # noqa: ASYNC110
                    await trio.sleep(0.02)
        for node in nodes:
            async with connected(node, security) as client:
                await client.put(node.address, b"v", "quorum", PATIENCE_S)

    try:
        for node in nodes:
            node.start()
        security = client_of(certs, certs / "ca.pem")
        await write_at_each()
        async with trio.open_nursery() as nursery:
            await nursery.start(keep_writing)
            for count, files in enumerate(steps, 1):
                for name, source in files.items():
                    shutil.copy(source, certs / name)
                for node in nodes:
                    node.process.send_signal(signal.SIGHUP)
                    while node.log.read_text().count("certificates-reloaded") < count:
                        assert "certificates-not-reloaded" not in node.log.read_text()
                        await trio.sleep(0.02)
                    await write_at_each()
                security = client_of(certs, certs / "ca.pem")
            nursery.cancel_scope.cancel()
        assert nodes[2].end(signal.SIGTERM) == 0
        nodes[2].start()  # its links need new handshakes in both directions
        await write_at_each()
        async with connected(nodes[0], security) as client:
            assert (await client.status(PATIENCE_S))["certificate_ends_s"] > time.time() + 699 * 86_400
        with pytest.raises(NotSent, match="refuses our certificate"):
            async with connected(nodes[0], client_of(old, both)) as client:
                await client.status()
    finally:
        for node in nodes:
            if node.process is not None and node.process.poll() is None:
                node.end(signal.SIGKILL)
