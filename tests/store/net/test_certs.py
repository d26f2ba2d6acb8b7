"""Certificates: their content, permissions, and refusals."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from stormcellar.store.net import certs
from stormcellar.store.net.handshake import SecurityError
from tests.support.past_clock import LongAgo


def extensions(path: Path) -> x509.Extensions:
    return x509.load_pem_x509_certificate(path.read_bytes()).extensions


def uris(path: Path) -> list[str]:
    names = extensions(path).get_extension_for_class(x509.SubjectAlternativeName).value
    return names.get_values_for_type(x509.UniformResourceIdentifier)


def test_make_authority_and_certificates(
    tmp_path: Path,
) -> None:
    written = certs.write(certs.make(tmp_path / "certs", ["n1", "n2"], ["app"]))
    assert sorted(path.name for path in written) == [
        *("app.key", "app.pem", "ca.key", "ca.pem", "n1.key", "n1.pem", "n2.key", "n2.pem")
    ]
    for path in written:
        assert path.stat().st_mode & 0o777 == (0o600 if path.suffix == ".key" else 0o644)
    ca = x509.load_pem_x509_certificate((tmp_path / "certs" / "ca.pem").read_bytes())
    for path in written:
        if path.suffix == ".pem":
            x509.load_pem_x509_certificate(path.read_bytes()).verify_directly_issued_by(ca)


def test_certificate_role_and_usage(tmp_path: Path) -> None:
    certs.write(certs.make(tmp_path, ["n1"], ["app"], hosts=["node.example", "10.0.0.1"]))
    assert uris(tmp_path / "n1.pem") == ["urn:stormcellar:node:n1"]
    assert uris(tmp_path / "app.pem") == ["urn:stormcellar:client:app"]
    usages = {
        name: set(extensions(tmp_path / name).get_extension_for_class(x509.ExtendedKeyUsage).value)
        for name in ("n1.pem", "app.pem")
    }
    assert usages["app.pem"] == {ExtendedKeyUsageOID.CLIENT_AUTH}
    assert usages["n1.pem"] == {ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH}
    names = extensions(tmp_path / "n1.pem").get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["node.example"]
    assert [str(address) for address in names.get_values_for_type(x509.IPAddress)] == ["10.0.0.1"]


def test_more_certificates_of_existing_authority(tmp_path: Path) -> None:
    certs.write(certs.make(tmp_path, ["n1"], [], days=10))
    assert [
        path.name for path in certs.write(certs.make(tmp_path, ["n2"], [], days=400, new_authority=False))
    ] == ["n2.pem", "n2.key"]
    later = x509.load_pem_x509_certificate((tmp_path / "n2.pem").read_bytes())
    later.verify_directly_issued_by(x509.load_pem_x509_certificate((tmp_path / "ca.pem").read_bytes()))
    assert (certs.validity_of(later)[1] - datetime.now(UTC)) // timedelta(days=1) == 399


def test_authority_shorter_than_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(certs, "AUTHORITY_EXTRA_DAYS", 0)  # as up to release 0.8.0
    certs.write(certs.make(tmp_path, [], [], days=20))
    with pytest.raises(SecurityError, match=r"too short for --days 20; .*kv certs init.*or pass --days 19$"):
        certs.make(tmp_path, ["n1"], [], days=20, new_authority=False)
    assert certs.make(tmp_path, ["n1"], [], days=19, new_authority=False)


def test_authority_has_ended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as past:
        past.setattr(certs, "AUTHORITY_EXTRA_DAYS", 0)
        past.setattr(certs, "datetime", LongAgo)
        certs.write(certs.make(tmp_path, [], [], days=20))
    with pytest.raises(SecurityError, match=r"only valid until 2020-01-21, .*security describes$"):
        certs.make(tmp_path, ["n1"], [], days=1, new_authority=False)


def test_authority_is_second_in_bundle(tmp_path: Path) -> None:
    for name in ("old", "new"):
        certs.write(certs.make(tmp_path / name, [], []))
    old, new = ((tmp_path / name / "ca.pem").read_bytes() for name in ("old", "new"))
    (tmp_path / "new" / "ca.pem").write_bytes(old + new)
    issued = certs.make(tmp_path / "new", ["n1"], [], new_authority=False)[0].content
    x509.load_pem_x509_certificate(issued).verify_directly_issued_by(x509.load_pem_x509_certificate(new))


def test_make_over_existing_files(tmp_path: Path) -> None:
    (tmp_path / "n2.key").write_text("precious")
    with pytest.raises(SecurityError, match=r"n2\.key already exists, and is not overwritten"):
        certs.write(certs.make(tmp_path, ["n1", "n2"], []))
    assert [path.name for path in tmp_path.iterdir()] == ["n2.key"]
    certs.write(certs.make(tmp_path, ["n1"], []))
    with pytest.raises(SecurityError, match=r"ca\.pem already exists"):
        certs.write(certs.make(tmp_path, ["n3"], []))


@pytest.mark.parametrize(
    ("nodes", "clients", "hosts", "days", "why"),
    [
        (["n 1"], [], [], 1, "'n 1' is not a name; allowed are 1 to 64 letters"),
        (["../n1"], [], [], 1, "is not a name"),
        (["n1"], ["N1"], [], 1, "client 'N1'"),
        (["ca"], [], [], 1, "node 'ca'"),
        (["n1"], [], ["a..b"], 1, "'a..b' is neither a host name nor an address"),
        (["n1"], [], [], 0, "certificates can be valid for 1 to 36500 days, not 0"),
    ],
)
def test_make_with_invalid_arguments(
    tmp_path: Path, nodes: list[str], clients: list[str], hosts: list[str], days: int, why: str
) -> None:
    with pytest.raises(SecurityError, match=why):
        certs.write(certs.make(tmp_path, nodes, clients, hosts, days))
    assert list(tmp_path.iterdir()) == []


def test_authority_missing_or_damaged(tmp_path: Path) -> None:
    with pytest.raises(SecurityError, match=r"ca\.pem cannot be read: No such file"):
        certs.write(certs.make(tmp_path, ["n1"], [], new_authority=False))
    certs.write(certs.make(tmp_path / "one", ["n1"], []))
    certs.write(certs.make(tmp_path / "two", ["n1"], []))
    (tmp_path / "one" / "ca.key").write_bytes((tmp_path / "two" / "ca.key").read_bytes())
    with pytest.raises(SecurityError, match=r"ca\.key is not the key of .*ca\.pem"):
        certs.write(certs.make(tmp_path / "one", ["n2"], [], new_authority=False))
    (tmp_path / "one" / "ca.pem").write_text("nonsense")
    with pytest.raises(SecurityError, match=r"ca\.key"):
        certs.write(certs.make(tmp_path / "one", ["n2"], [], new_authority=False))


def test_check_certificate_of_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    certs.write(certs.make(tmp_path, ["n1"], ["app"], days=10))
    assert certs.check(tmp_path / "n1.pem", "n1") == 9
    for file, node, why in (
        ("n1.pem", "n2", r"n1\.pem is not for urn:stormcellar:node:n2, but for urn:stormcellar:node:n1$"),
        ("app.pem", "app", r"but for urn:stormcellar:client:app$"),
        ("ca.pem", "n1", r"ca\.pem names neither a node nor a client"),
        ("n1.key", "n1", r"n1\.key is not a certificate in PEM"),
        ("none.pem", "n1", r"none\.pem cannot be read: No such file"),
    ):
        with pytest.raises(SecurityError, match=why):
            certs.check(tmp_path / file, node)
    monkeypatch.setattr(certs, "datetime", LongAgo)
    certs.write(certs.make(tmp_path / "old", ["n1"], [], days=10))
    monkeypatch.undo()
    with pytest.raises(SecurityError, match=r"n1\.pem is valid from 2019-12-31 to 2020-01-11, and today is "):
        certs.check(tmp_path / "old" / "n1.pem", "n1")
