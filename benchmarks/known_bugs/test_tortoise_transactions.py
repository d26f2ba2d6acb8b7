"""Tortoise ORM's transactions, with a real PostgreSQL."""

import asyncio
import time

from tortoise import Tortoise, fields
from tortoise.models import Model
from tortoise.transactions import in_transaction

from stormcellar import Postgres, Scenario, Service, eventually, invariant, operation


class Entry(Model):
    amount = fields.IntField()


class Accounts(Scenario):
    def __init__(self, db_url):
        self.url = f"{db_url.replace('postgresql', 'asyncpg')}?maxsize=2&timeout=2&command_timeout=2"

    async def __aenter__(self):
        await Tortoise.init(db_url=self.url, modules={"models": [__name__]})
        await Tortoise.generate_schemas()

    async def __aexit__(self, *error):
        await Tortoise.close_connections()

    @operation
    async def transfer(self):
        async with in_transaction():
            await Entry.create(amount=-1)
            await Entry.create(amount=1)

    @invariant
    async def transfers_are_whole(self):
        assert sum(await Entry.all().values_list("amount", flat=True)) == 0

    @eventually(within="30s")
    async def both_connections_work(self):
        queries = [Tortoise.get_connection("default").execute_query("SELECT pg_sleep(0.3)") for _ in range(2)]
        began = time.monotonic()
        await asyncio.gather(*queries)
        assert time.monotonic() - began < 0.6, "the queries ran one after the other"


def test_transactions_are_atomic(chaos_run):
    chaos_run(Service({"app": Accounts, "db": Postgres()}))
