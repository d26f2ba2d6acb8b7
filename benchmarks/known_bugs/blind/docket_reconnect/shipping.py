"""The tasks of a Docket worker."""

import os

from docket import ExponentialRetry
from redis.asyncio import Redis


async def ship(order: str, retry: ExponentialRetry = ExponentialRetry(attempts=100)):  # noqa: B008
    async with Redis.from_url(os.environ["DOCKET_URL"], socket_timeout=5) as redis:
        await redis.sadd("shipped", order)


tasks = [ship]
