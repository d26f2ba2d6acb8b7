"""persist-queue's queues in SQLite and in files, shared by threads. It promises to survive crashes of the
process, which do not include power failures."""

import os
import threading
from pathlib import Path

from persistqueue import Empty, Queue, SQLiteQueue

from stormcellar import Scenario, eventually, operation


class InSqlite:
    def __init__(self, data):
        self.data, self.queues, self.opening = data, {}, threading.Lock()

    def _queue(self, key):
        with self.opening:
            if key not in self.queues:
                self.queues[key] = SQLiteQueue(f"{self.data}/{key}", multithreading=True)
                self.queues[key].auto_commit = True  # 0.3.0 needs this; 0.2.3 has no such argument
            return self.queues[key]

    def enqueue(self, key, value):
        self._queue(key).put(value)

    def dequeue(self, key):
        try:
            return self._queue(key).get(block=False)
        except Empty:
            return None


def test_sqlite_queue(chaos_run):
    chaos_run(InSqlite, model="unordered-queue", skip_faults=["power"])


class InFiles(Scenario):
    def __init__(self, data):
        self.queue, self.consumer = Queue(f"{data}/queue", chunksize=5, tempdir=data), threading.Lock()
        self.done, self.taken = Path(data, "done"), None
        self.done.mkdir(exist_ok=True)

    @operation
    def put(self, id):
        self.queue.put(id)

    @operation
    def work(self):
        with self.consumer:
            if self.taken or self.queue.qsize():
                self.taken = self.taken or self.queue.get()
                (self.done / self.taken).touch()
                self.taken = None
                self.queue.task_done()

    @eventually(within="5s")
    def each_item_is_done(self, history):
        while self.taken or self.queue.qsize():
            self.work()
        done = os.listdir(self.done)
        for put in history.ok("put"):
            assert put.id in done, put


def test_file_queue(chaos_run):
    chaos_run(InFiles, skip_faults=["power"])
