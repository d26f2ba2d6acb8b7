"""SQLAlchemy's asyncio engine on SQLite, shared by tasks."""

from sqlalchemy import text
from sqlalchemy.ext.asyncio import create_async_engine

from stormcellar import Scenario, eventually, invariant, operation


class Accounts(Scenario):
    def __init__(self, data):
        url = f"sqlite+aiosqlite:///{data}/db"
        self.engine = create_async_engine(url, pool_size=2, max_overflow=0, pool_timeout=0.5)

    async def __aenter__(self):
        async with self.engine.begin() as db:
            await db.execute(text("CREATE TABLE IF NOT EXISTS entries (amount)"))

    async def __aexit__(self, *error):
        await self.engine.dispose()

    @operation
    async def transfer(self):
        async with self.engine.begin() as db:
            await db.execute(text("INSERT INTO entries VALUES (-1)"))
            await db.execute(text("INSERT INTO entries VALUES (1)"))

    @invariant
    async def transfers_are_whole(self):
        async with self.engine.connect() as db:
            assert await db.scalar(text("SELECT total(amount) FROM entries")) == 0

    @eventually(within="10s")
    async def no_connection_is_left_in_use(self):
        assert self.engine.pool.checkedout() == 0


def test_transactions_and_pool(chaos_run):
    chaos_run(Accounts)
