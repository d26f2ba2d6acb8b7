"""Decides by `known_hosts` files whether a host's key is trusted, with the rules of OpenSSH.

Understands patterns, hashed names, several keys of a kind, `@cert-authority` and `@revoked`, and skips lines
that it cannot read. paramiko only verifies that the host has the private key: it reads neither markers nor
patterns, and checks no certificate.
"""

from __future__ import annotations

import base64
import binascii
import os
import shlex
import subprocess
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final, NamedTuple

import paramiko
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    SSHCertificate,
    SSHCertificateType,
    load_ssh_public_identity,
)
from cryptography.hazmat.primitives.serialization.ssh import SSHCertPublicKeyTypes
from paramiko.pkey import PublicBlob

from stormcellar.harness.hosts.ssh.errors import HostKeyError, reason
from stormcellar.harness.hosts.ssh.home import without_tilde
from stormcellar.harness.hosts.ssh.host import Host

CERTIFIED: Final = "-cert-v01@openssh.com"
"""Ends the names of the algorithms with certificates."""
_MARKERS: Final = ("@cert-authority", "@revoked")


class KnownKey(NamedTuple):
    """One key of a file. `marker` is empty for an ordinary key."""

    marker: str
    kind: str
    key: bytes


class KnownHosts:
    """The entries for one host. Like OpenSSH, skips files that cannot be read."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._unreadable = ""
        lines: list[str] = []
        for path in host.known_hosts:
            try:
                lines += without_tilde(path).read_bytes().decode("utf-8-sig", "replace").splitlines()
            except FileNotFoundError:
                continue
            except OSError as error:
                self._unreadable += f" ({path} cannot be read: {reason(error)})"
        self._entries = tuple(_entries(lines, entry_name(host)))
        # OpenSSH also accepts a key that is known for the address without the port
        self._at_any_port = () if host.known_as else tuple(_entries(lines, host.address.lower()))

    def preferred(self, algorithms: Sequence[str]) -> tuple[str, ...]:
        """Host key algorithms in the order in which to request them, as a host shows one of its keys."""
        kinds = {entry.kind for entry in self._entries if not entry.marker}
        has_authority = any(entry.marker == "@cert-authority" for entry in self._entries)

        def is_unknown(algorithm: str) -> bool:
            plain = algorithm.removesuffix(CERTIFIED)
            kind = "ssh-rsa" if plain.startswith("rsa-sha2-") else plain
            return not (kind in kinds or (has_authority and plain != algorithm))

        return tuple(sorted([*[name + CERTIFIED for name in algorithms], *algorithms], key=is_unknown))

    def verify(self, shown: paramiko.PKey) -> None:
        """Raises `HostKeyError` unless the host's key is trusted. With `accept-new`, adds the key of an
        unknown host to the first file."""
        certificate = None if shown.public_blob is None else certificate_in(shown.public_blob)
        authority = b"" if certificate is None else key_bytes(certificate.signature_key())
        keys, name, fingerprint = {shown.asbytes(), authority}, entry_name(self._host), shown.fingerprint
        if self._host.revoked_keys and _is_listed(self._host, self._host.revoked_keys, shown, keys):
            raise self._error(f"the host key {fingerprint} is revoked in {self._host.revoked_keys}")
        if self._host.host_keys == "any":
            return
        files = " or ".join(str(path) for path in self._host.known_hosts) or "any file"
        if keys & self._keys("@revoked"):
            raise self._error(f"the host key {fingerprint} is revoked for {name} in {files}")
        if shown.asbytes() in self._keys(""):
            return
        note = ""
        if certificate is not None and authority in self._keys("@cert-authority"):
            problem = _invalid(certificate, self._host.known_as or self._host.address.lower())
            if not problem:
                return
            note = f" ({problem})"
        if any(not entry.marker for entry in self._entries):
            raise self._error(
                f"the host key {fingerprint} differs from that of {name} in {files}{note}: the host was "
                "reinstalled, or this is another host"
            )
        self._meet(
            f"{name} {shown.get_name()} {shown.get_base64()}", f"{fingerprint}{note}{self._unreadable}"
        )

    def _keys(self, marker: str) -> set[bytes]:
        return {entry.key for entry in self._entries + self._at_any_port if entry.marker == marker}

    def _meet(self, line: str, key: str) -> None:
        """Accepts or refuses the `key` of an unknown host; `line` would make it known."""
        file = without_tilde(self._host.known_hosts[0]) if self._host.known_hosts else Path(os.devnull)
        if self._host.host_keys != "accept-new":
            remedy = f"echo {shlex.quote(line)} >>{shlex.quote(str(file))}"
            raise self._error(f"unknown host key {key}: if it is right, accept it with {remedy}")
        if self._host.hash_names:
            name, _, rest = line.partition(" ")
            line = f"{paramiko.HostKeys.hash_host(name)} {rest}"
        with suppress(OSError):  # like OpenSSH, carries on if the file cannot be written
            file.parent.mkdir(mode=0o700, exist_ok=True)
            with file.open("a+b") as known:
                ends_open = known.tell() > 0 and os.pread(known.fileno(), 1, known.tell() - 1) != b"\n"
                known.write(b"\n" * ends_open + line.encode() + b"\n")

    def _error(self, sentence: str) -> HostKeyError:
        return HostKeyError(self._host.name, sentence)


def entry_name(host: Host) -> str:
    """The host's name in `known_hosts`."""
    address = host.address.lower()
    return host.known_as or (address if host.port == 22 else f"[{address}]:{host.port}")


def _entries(lines: Iterable[str], name: str) -> Iterator[KnownKey]:
    for line in lines:
        words = line.split()
        marker = words.pop(0) if words and words[0] in _MARKERS else ""
        if len(words) >= 3 and not words[0].startswith(("#", "@")) and _names(words[0], name):
            with suppress(binascii.Error, ValueError):
                yield KnownKey(marker, words[1], base64.b64decode(words[2]))


def _names(patterns: str, name: str) -> bool:
    """Whether the first field of a line names the host."""
    if patterns.startswith("|"):
        with suppress(AssertionError, IndexError, ValueError):
            return paramiko.HostKeys.hash_host(name, patterns) == patterns
        return False
    matching = [
        pattern
        for pattern in patterns.lower().split(",")
        if fnmatchcase(name, pattern.removeprefix("!").replace("[", "[[]"))  # only * and ? are special
    ]
    return bool(matching) and not any(pattern.startswith("!") for pattern in matching)


def _is_listed(host: Host, file: Path, shown: paramiko.PKey, keys: set[bytes]) -> bool:
    """Whether the file of revoked keys has one of `keys`, which belong to `shown`. ssh-keygen reads its
    binary format."""
    try:
        data = without_tilde(file).read_bytes()
        if not data.startswith(b"SSHKRL"):
            lists = (line.split()[1:2] for line in data.splitlines() if not line.startswith(b"#"))
            return any(base64.b64encode(key) in words for words in lists for key in keys)
        kind, blob = shown.get_name(), shown.asbytes()
        if shown.public_blob is not None:
            kind, blob = shown.public_blob.key_type, shown.public_blob.key_blob
        line = f"{kind} {base64.b64encode(blob).decode()}\n".encode()
        words = ["ssh-keygen", "-Q", "-f", str(without_tilde(file)), "/dev/stdin"]
        return subprocess.run(words, input=line, capture_output=True, check=False).returncode != 0
    except OSError as error:
        raise HostKeyError(host.name, f"revoked keys in {file} cannot be read: {reason(error)}") from None


def certificate_in(blob: PublicBlob) -> SSHCertificate | None:
    try:
        identity = load_ssh_public_identity(f"{blob.key_type} ".encode() + base64.b64encode(blob.key_blob))
    except (ValueError, UnsupportedAlgorithm):
        return None
    return identity if isinstance(identity, SSHCertificate) else None


def key_bytes(key: SSHCertPublicKeyTypes) -> bytes:
    return base64.b64decode(key.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).split()[1])


def _invalid(certificate: SSHCertificate, name: str) -> str:
    """The reason why a host's certificate does not count; empty if it does."""
    try:
        certificate.verify_cert_signature()
    except (InvalidSignature, UnsupportedAlgorithm):
        return "its certificate has a wrong signature"
    if certificate.type is not SSHCertificateType.HOST:
        return "its certificate is one for users"
    if _is_signed_with_sha1(certificate):
        return "its certificate is signed with SHA-1"
    if certificate.critical_options:
        return "its certificate has unsupported options"
    if not certificate.valid_after <= time.time() < certificate.valid_before:
        return "its certificate has expired, or is not valid yet"
    names = [principal.decode("utf-8", "replace") for principal in certificate.valid_principals]
    if names and name not in names:
        return f"its certificate is for {', '.join(names)}"
    return ""


def _is_signed_with_sha1(certificate: SSHCertificate) -> bool:
    blob = base64.b64decode(certificate.public_bytes().split()[1])
    signature = paramiko.Message(blob.rpartition(key_bytes(certificate.signature_key()))[2]).get_binary()
    return paramiko.Message(signature).get_text() == "ssh-rsa"
