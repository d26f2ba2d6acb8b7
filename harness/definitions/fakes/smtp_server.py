"""Serves one connection to a `FakeSmtp`, with aiosmtpd."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

from aiosmtpd.smtp import SMTP, AuthResult, Envelope, Session

from stormcellar.harness.definitions.fakes.description import RunningFake
from stormcellar.harness.definitions.fakes.http_server import TLS_HANDSHAKE, SpeaksTls
from stormcellar.harness.definitions.fakes.messages import Email

# aiosmtpd warns of its own use of this attribute at every login.
logging.getLogger("mail.log").addFilter(lambda record: "Session.login_data" not in str(record.msg))


class SmtpConnection(SMTP):
    """It is its own handler. With `offers_tls` it accepts STARTTLS, but continues in plain text, as simulated
    programs do when they talk to a fake."""

    def __init__(
        self, running: RunningFake, failed: Callable[[BaseException], None], offers_tls: bool
    ) -> None:
        self._running, self._failed, self._offers_tls = running, failed, offers_tls
        self._expects_handshake = True
        super().__init__(
            self,
            hostname=running.name,
            ident="ESMTP",
            enable_SMTPUTF8=True,
            auth_require_tls=False,
            authenticator=lambda *login: AuthResult(success=True),
        )

    def data_received(self, data: bytes) -> None:
        if self._expects_handshake and data.startswith(TLS_HANDSHAKE):
            self._failed(SpeaksTls())
        self._expects_handshake = False
        super().data_received(data)

    async def handle_EHLO(
        self, server: Any, session: Session, envelope: Envelope, name: str, lines: list[str]
    ) -> list[str]:
        session.host_name = name
        return [lines[0], *["250-STARTTLS"] * self._offers_tls, *lines[1:]]

    async def smtp_STARTTLS(self, arg: str) -> None:
        self._expects_handshake = True
        await self.push("220 Ready to start TLS" if self._offers_tls else "454 TLS not available")

    async def handle_DATA(self, server: Any, session: Session, envelope: Envelope) -> str:
        data = envelope.original_content or b""
        self._running.messages.append(Email(envelope.mail_from or "", tuple(envelope.rcpt_tos), data))
        return "250 OK"
