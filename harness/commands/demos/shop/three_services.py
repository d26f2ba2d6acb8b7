"""The shop as three services: this program runs once for each. The stock takes the orders."""

from __future__ import annotations

import asyncio
import sqlite3
import sys

from stormcellar.harness.commands.demos.shop import partial_failures, parts
from stormcellar.harness.commands.demos.shop.partial_failures import RepeatableStep, Saga
from stormcellar.harness.commands.demos.shop.web import serve


async def main(service: str, address: str, database: str, *others: str) -> None:
    """`others`: for the stock, the addresses of payment and shipping."""
    db = sqlite3.connect(database)
    db.row_factory = sqlite3.Row
    db.executescript(parts.TABLES + partial_failures.TABLES)
    if service == "stock":
        async with asyncio.TaskGroup() as tasks:
            saga = Saga(db, tasks, *others)
            saga.recover()
            await serve(address, {"/order": saga.place})
    step = RepeatableStep(db, *{"payment": (parts.charge, parts.refund), "shipping": (parts.ship,)}[service])
    await serve(address, {"/do": step.do, "/undo": step.undo})


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
