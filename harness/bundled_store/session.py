"""The bundled store on clusters of real nodes: its package on hosts, and its client behind the `Session`
protocol."""

from __future__ import annotations

import sys
from typing import Final, Self

from stormcellar.dialing import Dial, dial
from stormcellar.harness.core.interfaces.cluster import Lost, NotSent
from stormcellar.harness.definitions.database.traits import Package
from stormcellar.store import client
from stormcellar.store.core.messages import Body, Response
from stormcellar.store.net.security import PLAIN, Security

CONNECT_LIMIT_S: Final = 1.0
PACKAGE: Final = Package(
    name="stormcellar.store",
    needs=("trio", "msgspec", "rocksdict", "cryptography", "h11", "lupa", "prometheus-client", "rich"),
    interpreters=(sys.executable, "/opt/stormcellar/bin/python"),
    remedy="run the harness with such a Python, or install stormcellar there in a virtual environment at "
    "/opt/stormcellar",
)
"""A lab's hosts see the harness' own files; provisioned machines have the other interpreter."""


class StoreSession:
    """One connection to one node; implements `Session`."""

    def __init__(self, connection: client.Client) -> None:
        self._connection = connection

    @classmethod
    async def open(
        cls,
        address: tuple[str, int],
        cluster: str,
        security: Security = PLAIN,
        dial: Dial = dial,
        limit_s: float = CONNECT_LIMIT_S,
    ) -> Self:
        """Raises `NotSent` when the node cannot be reached within `limit_s`."""
        host, port = address
        try:
            return cls(await client.Client.open(host, port, cluster, limit_s, security, dial))
        except client.NotSent as error:
            raise NotSent(str(error)) from None

    async def request(self, body: Body, timeout_s: float) -> Response:
        try:
            return await self._connection.request(body, timeout_s)
        except client.NotSent as error:
            raise NotSent(str(error)) from None
        except client.Lost as error:
            await self.close()
            raise Lost(str(error)) from None

    async def close(self) -> None:
        await self._connection.close()
