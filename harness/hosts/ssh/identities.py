"""The keys and certificates with which to log in, from files and from the SSH agent.

The key files come first, in their order. A file whose private key cannot be read (it has a passphrase, is on
a security key, or only its `.pub` exists) stands for that key in the agent. The agent's other keys follow,
unless only the named ones may be used (`IdentitiesOnly`).
"""

from __future__ import annotations

import base64
import io
import os
import socket
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import paramiko
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
    load_ssh_private_key,
)
from paramiko.agent import AgentKey, AgentSSH
from paramiko.pkey import PublicBlob
from paramiko.ssh_exception import SSHException

from stormcellar.harness.hosts.ssh.errors import reason
from stormcellar.harness.hosts.ssh.home import without_tilde
from stormcellar.harness.hosts.ssh.host import Host
from stormcellar.harness.hosts.ssh.known_hosts import certificate_in, key_bytes

AGENT_LIMIT_S: Final = 10.0
"""For the agent's list of keys."""
SIGN_LIMIT_S: Final = 60.0
"""For a signature of the agent, which may wait for a touch or a confirmation."""
_PARAMIKO_KEYS: Final = (
    (RSAPrivateKey, paramiko.RSAKey),
    (EllipticCurvePrivateKey, paramiko.ECDSAKey),
    (Ed25519PrivateKey, paramiko.Ed25519Key),
)
_OPENSSH_MAGIC: Final = b"openssh-key-v1\0"
_LOCKED: Final = "it has a passphrase"
_ON_TOKEN: Final = "it is on a security key"


class Identity(NamedTuple):
    """A way to log in. `key` is None if it cannot be used; `name` then has the reason."""

    name: str
    key: paramiko.PKey | None


def identities(host: Host) -> Iterator[Identity]:
    with closing(_Agent(host.agent)) as agent:
        certificates = [*_certificates(host.certificates)]
        tried = set()
        for path in host.keys:
            key, problem = _read_private(path)
            public = _read_public(path) if key is None else key.asbytes()
            if key is None and (in_agent := agent.key(public)) is not None:
                key = in_agent
            if key is None:
                if public[4:].startswith(b"sk-"):
                    problem = _ON_TOKEN
                advice = agent.advice(path) if problem in (_LOCKED, _ON_TOKEN) else ""
                yield Identity(f"the key {path} ({problem}{advice})", None)
                continue
            tried.add(public)
            beside = _certificates([path.with_name(f"{path.name.removesuffix('.pub')}-cert.pub")])
            for certificate in (*certificates, *beside):
                if (found := certificate_in(certificate)) and key_bytes(found.public_key()) == public:
                    key.public_blob = certificate  # paramiko then offers only the certificate
                    yield Identity(f"the certificate of {path}", key)
            key.public_blob = None
            yield Identity(f"the key {path}", key)
        if agent.problem:
            yield Identity(f"the agent{agent.place} ({agent.problem})", None)
        for other in agent.keys if not host.only_named_keys else ():
            if other.blob not in tried:
                yield Identity(f"the agent's key {other.fingerprint}", other)


def _read_private(path: Path) -> tuple[paramiko.PKey | None, str]:
    """The key, or the reason why it cannot be used. Reads all formats that ssh-keygen and OpenSSL write."""
    try:
        data = without_tilde(path).read_bytes()
        load = load_ssh_private_key if b"BEGIN OPENSSH" in data else load_pem_private_key
        loaded: Any = load(data, None)
        text = loaded.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()).decode()
        kind = next(ours for theirs, ours in _PARAMIKO_KEYS if isinstance(loaded, theirs))
        return kind.from_private_key(io.StringIO(text)), ""
    except OSError as error:
        return None, f"it cannot be read: {error.strerror}"
    except TypeError:  # how cryptography asks for a passphrase
        return None, _LOCKED
    except Exception as error:  # paramiko and cryptography raise many kinds, some without a message
        if "password-protected" in str(error):  # how it asked before version 45
            return None, _LOCKED
        return None, "the file has no usable private key"


def _read_public(path: Path) -> bytes:
    """The public key that belongs to a file, which may be locked, missing, or a public key itself."""
    for file in (path, path.with_name(f"{path.name}.pub")):
        with suppress(OSError, ValueError, IndexError, SSHException):
            text = without_tilde(file).read_text("utf-8-sig")
            if "BEGIN" not in text:
                return base64.b64decode(text.split()[1], validate=True)
            body = base64.b64decode("".join(text.split("-----")[2].split()))
            if body.startswith(_OPENSSH_MAGIC):
                message = paramiko.Message(body[len(_OPENSSH_MAGIC) :])
                for _ in ("cipher", "derivation", "its options"):
                    message.get_binary()
                message.get_int()
                return message.get_binary()
    return b""


def _certificates(paths: Sequence[Path]) -> Iterator[PublicBlob]:
    for path in paths:
        with suppress(OSError, ValueError, SSHException):
            yield PublicBlob.from_string(without_tilde(path).read_text("utf-8-sig"))


class _Agent(AgentSSH):
    """The SSH agent at a path, or the one of the environment (True); without one, it has no keys. paramiko
    has no deadline for an agent, and knows only that of the environment."""

    def __init__(self, place: bool | Path) -> None:
        super().__init__()
        self.problem = ""
        self._has_answered = False
        self.place = f" at {place}" if isinstance(place, Path) else ""
        path = os.environ.get("SSH_AUTH_SOCK", "") if place is True else str(place or "")
        if not path:
            return
        sock = socket.socket(socket.AF_UNIX)
        try:
            sock.settimeout(AGENT_LIMIT_S)
            sock.connect(path)
            its: Any = self
            its._connect(sock)
            sock.settimeout(SIGN_LIMIT_S)
        except (SSHException, OSError) as error:
            sock.close()
            self.problem = reason(error)
        self._has_answered = not self.problem

    def close(self) -> None:
        its: Any = self
        its._close()

    @property
    def keys(self) -> tuple[AgentKey, ...]:
        """Certificates, too."""
        found: Any = self.get_keys()
        for key in found:
            if "-cert-" in key.name:  # otherwise paramiko offers the plain key under the certificate's name
                key.public_blob = PublicBlob(key.name, key.blob)
        return tuple(found)

    def key(self, public: bytes) -> AgentKey | None:
        return next((key for key in self.get_keys() if key.blob == public), None)

    def advice(self, path: Path) -> str:
        """How to use a key with a passphrase."""
        start = "" if self._has_answered else 'eval "$(ssh-agent)"; '
        return f": run {start}ssh-add {path}"
