"""The shop as a monolith, in which an order is one transaction. Several copies can share its database."""

from __future__ import annotations

import asyncio
import sqlite3
import sys

from stormcellar.harness.commands.demos.shop.parts import TABLES, Order, SoldOut, charge, reserve, ship
from stormcellar.harness.commands.demos.shop.web import serve


async def main(address: str, database: str) -> None:
    db = sqlite3.connect(database)
    while True:
        try:
            db.executescript(TABLES)
            break
        except sqlite3.OperationalError as error:
            if error.sqlite_errorname != "SQLITE_BUSY":
                raise
            await asyncio.sleep(0.01)  # another copy is creating the tables

    async def place(order: Order) -> str:
        try:
            with db:
                db.execute("BEGIN IMMEDIATE")  # so that two copies cannot both sell the last piece
                reserve(db, order)
                charge(db, order)
                ship(db, order)
        except SoldOut:
            return "sold out"
        return "accepted"

    await serve(address, {"/order": place})


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
