"""httpcore's connection pools, with the web server of the standard library."""

import sys

import httpcore

from stormcellar import Scenario, Service, operation

WEB = [sys.executable, "-m", "http.server", "--bind", "{host}", "--protocol", "HTTP/1.1", "{port}"]
TIMEOUTS = {"timeout": {"pool": 0.3, "connect": 0.5, "read": 0.5, "write": 0.5}}


class Pool(Scenario):
    def __init__(self, web):
        self.url, self.pool = f"http://{web}/", httpcore.ConnectionPool(max_connections=1)

    @operation(reads=True)
    def head(self):
        assert self.pool.request("HEAD", self.url, extensions=TIMEOUTS).status == 200


def test_pool_recovers(chaos_run):
    chaos_run(Service({"app": Pool, "web": WEB}))


class AsyncPool(Scenario):
    def __init__(self, web):
        self.url, self.pool = f"http://{web}/", httpcore.AsyncConnectionPool(max_connections=1)

    @operation(reads=True)
    async def head(self):
        assert (await self.pool.request("HEAD", self.url, extensions=TIMEOUTS)).status == 200


def test_async_pool_recovers(chaos_run):
    chaos_run(Service({"app": AsyncPool, "web": WEB}))
