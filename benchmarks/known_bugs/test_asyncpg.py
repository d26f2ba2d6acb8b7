"""asyncpg's pool, with a real PostgreSQL."""

import asyncpg

from stormcellar import Postgres, Scenario, Service, eventually, operation


class Pool(Scenario):
    def __init__(self, db_url):
        self.pool = asyncpg.create_pool(db_url, min_size=0, max_size=2, timeout=2, command_timeout=2)

    async def __aenter__(self):
        await self.pool

    async def __aexit__(self, *error):
        self.pool.terminate()

    @operation(reads=True)
    async def select(self, id):
        async with self.pool.acquire(timeout=0.5) as connection:
            assert not connection.is_in_transaction()
            async with connection.transaction():
                assert await connection.fetchval("SELECT $1::text", id) == id

    @eventually(within="60s")
    async def both_connections_work(self):
        try:
            async with self.pool.acquire(timeout=0.3) as first, self.pool.acquire(timeout=0.3) as second:
                await first.execute("SELECT 1")
                await second.execute("SELECT 1")
        except TimeoutError:
            raise AssertionError("the pool has lost a connection") from None


def test_pool_keeps_its_connections(chaos_run):
    chaos_run(Service({"app": Pool, "db": Postgres()}))
