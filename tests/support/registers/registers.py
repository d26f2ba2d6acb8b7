# registers.py
import json
from pathlib import Path

import trio

from stormcellar.harness.core.interfaces.cluster import Lost, NotSent
from stormcellar.harness.definitions.database.base import Daemon
from stormcellar.store.core.messages import Cas, Done, Failed, Found, Get, Put

SERVER = Path(__file__).with_name("server.py")


class Registers:
    name = "registers"
    role_names = ("first", "other")
    begins_anew = False
    port = 7300

    async def setup(self, site, sites):
        self.first = sites[0].address
        await site.run(["install", "-m", "644", "/dev/stdin", f"{site.home}/server.py"], SERVER.read_bytes())

    def daemons(self, site):
        values = f"{self.data(site)}/values"
        argv = ("python3", f"{site.home}/server.py", site.address, str(self.port), self.first, values)
        return (Daemon("server", argv, log=f"{site.home}/log"),)

    def data(self, site):
        return f"{site.home}/data"

    async def connect(self, site):
        return Session(await site.dial(self.port))

    async def serves(self, site):
        try:
            (await site.dial(self.port)).socket.close()
        except NotSent:
            return False
        return True

    async def roles(self, sites, running):
        names = tuple(site.node for site in sites)
        return {"first": names[:1], "other": names[1:]}

    def logs(self, site):
        return (f"{site.home}/log",)

    async def teardown(self, site):
        pass


class Session:
    def __init__(self, stream):
        self.stream = stream

    async def request(self, body, timeout_s):
        match body:
            case Get(key):
                return Found(1, as_bytes((await self.ask({"key": key}, timeout_s))["held"]))
            case Put(key, value):
                await self.ask({"key": key, "value": value.decode()}, timeout_s)
                return Done(1)
            case Cas(key, expect, value):
                expected = None if expect is None else expect.decode()
                asked = {"key": key, "value": value.decode(), "expect": expected}
                held = (await self.ask(asked, timeout_s))["held"]
                return Done(1) if held == expected else Failed(1, "mismatch", f"it holds {held}")
        raise NotSent(f"registers know no {type(body).__name__}")

    async def ask(self, asked, timeout_s):
        received = b""
        try:
            with trio.fail_after(timeout_s):
                await self.stream.send_all(json.dumps(asked).encode() + b"\n")
                while not received.endswith(b"\n"):
                    more = await self.stream.receive_some()
                    if not more:
                        raise Lost("it hung up")
                    received += more
        except (trio.TooSlowError, trio.BrokenResourceError) as error:
            raise Lost(str(error) or "no answer in time") from None
        return json.loads(received)

    async def close(self):
        await self.stream.aclose()


def as_bytes(text):
    return None if text is None else text.encode()
