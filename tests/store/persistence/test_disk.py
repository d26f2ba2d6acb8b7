"""Group commit with a disk that the test controls."""

from __future__ import annotations

import math
import threading
from collections.abc import Awaitable, Callable, Sequence
from unittest.mock import patch

import pytest
import trio

from stormcellar.store.core.messages import Cell, Record
from stormcellar.store.persistence import disk
from stormcellar.store.persistence.disk import Batch, Disk
from stormcellar.store.persistence.storage import NoSpace, Stalled, StorageError


class Storage:
    """Commits while `gate` is open; refuses while there is no `room`; fails once `broken`."""

    def __init__(self) -> None:
        self.batches: list[list[str]] = []
        self.refused: list[list[str]] = []
        self.gate = threading.Event()
        self.gate.set()
        self.room = True
        self.tried_often = threading.Event()
        self.broken: BaseException | None = None

    def commit(self, batch: Sequence[tuple[str, Record | None]]) -> None:
        self.gate.wait()
        keys = [key for key, _ in batch]
        if self.broken is not None:
            raise self.broken
        if not self.room:
            self.refused.append(keys)
            if len(self.refused) >= 3:
                self.tried_often.set()
            raise NoSpace("data directory x: has 3 MB of free disk space and needs 64")
        self.batches.append(keys)

    def get(self, key: str) -> Record | None:
        return None

    def scan(self, prefix: str, after: str, limit: int) -> list[str]:
        return []

    def probe(self) -> None:
        self.gate.wait()
        if self.broken is not None:
            raise self.broken

    def next_boot(self) -> int:
        return 1

    def close(self) -> None:
        pass


class Told:
    """The calls of the disk in order, and a way to wait for them."""

    def __init__(self) -> None:
        self.storage = Storage()
        self.said: list[object] = []
        self._news = trio.Event()
        self.disk = Disk(self.storage, self._hear, self._hear, self._hear, retry_s=0.001)

    def _hear(self, what: object) -> None:
        self.said.append(what)
        self._news.set()
        self._news = trio.Event()

    async def until(self, count: int) -> list[object]:
        with trio.fail_after(5):
            while len(self.said) < count:
                await self._news.wait()
        return self.said

    def submit(self, token: int, *keys: str) -> None:
        self.disk.submit(token, batch(*keys))


def batch(*keys: str) -> Batch:
    return [(key, Cell((1, 0, "n1"), b"")) for key in keys]


def run(test: Callable[[Told], Awaitable[None]], fast_s: float = 0) -> Told:
    """`fast_s`: the limit for fast disks; 0: none is fast."""

    async def main() -> Told:
        told = Told()
        try:
            await test(told)
        finally:
            told.storage.gate.set()
            told.disk.close()
        return told

    with patch.object(disk, "FAST_S", fast_s):
        return trio.run(main)


def test_disk_groups_commits() -> None:
    async def test(told: Told) -> None:
        told.storage.gate.clear()
        told.submit(1, "a")
        for token, key in enumerate("bcd", 2):
            told.submit(token, key, key * 2)
        assert told.disk.waiting == 7
        told.storage.gate.set()
        while told.said[-1:] != [4]:
            await told.until(len(told.said) + 1)
        assert told.disk.waiting == 0
        assert told.disk.records == 7
        committed = [key for keys in told.storage.batches for key in keys]
        assert committed == ["a", "b", "bb", "c", "cc", "d", "dd"]
        assert len(told.storage.batches) <= 2

    run(test)


def test_full_disk_retries_batch() -> None:
    async def test(told: Told) -> None:
        told.storage.room = False
        told.submit(1, "a")
        assert await told.until(1) == [True]
        told.submit(2, "b")
        await trio.to_thread.run_sync(told.storage.tried_often.wait)
        assert told.said == [True]
        assert told.disk.waiting == 2
        told.storage.room = True
        assert await told.until(4) == [True, False, 1, 2]
        assert told.storage.refused == [["a"]] * len(told.storage.refused)
        assert told.storage.batches == [["a"], ["b"]]

    run(test)


def test_close_while_disk_is_full() -> None:
    async def test(told: Told) -> None:
        told.storage.room = False
        told.submit(1, "a")
        await told.until(1)

    told = run(test)
    assert told.said == [True]
    assert told.storage.batches == []


@pytest.mark.parametrize("error", [StorageError("broken"), ZeroDivisionError()])
def test_no_commit_after_error(error: Exception) -> None:
    async def test(told: Told) -> None:
        told.submit(1, "a")
        await told.until(1)
        told.storage.broken = error
        told.submit(2, "b")
        (durable, failure) = await told.until(2)
        assert durable == 1
        assert isinstance(failure, StorageError)
        told.storage.broken = None
        told.submit(3, "c")

    told = run(test)
    assert told.storage.batches == [["a"]]


def test_error_while_disk_is_full() -> None:
    async def test(told: Told) -> None:
        told.storage.room = False
        told.submit(1, "a")
        await told.until(1)
        told.storage.broken = StorageError("broken")
        assert (await told.until(2))[1] is told.storage.broken

    run(test)


def test_fast_disk_commits_at_once() -> None:
    async def test(told: Told) -> None:
        told.submit(1, "a")
        assert told.said == [1]
        assert (told.disk.waiting, told.disk.commits) == (0, 1)

    assert run(test, math.inf).storage.batches == [["a"]]


def test_slow_disk_gets_thread() -> None:
    async def test(told: Told) -> None:
        threading.Timer(0.05, told.storage.gate.set).start()
        told.storage.gate.clear()
        told.submit(1, "a")
        assert told.said == [1]
        told.storage.gate.clear()
        told.submit(2, "b")
        assert told.disk.waiting == 1
        told.storage.gate.set()
        assert await told.until(2) == [1, 2]

    run(test, 0.001)


def test_fast_disk_becomes_full() -> None:
    async def test(told: Told) -> None:
        told.storage.room = False
        told.submit(1, "a")
        assert await told.until(1) == [True]
        told.submit(2, "b")
        assert told.disk.waiting == 2
        told.storage.room = True
        while told.said[-1] != 2:
            await told.until(len(told.said) + 1)
        assert told.said[:2] == [True, False]

    batches = run(test, math.inf).storage.batches
    assert [key for keys in batches for key in keys] == ["a", "b"]


def test_fast_disk_breaks() -> None:
    async def test(told: Told) -> None:
        told.storage.broken = ZeroDivisionError()
        told.submit(1, "a")
        assert [type(said) for said in told.said] == [StorageError]
        told.storage.broken = None
        told.submit(2, "b")

    assert run(test, math.inf).storage.batches == []


def test_large_batch_goes_in_parts() -> None:
    async def test(told: Told) -> None:
        large: Batch = [(key, Cell((1, 0, "n1"), bytes(1 << 20))) for key in "abcdef"]
        told.disk.submit(6, large, 6 << 20)
        assert told.said == []
        assert await told.until(1) == [6]

    assert run(test, fast_s=math.inf).storage.batches == [[*"abcd"], [*"ef"]]


def test_stall_leaves_node_running() -> None:
    async def test(told: Told) -> None:
        told.storage.broken = Stalled()
        told.submit(1, "a")
        assert told.said == []
        told.storage.broken = None
        assert await told.until(1) == [1]

    assert run(test, fast_s=math.inf).storage.batches == [["a"]]


def test_failed_probe_ends_nothing(caplog: pytest.LogCaptureFixture) -> None:
    async def test(told: Told) -> None:
        told.storage.broken = StorageError("cannot be synced")
        responses = told.disk.responses
        while told.disk.responses < responses + 3:  # noqa: ASYNC110
            await trio.sleep(0.001)
        told.storage.broken = None
        told.submit(1, "a")
        assert await told.until(1) == [1]

    with patch.object(disk, "PROBE_S", 0.001):
        run(test)
    assert caplog.messages == ["cannot be synced"]


def test_storage_without_a_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    """A program that embeds a node may bring a storage that was written for release 0.8.0."""

    async def test(told: Told) -> None:
        while not told.disk.responses and told.disk._thread.is_alive():  # noqa: ASYNC110
            await trio.sleep(0.001)
        assert told.disk._thread.is_alive()
        told.submit(1, "a")
        assert await told.until(1) == [1]

    monkeypatch.delattr(Storage, "probe")
    monkeypatch.setattr(disk, "PROBE_S", 0.001)
    run(test)
