"""Nodes in this process whose disks hang, and then continue."""

from __future__ import annotations

import json
import math
import threading
import time
from http.client import HTTPConnection

import pytest
import trio

from stormcellar.store.net.address import Address
from stormcellar.store.persistence import disk, hang_watch
from stormcellar.store.persistence.storage import NoSpace, Stalled
from stormcellar.store.web.routes import DISK_HANGS
from tests.support.runtimes import HUNG_S, Nodes, in_a_thread


@pytest.fixture
def nodes(monkeypatch):
    monkeypatch.setattr(hang_watch, "LOOK_S", 0.002)
    return Nodes(1, http=True)


def ask(address: Address, method: str, target: str) -> tuple[int, bytes]:
    connection = HTTPConnection(*address, timeout=HUNG_S)
    try:
        connection.request(method, target)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def wait_for_health(address: Address, why: str) -> None:
    while True:
        try:
            status, body = ask(address, "GET", "/healthz")
        except ConnectionError:  # the stand-in closes its connections when the node continues
            continue
        if json.loads(body).get("why") == why:
            assert status == (503 if why else 200)
            return
        time.sleep(0.005)


def test_disk_of_idle_node_hangs(nodes, monkeypatch):
    monkeypatch.setattr(disk, "PROBE_S", 0.005)
    address, gate = nodes.http["n1"], nodes.disks["n1"].gate
    with in_a_thread(nodes):
        wait_for_health(address, "")
        gate.clear()
        wait_for_health(address, DISK_HANGS)
        assert b"stormcellar_disk_hangs 1.0" in ask(address, "GET", "/metrics")[1]
        assert ask(address, "PUT", "/kv/k?timeout_ms=20")[0] in (503, 504)
        gate.set()
        wait_for_health(address, "")


def test_node_is_stuck_in_commit(nodes, monkeypatch):
    monkeypatch.setattr(disk, "PROBE_S", HUNG_S)
    address, commit = nodes.http["n1"], nodes.disks["n1"].commit
    is_stuck, gate, statuses = threading.Event(), threading.Event(), []

    def hanging_commit(batch):
        if any(key.endswith("/k") for key, _ in batch):
            is_stuck.set()
            gate.wait()
        commit(batch)

    nodes.disks["n1"].commit = hanging_commit
    writer = threading.Thread(
        target=lambda: statuses.append(ask(address, "PUT", "/kv/k?timeout_ms=60000")[0])
    )
    with in_a_thread(nodes):
        wait_for_health(address, "")
        disk.FAST_S = math.inf  # `running` restores it
        while nodes.runtimes["n1"]._disk.is_busy:  # afterwards, the node commits everything itself
            time.sleep(0.005)
        writer.start()
        is_stuck.wait()
        try:
            wait_for_health(address, DISK_HANGS)
            assert (ask(address, "PUT", "/kv/other")[0], statuses) == (503, [])
        finally:
            gate.set()
        writer.join()
        wait_for_health(address, "")
        assert statuses == [204]


@pytest.mark.parametrize(("refusal", "hangs"), [(Stalled, True), (NoSpace, False)])
async def test_disk_that_keeps_refusing(refusal, hangs, monkeypatch):
    """The engine stalls for ever if its own threads hang, whereas a full disk still responds."""
    attempts = threading.Semaphore(0)

    class Refusing:
        def commit(self, batch):
            attempts.release()
            raise refusal

    def look(timeout_s):
        """Comes after a whole further attempt, instead of after a time."""
        while attempts.acquire(blocking=False):
            pass
        attempts.acquire()
        attempts.acquire()
        return next(looks, None) is None

    monkeypatch.setattr(disk, "STALL_S", 0.001)
    monkeypatch.setattr(hang_watch, "LOOK_S", 0.001)
    looks = iter(range(hang_watch.LOOKS + 1))
    refused = disk.Disk(Refusing(), print, lambda is_full: None, print, retry_s=0.001)
    refused.submit(1, [("k", None)])
    watch = hang_watch.HangWatch(refused, lambda: None)
    watch._closing.wait = look
    await trio.to_thread.run_sync(watch._thread.join)
    assert watch.hangs == hangs
    refused.close()
