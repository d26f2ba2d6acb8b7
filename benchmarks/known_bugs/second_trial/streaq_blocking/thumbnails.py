"""A worker of streaQ, whose task calls a blocking library."""

import os
import time

from redis import Redis, RedisError
from streaq import Worker

URL = os.environ["REDIS_URL"]
worker = Worker(redis_url=URL, idle_timeout=10)
redis = Redis.from_url(URL, socket_timeout=2, decode_responses=True)


@worker.task(max_tries=None)
async def shrink(picture: str, seconds: float) -> None:
    time.sleep(seconds)  # noqa: ASYNC251  The library blocks.
    while True:
        try:
            redis.sadd("thumbnails", picture)
            return
        except RedisError:
            time.sleep(1)  # noqa: ASYNC251
