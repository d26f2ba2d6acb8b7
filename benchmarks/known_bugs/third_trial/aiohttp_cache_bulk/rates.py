"""A site that stores whole lists of exchange rates in aiohttp-client-cache's SQLite cache."""

import os

from aiohttp_client_cache.backends.sqlite import SQLiteCache
from fastapi import FastAPI

cache = SQLiteCache(os.environ["CACHE"], "rates")
app = FastAPI()


@app.post("/rates")
async def store(rates: dict[str, str]):
    async with cache.bulk_commit():
        for currency, rate in rates.items():
            await cache.write(currency, rate)


@app.get("/rates/{currency}")
async def show(currency: str):
    return {"rate": await cache.read(currency)}
