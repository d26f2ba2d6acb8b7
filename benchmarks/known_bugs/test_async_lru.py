"""async-lru's cache, whose callers share one call for each key."""

import asyncio

from async_lru import alru_cache

from stormcellar import Scenario, operation


@alru_cache(maxsize=2, ttl=0.05)
async def square(number):
    await asyncio.sleep(0.02)
    return number * number


class Squares(Scenario):
    @operation(reads=True)
    async def look_up(self, random):
        number = random.randrange(3)
        try:
            assert await square(number) == number * number
        except asyncio.CancelledError:
            assert asyncio.current_task().cancelling(), "nobody has cancelled this task"
            raise


def test_callers_are_independent(chaos_run):
    chaos_run(Squares)
