"""Which keys of Redis are the short locks of idle workers."""

import pytest

from stormcellar.harness.statements.idle_locks import IdleLocks
from tests.support.steps import step

MS = 1_000_000


class Worker:
    """Sends a step each millisecond."""

    def __init__(self):
        self.locks, self.now_ns = IdleLocks(), 0

    def send(self, text, result, shape=None, is_idle=True):
        self.now_ns += MS
        made = step(f"redis: {text}", result, sender="worker", sent_ns=self.now_ns, answered_ns=self.now_ns)
        made.content.shape = shape or made.shape
        self.locks.note(made, is_idle)

    def take(self, result="OK", is_idle=True):
        self.send("SET poll token NX PX 5000", result, "SET ? NX PX", is_idle)

    def poll(self, times, release="DEL poll", is_idle=True, held_ms=0):
        for _ in range(times):
            self.take(is_idle=is_idle)
            self.now_ns += held_ms * MS
            self.send(release, "1")
            self.now_ns += 500 * MS

    def held(self, after_ms=0, holder="worker", server="cache"):
        return self.locks.held([holder], server, self.now_ns + after_ms * MS)


@pytest.mark.parametrize("release", ["DEL poll", "EVALSHA 1f 1 poll token"])
def test_lock_is_held_until_released(release):
    worker = Worker()
    worker.poll(2, release)
    assert worker.held() == []
    worker.take(is_idle=False)
    assert worker.held(100) == ["poll"]
    assert worker.held(holder="other") == worker.held(server="other") == []
    worker.send(release, "1")
    assert (worker.held(1), worker.held(100)) == (["poll"], [])


def test_abandoned_lock_is_data():
    worker = Worker()
    worker.poll(2)
    worker.take()
    worker.now_ns += 1_000 * MS
    worker.take("nil")
    assert worker.held() == []


@pytest.mark.parametrize(
    "polls", [{"times": 1}, {"is_idle": False}, {"held_ms": 2_000}, {"release": "DEL other"}]
)
def test_other_locks_are_data(polls):
    worker = Worker()
    worker.poll(**{"times": 3} | polls)
    worker.now_ns += 1_000 * MS
    worker.take()
    assert worker.held() == []


def test_renewed_lease_is_data():
    worker = Worker()
    worker.take()
    for _ in range(3):
        worker.take("nil")
        worker.send("EVALSHA 1f 1 poll token", "1")
    worker.now_ns += 1_000 * MS
    worker.take()
    assert worker.held() == []
