"""redis-py's asyncio client, with a real Redis."""

import redis.asyncio as redis

from stormcellar import Redis, Scenario, Service, eventually, operation

TIMEOUTS = {"socket_timeout": 1, "socket_connect_timeout": 1}


class Responses(Scenario):
    def __init__(self, db_url):
        self.redis = redis.from_url(db_url, decode_responses=True, **TIMEOUTS)

    @operation(reads=True)
    async def echo(self, id):
        assert await self.redis.echo(id) == id


def test_each_caller_gets_its_own_response(chaos_run):
    chaos_run(Service({"app": Responses, "db": Redis()}))


class BlockingPool(Responses):
    def __init__(self, db_url):
        pool = redis.BlockingConnectionPool.from_url(
            db_url, max_connections=2, timeout=None, decode_responses=True, **TIMEOUTS
        )
        self.redis = redis.Redis(connection_pool=pool)


def test_blocking_pool_recovers(chaos_run):
    chaos_run(Service({"app": BlockingPool, "db": Redis()}))


class Transactions(Scenario):
    def __init__(self, db_url):
        pool = redis.BlockingConnectionPool.from_url(db_url, max_connections=2, timeout=0.5, **TIMEOUTS)
        self.redis = redis.Redis(connection_pool=pool)

    @operation(reads=True)
    async def read(self):
        async with self.redis.pipeline() as pipeline:
            await pipeline.watch("key")
            await pipeline.get("key")

    @eventually(within="10s")
    async def both_connections_work(self):
        async with self.redis.pipeline() as first, self.redis.pipeline() as second:
            try:
                await first.watch("key")
                await second.watch("key")
            except redis.ConnectionError as error:
                raise AssertionError(f"the pool has lost a connection: {error}") from None


def test_transactions_return_their_connections(chaos_run):
    chaos_run(Service({"app": Transactions, "db": Redis()}))
