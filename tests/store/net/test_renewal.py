"""The certificates of a running node: warnings, reloading, and the rotation of their authority."""

from __future__ import annotations

import logging
import shutil
import ssl
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trio

from stormcellar.store.client import NotSent, connect
from stormcellar.store.net import certs, renewal
from stormcellar.store.net.address import Address
from stormcellar.store.net.renewal import WARN_EVERY_S, NodeCertificates
from stormcellar.store.net.security import tls
from tests.support.runtimes import Nodes

DAY_S = 86_400


def loaded(directory: Path) -> NodeCertificates:
    return NodeCertificates("n1", directory / "n1.pem", directory / "n1.key", directory / "ca.pem")


def made(directory: Path, days: int = 365) -> Path:
    certs.write(certs.make(directory, ["n1", "n2"], ["app"], days=days))
    return directory


def days_left(certificates: NodeCertificates) -> int:
    return round((certificates.status()["certificate_ends_s"] - time.time()) / DAY_S)


def events(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.msg.kind for record in caplog.records]


async def test_warning_begins_and_repeats(tmp_path, monkeypatch, caplog, nursery, autojump_clock):
    class TwoDaysLater(datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime.now(UTC) + timedelta(days=2)

    nursery.start_soon(loaded(made(tmp_path, days=31)).keep_warning)
    await trio.sleep(WARN_EVERY_S / 2)
    assert events(caplog) == []
    monkeypatch.setattr(renewal, "datetime", TwoDaysLater)
    await trio.sleep(2 * WARN_EVERY_S)
    assert events(caplog) == ["certificate-ends"] * 2


def test_only_own_authority_counts(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(certs, "AUTHORITY_EXTRA_DAYS", -355)
    short = made(tmp_path / "short")
    monkeypatch.undo()
    long = made(tmp_path / "long")
    both = (short / "ca.pem").read_text() + (long / "ca.pem").read_text()
    for directory in (short, long):
        (directory / "ca.pem").write_text(both)
    assert (days_left(loaded(short)), days_left(loaded(long))) == (10, 365)
    loaded(short).reload()
    assert caplog.records[-1].msg.fields["file"] == str(short / "ca.pem")


def of_version_two(certificate: Path) -> str:
    """OpenSSL reads such a certificate, but cryptography does not."""
    der = ssl.PEM_cert_to_DER_cert(certificate.read_text())
    return ssl.DER_cert_to_PEM_cert(der.replace(b"\xa0\x03\x02\x01\x02", b"\xa0\x03\x02\x01\x01", 1))


def test_unusual_authority_in_bundle(tmp_path, caplog):
    own, other = made(tmp_path / "own"), made(tmp_path / "other")
    (own / "ca.pem").write_text((own / "ca.pem").read_text() + of_version_two(other / "ca.pem"))
    assert days_left(loaded(own)) == 365
    assert events(caplog) == ["authority-not-watched"]


def test_reload_of_unusual_certificate(tmp_path, caplog):
    certificates = loaded(made(tmp_path))
    (tmp_path / "n1.pem").write_text(of_version_two(tmp_path / "n1.pem"))
    certificates.reload()
    assert events(caplog) == ["certificates-not-reloaded"]


@pytest.mark.parametrize(
    ("copies", "reason"),
    [
        ({"n1.pem": "next/n1.pem"}, "not a certificate and its key"),
        ({"n1.pem": "now/n2.pem", "n1.key": "now/n2.key"}, "is not for urn:stormcellar:node:n1"),
        ({"n1.pem": "next/n1.pem", "n1.key": "next/n1.key"}, "the authorities in"),
        ({"ca.pem": "next/ca.pem"}, "the authorities in"),
        ({"ca.pem": "now/n1.key"}, "is not a certificate"),
    ],
)
async def test_failed_reload_keeps_certificates(tmp_path, caplog, copies, reason):
    now, _ = made(tmp_path / "now"), made(tmp_path / "next", days=700)
    certificates, client = loaded(now), tls(now / "app.pem", now / "app.key", now / "ca.pem")
    for name, source in copies.items():
        shutil.copy(tmp_path / source, now / name)
    certificates.reload()
    assert events(caplog) == ["certificates-not-reloaded"]
    assert reason in caplog.text
    assert days_left(certificates) == 365
    nodes = Nodes(1, {"n1": certificates.security})
    async with nodes.running(), connect(*nodes.addresses["n1"], "demo", security=client) as connection:
        await connection.put("k", b"v")


async def is_served(nodes: Nodes, directory: Path, ca: Path) -> tuple[bool, bool, bool]:
    """Whether the client of `directory` is served by the store's own protocol, by HTTP, and by Redis'."""
    files = directory / "app.pem", directory / "app.key"
    try:
        async with connect(*nodes.addresses["n1"], "demo", security=tls(*files, ca)) as client:
            by_protocol = bool(await client.status())
    except NotSent:
        by_protocol = False
    context = ssl.create_default_context(cafile=ca)
    context.load_cert_chain(*files)

    async def response(address: Address, request: bytes) -> bytes:
        async with await trio.open_ssl_over_tcp_stream(*address, ssl_context=context) as stream:
            try:
                await stream.send_all(request)
                return await stream.receive_some()
            except trio.BrokenResourceError:
                return b""

    by_http = b" 200 " in await response(nodes.http["n1"], b"GET /status HTTP/1.1\r\nHost: n1\r\n\r\n")
    return by_protocol, by_http, b"hello" in await response(nodes.redis["n1"], b"ECHO hello\r\n")


async def test_reload_replaces_the_authority(tmp_path, caplog):
    caplog.set_level(logging.INFO, renewal.__name__)
    old, new = made(tmp_path / "old"), made(tmp_path / "new", days=700)
    both = tmp_path / "both.pem"
    both.write_text((old / "ca.pem").read_text() + (new / "ca.pem").read_text())
    installed = shutil.copytree(old, tmp_path / "installed")
    certificates = loaded(installed)
    nodes = Nodes(1, {"n1": certificates.security}, http=True, redis=True)
    async with nodes.running():
        assert await is_served(nodes, old, both) == (True, True, True)
        assert await is_served(nodes, new, both) == (False, False, False)
        shutil.copytree(new, installed, dirs_exist_ok=True)
        certificates.reload()
        assert await is_served(nodes, old, both) == (False, False, False)
        assert await is_served(nodes, new, new / "ca.pem") == (True, True, True)
    assert days_left(certificates) == 700
