"""The login of cashews' manual, which keeps its data in Redis."""

import os

from cashews import cache
from fastapi import FastAPI

cache.setup(os.environ["REDIS_URL"])
app = FastAPI()


@app.post("/users/{user}/sessions/{device}")
async def log_in(user: str, device: str):
    async with cache.transaction():
        await cache.incr(f"sessions_count:{user}")
        await cache.set(f"current_session:{user}", device)


@app.delete("/users/{user}/sessions")
async def log_out(user: str):
    async with cache.transaction():
        await cache.delete(f"sessions_count:{user}")
        await cache.delete(f"current_session:{user}")


@app.get("/users/{user}")
async def show(user: str):
    return await cache.get_many(f"sessions_count:{user}", f"current_session:{user}")
