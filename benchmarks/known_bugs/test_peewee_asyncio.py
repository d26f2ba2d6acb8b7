"""peewee's asyncio extension, with a real PostgreSQL."""

import asyncio

from playhouse.pwasyncio import AsyncPostgresqlDatabase

from stormcellar import Postgres, Scenario, Service, invariant, operation


class Accounts(Scenario):
    def __init__(self, db_url):
        self.db = AsyncPostgresqlDatabase(db_url, pool_size=2, acquire_timeout=0.5, command_timeout=2)

    async def __aenter__(self):
        async with self.db:
            await self.db.aexecute_sql("CREATE TABLE IF NOT EXISTS entries (transfer text, amount int)")

    async def __aexit__(self, *error):
        await self.db.close_pool()

    @operation
    async def transfer(self, id, random):
        async with self.db, self.db.atomic():
            await self.db.aexecute_sql("INSERT INTO entries VALUES (%s, -1)", [id])
            await asyncio.sleep(random.choice([0, 0.02, 1]))  # for example, a request to another service
            await self.db.aexecute_sql("INSERT INTO entries VALUES (%s, 1)", [id])

    @invariant
    async def transfers_are_whole(self):
        async with self.db:
            halves = await self.db.aexecute_sql(
                "SELECT transfer FROM entries GROUP BY 1 HAVING sum(amount) <> 0"
            )
        assert [id for (id,) in halves.fetchall()] == []


def test_transactions_are_atomic(chaos_run):
    service = Service({"app": Accounts, "db": Postgres()})
    chaos_run(service, faults=["kill:db"], fault_interval=0.5, rate=30)
