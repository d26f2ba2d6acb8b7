"""Makes X.509 certificates (RFC 5280, keys on curve P-256): an authority for the cluster, and a certificate
and key for each node and client.

A directory contains `ca.pem` and `ca.key`, and `NAME.pem` and `NAME.key` for each node and client. A node
needs its own two files and `ca.pem`. `ca.key` is needed only to issue more certificates, and is best kept off
the nodes. A client's certificate does not work for a node: its name contains the role (see store/net/tls.py),
and its extended key usage excludes servers. While an authority is replaced, `ca.pem` holds both.
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from operator import itemgetter
from pathlib import Path
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from stormcellar.store.logs import event
from stormcellar.store.net.address import parse_name
from stormcellar.store.net.handshake import SecurityError
from stormcellar.store.net.tls import URN
from stormcellar.store.persistence.files import NewFile, has_content, write_new

AUTHORITY: Final = "ca"
DAYS: Final = 365
DAYS_MAX: Final = 36_500
AUTHORITY_EXTRA_DAYS: Final = 3_650
"""A new authority outlasts its first certificates by so long, so that it can renew them."""
HOSTS: Final = ("localhost", "127.0.0.1", "::1")
CLOCKS_APART: Final = timedelta(hours=1)
"""New certificates are valid for machines whose clocks are behind by up to this time."""

_log = logging.getLogger(__name__)


class Certified(NamedTuple):
    """A certificate and its key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey


def make(
    directory: Path,
    nodes: Sequence[str],
    clients: Sequence[str],
    hosts: Sequence[str] = HOSTS,
    days: int = DAYS,
    new_authority: bool = True,
) -> list[NewFile]:
    """The files of certificates for `nodes` and `clients`, valid for `days`, and of a new authority, unless
    the one in `directory` is to issue them. `hosts` are names and addresses in nodes' certificates for other
    software; the store checks the node's name only. Raises `SecurityError`, also for existing files, and for
    an authority that would end before the certificates."""
    subjects = _checked(directory, (AUTHORITY,) if new_authority else (), nodes, clients, days)
    host_names = _host_names(hosts)
    files: list[NewFile] = []
    if new_authority:
        authority = _issued("stormcellar authority", days + AUTHORITY_EXTRA_DAYS, None)
        files += _files_of(directory, AUTHORITY, authority)
    else:
        authority = _read_authority(directory)
        _check_lasts(authority.certificate, days, directory)
    for role, name in subjects:
        names: list[x509.GeneralName] = [x509.UniformResourceIdentifier(f"{URN}{role}:{name}")]
        usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
        if role == "node":
            names += host_names
            usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
        identity = x509.SubjectAlternativeName(names), x509.ExtendedKeyUsage(usages)
        files += _files_of(directory, name, _issued(f"{role} {name}", days, authority, *identity))
    return files


def write(files: list[NewFile]) -> list[Path]:
    """Writes the result of `make`: all files or, if it raises `OSError`, none."""
    for directory in {file.path.parent for file in files}:
        directory.mkdir(parents=True, exist_ok=True)
    write_new(files)
    return [file.path for file in files]


def check(certificate: Path, node: str) -> int:
    """The number of days for which the certificate of `node` is still valid. Raises `SecurityError` if it is
    invalid or belongs to another node, since all other nodes would refuse it."""
    try:
        found = x509.load_pem_x509_certificate(certificate.read_bytes())
        names = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except OSError as error:
        raise SecurityError(f"{certificate} cannot be read: {error.strerror}") from None
    except ValueError:
        raise SecurityError(f"{certificate} is not a certificate in PEM") from None
    except x509.ExtensionNotFound:
        raise SecurityError(f"{certificate} names neither a node nor a client") from None
    own = f"{URN}node:{node}"
    uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    if own not in uris:
        raise SecurityError(f"{certificate} is not for {own}, but for {', '.join(uris) or 'no node'}")
    now = datetime.now(UTC)
    begins, ends = validity_of(found)
    if not begins <= now <= ends:
        valid = f"{begins:%Y-%m-%d} to {ends:%Y-%m-%d}"
        raise SecurityError(f"{certificate} is valid from {valid}, and today is {now:%Y-%m-%d}")
    return (ends - now).days


def earliest_end(certificate: Path, authorities: Path) -> tuple[datetime, Path]:
    """The first end in the chain from `certificate` to its authority, and the file that has that link. Other
    authorities in the file do not count, as during a rotation. Raises `SecurityError`."""
    try:
        link, *others = x509.load_pem_x509_certificates(certificate.read_bytes())
        files = dict.fromkeys(others, certificate) | dict.fromkeys(_trusted(authorities), authorities)
    except (OSError, ValueError) as error:
        raise SecurityError(f"{certificate} and {authorities} cannot be read: {error}") from None
    ends = [(validity_of(link)[1], certificate)]
    while link.issuer != link.subject and (issuers := [each for each in files if _has_issued(each, link)]):
        link = max(issuers, key=lambda issuer: validity_of(issuer)[1])
        ends.append((validity_of(link)[1], files.pop(link)))
    return min(ends, key=itemgetter(0))


def validity_of(certificate: x509.Certificate) -> tuple[datetime, datetime]:
    """Its first and its last moment. Before version 42, cryptography gives them without their time zone."""
    if hasattr(certificate, "not_valid_after_utc"):
        return certificate.not_valid_before_utc, certificate.not_valid_after_utc
    return certificate.not_valid_before.replace(tzinfo=UTC), certificate.not_valid_after.replace(tzinfo=UTC)


def _trusted(authorities: Path) -> list[x509.Certificate]:
    """Reads the file as TLS does, which accepts more forms of PEM and of certificates than cryptography."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(authorities)
    trusted = []
    for der in context.get_ca_certs(binary_form=True):
        try:
            authority = x509.load_der_x509_certificate(der)
            _ = authority.subject, authority.issuer  # they are parsed when they are first used
        except (ValueError, x509.InvalidVersion) as error:
            reason = f"the end of one of its certificates cannot be read: {error}"
            event(_log, logging.WARNING, "authority-not-watched", file=str(authorities), reason=reason)
        else:
            trusted.append(authority)
    return trusted


def _has_issued(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    """All our authorities have the same name, so the signature decides, if it can be checked."""
    if issuer.subject != certificate.issuer:
        return False
    try:
        certificate.verify_directly_issued_by(issuer)
    except (InvalidSignature, ValueError):
        return False
    except (TypeError, UnsupportedAlgorithm):
        pass
    return True


def _check_lasts(authority: x509.Certificate, days: int, directory: Path) -> None:
    """Raises `SecurityError` unless the authority lasts for `days`, because its certificates end with it."""
    ends = validity_of(authority)[1]
    days_left = (ends - datetime.now(UTC)).days
    if days_left >= days:
        return
    remedy = (
        "make a new one with 'kv certs init', and rotate to it as the manual's page on security describes"
    )
    if days_left >= 1:
        remedy += f", or pass --days {days_left}"
    raise SecurityError(
        f"the authority in {directory} is only valid until {ends:%Y-%m-%d}, which is too short for "
        f"--days {days}; {remedy}"
    )


def _checked(
    directory: Path, besides: tuple[str, ...], nodes: Sequence[str], clients: Sequence[str], days: int
) -> list[tuple[str, str]]:
    """(role, name) of all new certificates; raises `SecurityError`."""
    if type(days) is not int or not 1 <= days <= DAYS_MAX:
        raise SecurityError(f"certificates can be valid for 1 to {DAYS_MAX} days, not {days}")
    subjects = [("node", name) for name in nodes] + [("client", name) for name in clients]
    seen = {AUTHORITY}
    for role, name in subjects:
        try:
            parse_name(name)
        except ValueError as error:
            raise SecurityError(str(error)) from None
        if name.lower() in seen:
            raise SecurityError(f"{role} {name!r}: names must be distinct, and not 'ca'")
        seen.add(name.lower())
    for name in (*besides, *(name for _, name in subjects)):
        for path in _files(directory, name):
            if has_content(path):
                raise SecurityError(f"{path} already exists, and is not overwritten")
    return subjects


def _files(directory: Path, name: str) -> tuple[Path, Path]:
    return directory / f"{name}.pem", directory / f"{name}.key"


def _host_names(hosts: Sequence[str]) -> list[x509.GeneralName]:
    names: list[x509.GeneralName] = []
    for host in hosts:
        try:
            names.append(x509.IPAddress(ip_address(host)))
        except ValueError:
            try:
                names.append(x509.DNSName(host.encode("idna").decode()))
            except UnicodeError:
                raise SecurityError(f"{host!r} is neither a host name nor an address") from None
    return names


def _issued(subject: str, days: int, issuer: Certified | None, *identity: x509.ExtensionType) -> Certified:
    """A new key with its certificate. Without an `issuer` it is that of an authority, which signs itself."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, subject[:64])])
    now = datetime.now(UTC)
    if issuer is not None:
        identity += (x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer.key.public_key()),)
    own_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    constraints = x509.BasicConstraints(ca=issuer is None, path_length=0 if issuer is None else None)
    builder = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name if issuer is None else issuer.certificate.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCKS_APART)
        .not_valid_after(now + timedelta(days=days))
        .add_extension(own_id, critical=False)
        .add_extension(constraints, critical=True)
        .add_extension(_usage(signs_certificates=issuer is None), critical=True)
    )
    for extension in identity:
        builder = builder.add_extension(extension, critical=False)
    return Certified(builder.sign(key if issuer is None else issuer.key, hashes.SHA256()), key)


def _usage(signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )


def _read_authority(directory: Path) -> Certified:
    cert, key = _files(directory, AUTHORITY)
    try:
        certificates = x509.load_pem_x509_certificates(cert.read_bytes())
        private = serialization.load_pem_private_key(key.read_bytes(), password=None)
    except OSError as error:
        raise SecurityError(f"{error.filename} cannot be read: {error.strerror}") from None
    except (ValueError, TypeError):
        raise SecurityError(f"{cert} and {key} are not a certificate and its key in PEM") from None
    for certificate in certificates:
        if (
            isinstance(private, ec.EllipticCurvePrivateKey)
            and private.public_key() == certificate.public_key()
        ):
            return Certified(certificate, private)
    raise SecurityError(f"{key} is not the key of {cert}")


def _files_of(directory: Path, name: str, owner: Certified) -> list[NewFile]:
    pem, secret = _files(directory, name)
    private = owner.key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return [
        NewFile(pem, owner.certificate.public_bytes(serialization.Encoding.PEM), mode=0o644),
        NewFile(secret, private),
    ]
