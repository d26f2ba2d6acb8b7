"""Cancels `async` operations at an `await`, as a timeout or a client that leaves would in production.

The clients decide which operations are cancelled, and where (`Cancellations`). The decision travels with the
operation to the place where its coroutine runs, which may be inside a node, and `cancelling` carries it out.
"""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections import Counter
from collections.abc import Awaitable, Callable, Generator, Iterable
from os.path import basename
from random import Random
from types import coroutine
from typing import Any, Final, NamedTuple

from stormcellar.harness.core.interfaces.calls import Undecided
from stormcellar.harness.core.interfaces.cluster import Evidence, listed

AWAITS_EXPONENT: Final = 3.5
"""The most `await`s that an operation passes before it is cancelled, as a power of 2."""
DELAY_EXPONENTS: Final = (-4.5, -1)
"""The delay of a cancellation that does not come at once is ten to the power of this many seconds."""
PATIENT_S: Final = 1.0
"""Half of the delays are this long instead, so that they also reach the end of a wait in a long queue."""
PLACES_SHOWN: Final = 3
NO_AWAITS: Final = "only async operations that really wait can be cancelled; if there are some, raise --rate"


class CancelPoint(NamedTuple):
    """An operation is cancelled when it has waited for the `number`th time, for `delay_s`. Under asyncio that
    is at the latest when the awaited result is ready, which is the moment that loses it."""

    number: int
    delay_s: float


class Order(NamedTuple):
    """`report` gets the file and line at which the operation was cancelled."""

    point: CancelPoint
    report: Callable[[str], None]


class _Current(threading.local):
    order: Order | None = None


current: Final = _Current()
"""The order for the operation that this thread is calling, for a function that passes it on to a node."""


class Cancellations:
    """The fault `cancel`, while it is in force."""

    def __init__(self) -> None:
        self._nodes: tuple[str, ...] = ()
        self._fraction = 0.0
        self._seed = 0
        self._seen = Counter[str]()
        self._places: list[str] = []

    def begin(self, nodes: Iterable[str], fraction: float, seed: int) -> Evidence:
        self._nodes, self._fraction, self._seed = tuple(nodes), fraction, seed
        self._seen, self._places = Counter(), []
        return Evidence(False, "")

    def end(self) -> Evidence:
        nodes, self._nodes = self._nodes, ()
        if not nodes:
            return Evidence(False, "nothing to undo")
        counted = f"{len(self._places)} of {self._seen.total()} operations were cancelled"
        if not self._places:
            return Evidence(False, counted, remedy=NO_AWAITS)
        places = [f"{count} at {place}" for place, count in Counter(self._places).most_common(PLACES_SHOWN)]
        return Evidence(True, f"{counted}: {listed(places)}")

    def order(self, node: str, operation: str) -> Order | None:
        """Decides about the next operation at this node. The decision depends on the operation's name and
        key, and not on the other operations, so that it stays the same when shrinking leaves them out."""
        if node not in self._nodes:
            return None
        self._seen[operation] += 1
        rng = Random(f"{self._seed} {operation} {self._seen[operation]}")
        if rng.random() >= self._fraction:
            return None
        delay_s = 10 ** rng.uniform(*DELAY_EXPONENTS) if rng.random() < 0.5 else 0.0
        number = int(2 ** rng.uniform(0, AWAITS_EXPONENT))
        if delay_s and rng.random() < 0.5:
            delay_s = PATIENT_S
        return Order(CancelPoint(number, delay_s), self._places.append)


async def cancelling(awaitable: Awaitable[Any], order: Order) -> Any:
    """Awaits it under asyncio or trio, and cancels it as ordered. Raises `Undecided` if that ends it."""
    try:
        task = asyncio.current_task()
    except RuntimeError:
        task = None
    return await (_under_asyncio(awaitable, order, task) if task else _under_trio(awaitable, order))


async def _under_asyncio(awaitable: Awaitable[Any], order: Order, task: asyncio.Task[Any]) -> Any:
    place, is_cancelled, is_over = "", False, False

    def cancel(_: object = None) -> None:
        nonlocal is_cancelled
        if not (is_cancelled or is_over):
            is_cancelled = True
            order.report(place)
            task.cancel()

    def arrange(awaited: Any) -> None:
        nonlocal place
        if place:
            return
        place = _waiting_at(awaitable)
        if asyncio.isfuture(awaited) and order.point.delay_s:
            task.get_loop().call_later(order.point.delay_s, cancel)
            awaited.add_done_callback(cancel)  # it runs before the callback that wakes the task
        else:
            task.get_loop().call_soon(cancel)

    try:
        return await _counting(awaitable, order.point.number, arrange)
    except asyncio.CancelledError:
        if not is_cancelled or task.cancelling() > 1:
            raise
        raise Undecided(f"cancelled at {place}") from None
    finally:
        is_over = True
        if is_cancelled:
            task.uncancel()


async def _under_trio(awaitable: Awaitable[Any], order: Order) -> Any:
    import trio  # a node that holds an object does not need it

    place = ""

    def arrange(_: object) -> None:
        nonlocal place
        place = _waiting_at(awaitable)
        scope.cancel()  # which a shielded wait passes on to a later one

    with trio.CancelScope() as scope:
        return await _counting(awaitable, order.point.number, arrange)
    order.report(place)
    raise Undecided(f"cancelled at {place}")


@coroutine
def _counting(
    awaitable: Awaitable[Any], number: int, arrange: Callable[[Any], None]
) -> Generator[Any, Any, Any]:
    """Like `await`, but calls `arrange` with what the coroutine yields when it waits for the `number`th
    time, and each time after that."""
    steps = awaitable.__await__()
    resume: Callable[[Any], Any] = steps.send
    value: Any = None
    while True:
        try:
            awaited = resume(value)
        except StopIteration as end:
            return end.value
        if (number := number - 1) <= 0:
            arrange(awaited)
        try:
            resume, value = steps.send, (yield awaited)
        except BaseException as error:
            resume, value = steps.throw, error


def _waiting_at(awaitable: Any) -> str:
    """The innermost line at which a coroutine waits, outside of the event loop's own library."""
    place = "an await"
    while (frame := getattr(awaitable, "cr_frame", None) or getattr(awaitable, "ag_frame", None)) is not None:
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package not in ("asyncio", "trio", "anyio", "contextlib", "stormcellar"):
            place = f"{basename(frame.f_code.co_filename)}:{frame.f_lineno} ({frame.f_code.co_name})"
        awaitable = awaitable.ag_await if inspect.isasyncgen(awaitable) else awaitable.cr_await
        if package == "contextlib":  # nothing else leads to the generator of an `asynccontextmanager`
            awaitable = getattr(frame.f_locals.get("self"), "gen", awaitable)
    return place
