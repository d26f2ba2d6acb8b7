"""Stock, payment and shipping: plain functions on a SQLite database, which both programs call.

An order has an `id`, an `item` and a `price`."""

from __future__ import annotations

from sqlite3 import Connection
from typing import Any, Final

Order = dict[str, Any]

PIECES: Final = {"cup": 100_000, "lamp": 15}
TABLES: Final = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;  -- enough as long as only processes crash, and not machines
CREATE TABLE IF NOT EXISTS stock (id, item, pieces);
CREATE TABLE IF NOT EXISTS payments (id, amount);
CREATE TABLE IF NOT EXISTS shipments (id);
"""


class SoldOut(Exception):
    pass


def reserve(db: Connection, order: Order) -> None:
    (taken,) = db.execute("SELECT total(pieces) FROM stock WHERE item = :item", order).fetchone()
    if taken == PIECES[order["item"]]:
        raise SoldOut
    db.execute("INSERT INTO stock VALUES (:id, :item, 1)", order)


def release(db: Connection, order: Order) -> None:
    db.execute("INSERT INTO stock VALUES (:id, :item, -1)", order)


def charge(db: Connection, order: Order) -> None:
    db.execute("INSERT INTO payments VALUES (:id, :price)", order)


def refund(db: Connection, order: Order) -> None:
    db.execute("INSERT INTO payments VALUES (:id, -:price)", order)


def ship(db: Connection, order: Order) -> None:
    db.execute("INSERT INTO shipments VALUES (:id)", order)
