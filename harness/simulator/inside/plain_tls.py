"""TLS with a fake, which sends everything in plain text.

A fake has no certificate that a program would trust, because libraries bring their own lists of authorities.
And the simulator must be able to read the requests. So a program that opens TLS to a fake gets this object in
place of an `ssl.SSLObject`, and the fake sees plain HTTP or SMTP.
"""

from __future__ import annotations

import ssl
from typing import Any

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.protocol import FAKES_NETWORK


def is_fake(host: str | bytes | None) -> bool:
    try:
        return kernel.resolve(host).startswith(FAKES_NETWORK)
    except OSError:
        return False


class PlainTls:
    """Has the interface of `ssl.SSLObject`, and passes on all data as they are."""

    server_side = session_reused = False
    session = None

    def __init__(
        self, context: ssl.SSLContext, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, host: str | bytes
    ) -> None:
        self.context = context
        self.server_hostname = host.decode() if isinstance(host, bytes) else host
        self._incoming, self._outgoing = incoming, outgoing

    def read(self, size: int = 1024, buffer: Any = None) -> Any:
        if not (self._incoming.pending or self._incoming.eof):
            raise ssl.SSLWantReadError(ssl.SSL_ERROR_WANT_READ, "The operation did not complete (read)")
        if buffer is None:
            return self._incoming.read(size)
        with memoryview(buffer).cast("B") as view:
            data = self._incoming.read(min(size, view.nbytes) if size > 0 else view.nbytes)
            view[: len(data)] = data
        return len(data)

    def write(self, data: Any) -> int:
        return self._outgoing.write(data)

    def pending(self) -> int:
        return self._incoming.pending

    def getpeercert(self, binary_form: bool = False) -> Any:
        """Some libraries compare the name themselves."""
        name = self.server_hostname
        kind = "IP Address" if name.startswith(FAKES_NETWORK) else "DNS"
        subject = ((("commonName", name),),)
        return b"" if binary_form else {"subject": subject, "subjectAltName": ((kind, name),)}

    def version(self) -> str:
        return "TLSv1.3"

    def cipher(self) -> tuple[str, str, int]:
        return "TLS_AES_256_GCM_SHA384", self.version(), 256

    def get_verified_chain(self) -> list[bytes]:
        return []

    get_unverified_chain = get_verified_chain

    def _nothing(self, *values: Any) -> None:
        return None

    do_handshake = unwrap = compression = shared_ciphers = get_channel_binding = _nothing
    selected_alpn_protocol = selected_npn_protocol = _nothing
