import asyncio
from contextlib import asynccontextmanager

import pytest
import trio

from stormcellar.harness.core.interfaces.calls import Undecided
from stormcellar.harness.definitions.database.cancellation import CancelPoint, Order, cancelling


async def steps(sleep, done):
    for number in range(3):
        await sleep(0)
        done.append(number)
    return "finished"


@pytest.mark.parametrize("library", [asyncio, trio])
@pytest.mark.parametrize("number", [1, 2, 3, 4])
def test_cancels_at_chosen_await(library, number):
    done, places = [], []
    sleep = library.sleep

    async def main():
        try:
            return await cancelling(steps(sleep, done), Order(CancelPoint(number, 0), places.append))
        except Undecided as error:
            await sleep(0)  # the task itself is not cancelled
            return str(error)

    result = asyncio.run(main()) if library is asyncio else trio.run(main)
    assert done == list(range(number - 1))
    assert result == ("finished" if number == 4 else f"cancelled at {places[0]}")
    assert all(place.endswith("(steps)") for place in places)


def test_late_cancellation_loses_result():
    async def main():
        future = asyncio.get_running_loop().create_future()
        asyncio.get_running_loop().call_soon(future.set_result, 1)
        with pytest.raises(Undecided):
            await cancelling(future, Order(CancelPoint(1, 60), print))
        return future.result(), asyncio.current_task().cancelling()

    assert asyncio.run(main()) == (1, 0)


def test_other_cancellation_passes():
    async def main():
        async with asyncio.timeout(0):
            await cancelling(asyncio.Event().wait(), Order(CancelPoint(2, 0), print))

    with pytest.raises(TimeoutError):
        asyncio.run(main())


def test_place_is_inside_context_manager():
    @asynccontextmanager
    async def connection():
        await asyncio.sleep(1)
        yield

    async def query():
        async with connection():
            pass

    with pytest.raises(Undecided, match=r"\(connection\)$"):
        asyncio.run(cancelling(query(), Order(CancelPoint(1, 0), print)))
