"""Clients without a timeout, whose calls go on after that of the operation."""

import threading
from concurrent.futures import Future

import pytest
import trio
import trio.testing

from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import Lost, NotSent
from stormcellar.harness.definitions.database.client_session import ClientSession
from stormcellar.harness.definitions.database.function_session import FunctionSession
from stormcellar.harness.definitions.database.late_calls import LATE_MAX, LateCalls
from stormcellar.systems import Client, Node
from tests.support.command import eventually

NODE = Node("n1", "127.0.0.1", 1)


class Hanging(Client):
    """Hangs in the method named by the database's first item, until its second one is set."""

    def wait(self, method):
        hangs, goes_on, seen = self.database
        seen.append(method)
        if hangs == method:
            goes_on.wait()

    def open(self):
        self.wait("open")

    def read(self, key):
        self.wait("read")

    def close(self):
        self.wait("close")


async def ended(call, *arguments):
    try:
        return await call(*arguments)
    except Exception as error:
        return type(error)


def test_late_calls_of_methods_are_limited():
    goes_on, seen, late = threading.Event(), [], LateCalls()

    async def ask():
        client = Hanging(("read", goes_on, seen), NODE, [NODE])
        session = await ClientSession.open(client, lambda: None, 5, late)
        return await session.call(Call("read", "k"), 0)

    async def main():
        outcomes = [await ended(ask) for _ in range(LATE_MAX + 10)]
        assert outcomes == [Lost] * LATE_MAX + [NotSent] * 10
        assert seen.count("open") == LATE_MAX
        goes_on.set()
        await trio.to_thread.run_sync(eventually, lambda: all(call.done() for call in late._calls))
        late.check()

    try:
        trio.run(main)
    finally:
        goes_on.set()


def test_late_calls_of_functions_are_limited():
    goes_on, late, called = threading.Event(), LateCalls(), []
    has_begun = threading.Semaphore(0)

    def read(node, key):
        called.append(key)
        has_begun.release()
        goes_on.wait()

    async def main():
        session = FunctionSession(NODE, {"read": read}, pytest.fail, late)
        outcomes = [await ended(session.call, Call("read", "k"), 0.01) for _ in range(2 * LATE_MAX)]
        assert set(outcomes) == {Lost, NotSent}
        for _ in range(LATE_MAX):  # a thread may only begin after its call was given up
            has_begun.acquire()
        assert LATE_MAX <= len(called) < 1.5 * LATE_MAX

    try:
        trio.run(main)
    finally:
        goes_on.set()


def test_calls_go_on_when_node_answers_again():
    late = LateCalls()

    async def main():
        for _ in range(LATE_MAX):
            late.add(Future())
        with pytest.raises(NotSent):
            late.check()
        await trio.sleep(1.5)
        late.check()
        late.add(Future())
        with pytest.raises(NotSent):
            late.check()
        late.answered()
        late.check()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


def test_client_that_connects_too_late_is_closed():
    goes_on, seen = threading.Event(), []

    async def main():
        client = Hanging(("open", goes_on, seen), NODE, [NODE])
        with trio.move_on_after(0.01):
            await ClientSession.open(client, lambda: None, 5)
        goes_on.set()
        await trio.to_thread.run_sync(eventually, lambda: seen == ["open", "close"])

    trio.run(main)
