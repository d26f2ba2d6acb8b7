"""Routes that use the Redis at `REDIS_URL`. With BUG=1, `take` and `join` race."""

import asyncio
import os
from contextlib import nullcontext

import httpx
import pytest
import redis.asyncio
from fastapi import FastAPI
from sqlalchemy import create_engine, text

BUG = bool(os.environ["BUG"])
app, engine = FastAPI(), create_engine("sqlite:///rooms.sqlite3")
blocking = redis.Redis.from_url(os.environ["REDIS_URL"])


def execute(sql):
    with engine.begin() as connection:
        result = connection.execute(text(sql))
        return result.scalar() if result.returns_rows else None


@app.post("/take")
def take():
    with nullcontext() if BUG else blocking.lock("stock", timeout=5, sleep=0.001):
        execute(f"UPDATE items SET stock = {execute('SELECT stock FROM items') - 1}")
    blocking.rpush("jobs", "ship")


@app.post("/join")
async def join(body: dict):
    """It uses no table, and only misses a change of `fill`."""
    key = f"room:{body['room']}"

    async def change(pipeline):
        guests = await pipeline.get(key)
        pipeline.multi()
        pipeline.set(key, max(int(guests), 4))

    async with redis.asyncio.Redis.from_url(os.environ["REDIS_URL"]) as client:
        await client.transaction(change, "unrelated" if BUG else key)


@app.post("/rooms/{room}/fill")
def fill(room: str):
    blocking.incrby(f"room:{room}", 10)


@pytest.mark.parametrize(("path", "room"), [("/take", "hall"), ("/join", "blue"), ("/rooms/red/fill", "red")])
def test_route(path, room):
    execute("DROP TABLE IF EXISTS items")
    execute("CREATE TABLE items (id int PRIMARY KEY, stock int)")
    execute("INSERT INTO items VALUES (1, 9)")
    blocking.flushdb()
    blocking.set(f"room:{room}", 3)
    client = httpx.AsyncClient(transport=httpx.ASGITransport(app))
    assert asyncio.run(client.post(f"http://app{path}", json={"room": room})).is_success
