"""Certificates for the servers of a lab. They name the hosts, but not their addresses, as real ones do."""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.support.staging.lab import Staging

AUTHORITY, CERTIFICATE, KEY, BOTH = (f"/etc/tls/{name}.pem" for name in ("ca", "cert", "key", "both"))
"""The paths on each host."""


def install_certificates(lab: Staging, owner: str) -> Path:
    """Gives each server a certificate that is also good for the proxy `lb`. Returns the authority's."""
    authority, authority_key = lab.directory / "ca.pem", lab.directory / "ca.key"
    _certify("authority", authority, authority_key)
    for host in lab.databases:
        host.write(AUTHORITY, authority.read_text())
        certificate, key = host.root / CERTIFICATE[1:], host.root / KEY[1:]
        extensions = [f"subjectAltName=DNS:{host.name},DNS:lb,DNS:localhost", "basicConstraints=CA:FALSE"]
        options = [word for extension in extensions for word in ("-addext", extension)]
        _certify(host.name, certificate, key, "-CA", str(authority), "-CAkey", str(authority_key), *options)
        host.run(f"cat {CERTIFICATE} {KEY} >{BOTH}; chown -R {owner} /etc/tls")
    return authority


def _certify(name: str, certificate: Path, key: Path, *options: str) -> None:
    new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", str(key)]
    subject = ["-subj", f"/O=staging/CN={name}", "-out", str(certificate)]
    subprocess.run(["openssl", "req", "-x509", *new_key, *subject, *options], capture_output=True, check=True)
