"""Group commit: a commit costs about the same for one record as for hundreds, so batches grow with the load.

The node itself commits to a fast disk: switching to a thread and back takes longer, and messages that
arrive meanwhile are handled together. If the disk hangs, the node does too, and the others find that it has
failed. A slow or full disk gets a thread, which syncs all records that were submitted during the previous
sync. So do large batches, and those that the engine is not ready for. On a full disk, the thread retries the
same batch: nothing is dropped and nothing acknowledged. An idle disk is probed, so that `hang_watch.py` has
something to see.
"""

from __future__ import annotations

import logging
import queue
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final

import trio

from stormcellar.store.core.journal import size_of
from stormcellar.store.core.messages import Record
from stormcellar.store.persistence.storage import NoSpace, Stalled, Storage, StorageError

Batch = list[tuple[str, Record | None]]

FAST_S: Final = 0.01
"""Disks whose commits take longer on average are slow. On a busy machine, half of it may pass until the node
runs again."""
RETRY_S: Final = 0.5
"""The time between two attempts on a full disk."""
STALL_S: Final = 0.02
"""The time between two attempts while the engine catches up."""
PROBE_S: Final = 5.0
"""A disk that has had nothing to commit for so long is probed."""
FAST_BYTES_MAX: Final = 512 << 10
"""The most that the node commits itself."""
COMMIT_BYTES: Final = 4 << 20
"""A commit ends with the record that reaches this size, because the engine copies it under Python's lock."""

_log = logging.getLogger(__name__)


class Disk:
    """Commits to `storage` in order. Calls `durable(token)`, `full(whether)` and `failed(error)` in the trio
    thread, and commits nothing after `failed`."""

    def __init__(
        self,
        storage: Storage,
        durable: Callable[[int], None],
        full: Callable[[bool], None],
        failed: Callable[[StorageError], None],
        retry_s: float = RETRY_S,
    ) -> None:
        self._storage = storage
        self._durable = durable
        self._full = full
        self._failed = failed
        self._retry_s = retry_s
        self._submitted = 0
        self._mean_s = 0.0
        """The moving average of the times of commits."""
        self._is_full = False
        self._is_probing = False
        self._probe_fails = False
        self.commits = 0
        self.records = 0
        self.responses = 0
        """Counts the commits, probes and refusals for lack of space, which show that the disk lives."""
        self.blocks_node = False
        """Whether the node's own thread is in a commit."""
        self._closing = threading.Event()
        self._queue: queue.SimpleQueue[tuple[int, Batch] | None] = queue.SimpleQueue()
        self._trio = trio.lowlevel.current_trio_token()
        self._thread = threading.Thread(target=self._run, name="disk", daemon=True)
        self._thread.start()

    @property
    def waiting(self) -> int:
        """The number of submitted records that are not durable yet."""
        return self._submitted - self.records

    @property
    def is_busy(self) -> bool:
        return self._submitted > self.records or self._is_probing

    def submit(self, token: int, batch: Batch, size_bytes: int = 0) -> None:
        """Commits `batch`, which the caller must not change afterwards. `token` is that of its last
        record, and `size_bytes` is the approximate size of all records that are not durable yet."""
        is_idle = not self.is_busy
        is_quick = self._mean_s < FAST_S and size_bytes <= FAST_BYTES_MAX
        self._submitted += len(batch)
        self.blocks_node = is_idle and is_quick
        try:
            is_durable = self.blocks_node and self._try(batch)
        except BaseException as error:  # nothing may be acknowledged after any error
            self._queue.put(None)
            self._failed(_storage_error(error))
            return
        finally:
            self.blocks_node = False
        if is_durable:
            self._durable(token)
        else:
            self._queue.put((token, batch))

    def close(self) -> None:
        """Commits all submitted records, unless the disk is full or stalled, and ends the thread."""
        self._closing.set()
        self._queue.put(None)
        self._thread.join()

    def _run(self) -> None:
        try:
            while (first := self._next()) is not None:
                token, batch, more = self._gather(*first)
                try:
                    if not self._commit(batch):
                        return
                except BaseException as error:
                    self._trio.run_sync_soon(self._failed, _storage_error(error))
                    return
                self._trio.run_sync_soon(self._durable, token)
                if not more:
                    return
        except trio.RunFinishedError:
            pass  # trio has ended

    def _next(self) -> tuple[int, Batch] | None:
        """Waits for the next submission, and probes the disk meanwhile."""
        while True:
            responses = self.responses
            try:
                return self._queue.get(timeout=PROBE_S)
            except queue.Empty:
                if self.responses == responses and not self.is_busy:
                    self._probe()

    def _probe(self) -> None:
        """A failed probe has lost nothing, so only a commit can end the node."""
        self._is_probing = True
        try:
            if hasattr(self._storage, "probe"):  # a program's own storage may be older than this method
                self._storage.probe()
            self._probe_fails = False
        except StorageError as error:
            if not self._probe_fails:
                _log.warning("%s", error)
            self._probe_fails = True
        self.responses += 1
        self._is_probing = False

    def _commit(self, batch: Batch) -> bool:
        """Retries until there is room; false if the disk is closed before."""
        for part in _parts(batch):
            while not self._try(part):
                if self._closing.wait(self._retry_s if self._is_full else STALL_S):
                    return False
        return True

    def _try(self, batch: Batch) -> bool:
        """Commits `batch` unless the disk is full or the engine has stalled."""
        start = time.monotonic()
        try:
            self._storage.commit(batch)
        except Stalled:
            return False
        except NoSpace as error:
            self.responses += 1
            if not self._is_full:
                _log.warning("%s; writes wait", error)
                self._report_full(True)
            return False
        self._mean_s += (time.monotonic() - start - self._mean_s) / 8
        self.responses += 1
        self.commits += 1
        self.records += len(batch)
        if self._is_full:
            self._report_full(False)
        return True

    def _report_full(self, is_full: bool) -> None:
        self._is_full = is_full
        self._trio.run_sync_soon(self._full, is_full)

    def _gather(self, token: int, batch: Batch) -> tuple[int, Batch, bool]:
        """The waiting records that fill a commit, their last token, and whether more may follow."""
        size = _size_of(batch)
        while size < COMMIT_BYTES:
            try:
                waiting = self._queue.get_nowait()
            except queue.Empty:
                break
            if waiting is None:
                return token, batch, False
            token = waiting[0]
            batch += waiting[1]
            size += _size_of(waiting[1])
        return token, batch, True


def _size_of(batch: Batch) -> int:
    return sum([len(key) + size_of(record) for key, record in batch])


def _parts(batch: Batch) -> Iterator[Batch]:
    """Cuts `batch` into commits."""
    start = size = 0
    for end, (key, record) in enumerate(batch, 1):
        size += len(key) + size_of(record)
        if size >= COMMIT_BYTES or end == len(batch):
            yield batch[start:end]
            start, size = end, 0


def _storage_error(error: BaseException) -> StorageError:
    return error if isinstance(error, StorageError) else StorageError(f"a commit ended by {error!r}")
