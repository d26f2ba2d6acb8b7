"""The certificates of a running node: it warns before they end, and takes new ones without a restart."""

from __future__ import annotations

import logging
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import trio

from stormcellar.store.logs import event
from stormcellar.store.net.tls import Tls, check_own_certificate, take_over

DAYS_TO_RENEW: Final = 30
"""With fewer days left, the node warns."""
WARN_EVERY_S: Final = 3600

_log = logging.getLogger(__name__)


class NodeCertificates:
    """The files of `node`, from which it has its `security`. Raises `SecurityError`."""

    def __init__(self, node: str, cert: Path, key: Path, ca: Path) -> None:
        self._node = node
        self._cert, self._key, self._ca = cert, key, ca
        self.security, self._ends, self._ending_file = self._load()

    def status(self) -> dict[str, int]:
        """The Unix time at which the certificate ends, or its authority if that comes first."""
        return {"certificate_ends_s": int(self._ends.timestamp())}

    def reload(self) -> None:
        """Uses the present files for new connections. If they are unusable, it logs why, and keeps the old
        ones."""
        try:
            security, ends, ending_file = self._load()
            check_own_certificate(security)
        except Exception as error:  # cryptography has many kinds, and no file may stop a running node
            event(_log, logging.ERROR, "certificates-not-reloaded", reason=str(error))
            return
        take_over(self.security, security)
        self._ends, self._ending_file = ends, ending_file
        event(_log, logging.INFO, "certificates-reloaded", ends=ends.isoformat())
        self._warn_if_ending()

    async def keep_warning(self) -> None:
        while True:
            self._warn_if_ending()
            await trio.sleep(WARN_EVERY_S)

    def _warn_if_ending(self) -> None:
        days = (self._ends - datetime.now(UTC)).days
        if days < DAYS_TO_RENEW:
            file, ends = str(self._ending_file), self._ends.isoformat()
            event(_log, logging.WARNING, "certificate-ends", file=file, days=days, ends=ends)

    def _load(self) -> tuple[Tls, datetime, Path]:
        from stormcellar.store.net import certs  # slow import, needed with TLS only

        security = Tls(self._cert, self._key, self._ca)
        certs.check(self._cert, self._node)
        return security, *certs.earliest_end(self._cert, self._ca)
