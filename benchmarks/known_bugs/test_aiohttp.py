"""aiohttp's client with a limit on its connections, and aiohttp's server."""

import aiohttp
from aiohttp import web

from stormcellar import Scenario, Service, operation


class Echo:
    def __init__(self, host):
        self.host = host

    async def __aenter__(self):
        async def echo(request):
            return web.Response(text=request.path)

        self.runner = web.ServerRunner(web.Server(echo))
        await self.runner.setup()
        await web.TCPSite(self.runner, self.host, 8080).start()

    async def __aexit__(self, *error):
        await self.runner.cleanup()


class Client(Scenario):
    def __init__(self, web):
        self.url = f"http://{web.partition(':')[0]}:8080"
        self.session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=1), timeout=aiohttp.ClientTimeout(0.5)
        )

    @operation(reads=True)
    async def get(self, id):
        async with self.session.get(f"{self.url}/{id}") as response:
            assert await response.text() == f"/{id}"


def test_each_caller_gets_its_own_response(chaos_run):
    chaos_run(Service({"app": Client, "web": Echo}, clients=["app"]))
