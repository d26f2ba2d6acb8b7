"""psycopg's asyncio pool, with a real PostgreSQL."""

from psycopg_pool import AsyncConnectionPool, PoolTimeout

from stormcellar import Postgres, Scenario, Service, eventually, operation

TIMEOUTS = {"connect_timeout": 2, "keepalives_idle": 2, "keepalives_interval": 1, "tcp_user_timeout": 5000}


class Pool(Scenario):
    def __init__(self, db_url, **options):
        self.pool = AsyncConnectionPool(
            db_url, min_size=2, timeout=0.5, open=False, kwargs=TIMEOUTS, **options
        )

    async def __aenter__(self):
        await self.pool.open()

    async def __aexit__(self, *error):
        await self.pool.close()

    @operation(reads=True)
    async def select(self, id):
        async with self.pool.connection() as connection:
            cursor = await connection.execute("SELECT %s", [id])
            assert await cursor.fetchone() == (id,)

    @eventually(within="60s")
    async def both_connections_work(self):
        try:
            async with self.pool.connection() as first, self.pool.connection() as second:
                await first.execute("SELECT 1")
                await second.execute("SELECT 1")
        except PoolTimeout:
            raise AssertionError(f"the pool has lost a connection: {self.pool.get_stats()}") from None


def test_pool_keeps_its_connections(chaos_run):
    chaos_run(Service({"app": Pool, "db": Postgres()}))


class CheckingPool(Pool):
    def __init__(self, db_url):
        super().__init__(db_url, check=AsyncConnectionPool.check_connection)


def test_checking_pool_keeps_its_connections(chaos_run):
    chaos_run(Service({"app": CheckingPool, "db": Postgres()}))
