"""TLS for the drivers that do not read its files from a URL themselves."""

from __future__ import annotations

import ssl

from stormcellar.harness.core.plan.settings import PlanError


def tls_context(authority: str, certificate: str, key: str, checks_name: bool) -> ssl.SSLContext:
    """The arguments are paths, and may be empty. Raises `PlanError`."""
    if key and not certificate:
        raise PlanError("--url names a private key, but no certificate; add the client's certificate")
    try:
        context = ssl.create_default_context(cafile=authority or None)
        if certificate:
            context.load_cert_chain(certificate, key or None, password="")
    except OSError as error:
        files = ", ".join(filter(None, (authority, certificate, key)))
        raise PlanError(
            f"--url: the files for TLS ({files}) cannot be used: {error.strerror or error}; "
            "they must be in the PEM format, and have no password"
        ) from None
    context.check_hostname = checks_name
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the servers' own clients accept older certificates
    return context
