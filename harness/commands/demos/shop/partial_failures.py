"""The code that three services need because one of them can fail while the others go on: timeouts, retries
with an idempotency key, compensation, and recovery after a crash."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from sqlite3 import Connection
from typing import Final

from stormcellar.harness.commands.demos.shop.parts import Order, SoldOut, release, reserve
from stormcellar.harness.commands.demos.shop.web import post

TIMEOUT_S: Final = 0.5
"""For one request."""
PATIENCE_S: Final = 2.0
"""For the payment of an order."""
PAUSE_S: Final = 0.1
"""Before the first retry; doubled for each further one, so that retries do not overload a service."""
TABLES: Final = """
CREATE TABLE IF NOT EXISTS orders (id PRIMARY KEY, item, price, state);
CREATE TABLE IF NOT EXISTS steps (id PRIMARY KEY, state);
"""
Step = Callable[[Connection, Order], None]


@dataclass
class RepeatableStep:
    """Carries out a step once, however often it is requested: the order's id is the idempotency key."""

    db: Connection
    step: Step
    compensation: Step | None = None

    async def do(self, order: Order) -> None:
        with self.db:
            if self._state(order):
                print("duplicates", order["id"], flush=True)
            else:
                self.step(self.db, order)
                self.db.execute("INSERT INTO steps VALUES (:id, 'done')", order)

    async def undo(self, order: Order) -> None:
        """Also prevents the step if its request arrives later."""
        with self.db:
            if self.compensation and self._state(order) == "done":
                self.compensation(self.db, order)
                print("refunds", order["id"], flush=True)
            self.db.execute("REPLACE INTO steps VALUES (:id, 'undone')", order)

    def _state(self, order: Order) -> str:
        found = self.db.execute("SELECT state FROM steps WHERE id = :id", order).fetchone()
        return found[0] if found else ""


@dataclass
class Saga:
    """Orders over three services. An order that is not paid in time is cancelled; a paid one is shipped,
    however long that takes. The state of each is on disk, so that a crash only interrupts it.

    `payment`, `shipping`: the addresses of these services."""

    db: Connection
    tasks: asyncio.TaskGroup
    payment: str
    shipping: str

    def recover(self) -> None:
        """Continues the orders that a crash has interrupted."""
        for row in self.db.execute("SELECT * FROM orders WHERE state IN ('reserved', 'paid')").fetchall():
            order = dict(row)
            print("interrupted", order["id"], flush=True)
            self.tasks.create_task(self._ship(order) if order["state"] == "paid" else self._cancel(order))

    async def place(self, order: Order) -> str:
        try:
            with self.db:
                reserve(self.db, order)
                self.db.execute("INSERT INTO orders VALUES (:id, :item, :price, 'reserved')", order)
        except SoldOut:
            return "sold out"
        try:
            async with asyncio.timeout(PATIENCE_S):
                await self._ask(self.payment, "/do", order)
        except TimeoutError:
            self.tasks.create_task(self._cancel(order))
            return "unavailable"
        with self.db:
            self.db.execute("UPDATE orders SET state = 'paid' WHERE id = :id", order)
        self.tasks.create_task(self._ship(order))
        return "accepted"

    async def _ship(self, order: Order) -> None:
        await self._ask(self.shipping, "/do", order)
        with self.db:
            self.db.execute("UPDATE orders SET state = 'shipped' WHERE id = :id", order)

    async def _cancel(self, order: Order) -> None:
        await self._ask(self.payment, "/undo", order)
        with self.db:
            release(self.db, order)
            self.db.execute("UPDATE orders SET state = 'cancelled' WHERE id = :id", order)

    async def _ask(self, service: str, path: str, order: Order) -> None:
        """Repeats the request until it is answered."""
        pause_s = PAUSE_S
        while True:
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    await post(service, path, order)
                return
            except (OSError, EOFError):  # OSError includes the timeout
                print("retries", order["id"], flush=True)
            await asyncio.sleep(pause_s)
            pause_s *= 2
