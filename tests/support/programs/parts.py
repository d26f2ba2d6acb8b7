"""A node of two programs, for `Parts`: `store` keeps numbers, and `web` asks it by datagrams.

Arguments: prepare | store PORT | web HOST PORT STORE_PORT."""

import asyncio
import json
import os
import signal
import sys
from pathlib import Path
from typing import Any, ClassVar

KEPT = Path("data/numbers")


class Store(asyncio.DatagramProtocol):
    numbers: ClassVar[dict[str, int]] = json.loads(KEPT.read_text()) if KEPT.exists() else {}

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def datagram_received(self, data: bytes, address: Any) -> None:
        number, key, value = json.loads(data)
        if value is not None:
            self.numbers[key] = value
            KEPT.write_text(json.dumps(self.numbers))
        self.transport.sendto(json.dumps([number, self.numbers.get(key)]).encode(), address)


class Asking(asyncio.DatagramProtocol):
    waiting: ClassVar[dict[int, asyncio.Future[Any]]] = {}

    def datagram_received(self, data: bytes, address: Any) -> None:
        number, value = json.loads(data)
        if number in self.waiting:
            self.waiting.pop(number).set_result(value)


async def store(port: str) -> None:
    loop = asyncio.get_running_loop()
    await loop.create_datagram_endpoint(Store, local_addr=("127.0.0.1", int(port)))
    await asyncio.Event().wait()


async def web(host: str, port: str, store_port: str) -> None:
    loop = asyncio.get_running_loop()
    transport, asking = await loop.create_datagram_endpoint(
        Asking, remote_addr=("127.0.0.1", int(store_port))
    )
    ended, count = asyncio.Event(), 0
    loop.add_signal_handler(signal.SIGTERM, ended.set)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal count
        while line := await reader.readline():
            count += 1
            asking.waiting[count] = loop.create_future()
            transport.sendto(json.dumps([count, *json.loads(line)]).encode())
            answer = await asyncio.wait_for(asking.waiting[count], 1)
            writer.write(json.dumps([answer, os.environ["GREETING"]]).encode() + b"\n")
            await writer.drain()

    async with await asyncio.start_server(serve, host, int(port)):
        await ended.wait()


if __name__ == "__main__":
    part, *rest = sys.argv[1:]
    if part == "prepare":
        KEPT.write_text("{}")
    else:
        asyncio.run({"store": store, "web": web}[part](*rest))
