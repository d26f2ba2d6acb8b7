"""Connections that take longer to open than an operation may take."""

import pytest
import trio
import trio.testing

from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import NotSent
from stormcellar.harness.core.runner.connection import ATTEMPTS_MAX, ClientConnection, StillConnecting

READ = Call("read", "k")
TIMEOUT_S = 1.0


class Session:
    def __init__(self, cluster):
        self.cluster = cluster
        cluster.open += 1

    async def call(self, call, timeout_s):
        return "value"

    async def close(self):
        self.cluster.open -= 1


class Slow:
    """Each connection takes `takes_s`, and longer the more of them are being opened."""

    def __init__(self, takes_s, load=0.0):
        self.takes_s, self.load = takes_s, load
        self.under_way = self.most = self.begun = self.open = 0

    async def connect(self, node):
        self.begun += 1
        self.under_way += 1
        self.most = max(self.most, self.under_way)
        try:
            await trio.sleep(self.takes_s * (1 + self.load * (self.under_way - 1)))
        finally:
            self.under_way -= 1
        if self.takes_s == 0:
            raise NotSent("refused")
        return Session(self)


def asked(cluster, operations, then=lambda cluster, number: None):
    """The result or the exception of each operation, in virtual time."""

    async def main():
        connection, ended = ClientConnection(cluster, "n1"), []
        for number in range(operations):
            then(cluster, number)
            try:
                ended.append(await connection.call(READ, TIMEOUT_S))
            except Exception as error:
                ended.append(type(error))
        assert not connection.doubtful
        await connection.close()
        await trio.testing.wait_all_tasks_blocked()
        return ended

    return trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


@pytest.mark.parametrize("takes_s", [0.5, 1.5, 4.0, 9.0])
def test_slow_connection_is_used_later(takes_s):
    cluster = Slow(takes_s, load=0.05)
    ended = asked(cluster, 20)
    assert ended[-1] == "value"
    failed = ended.count(StillConnecting)
    assert ended == [StillConnecting] * failed + ["value"] * (20 - failed)
    assert failed <= takes_s * 1.5 + 1
    assert (cluster.open, cluster.under_way) == (0, 0)


def test_attempts_do_not_pile_up():
    cluster = Slow(1e9)
    assert set(asked(cluster, 100)) == {StillConnecting}
    assert cluster.most <= ATTEMPTS_MAX + 1  # one may be ending
    assert cluster.begun < 60
    assert cluster.under_way == 0


def test_lost_attempt_delays_next_ones_little():
    """As after a partition, in which packets are lost."""

    def heals(cluster, number):
        if number == 12:
            cluster.takes_s = 0.01

    cluster = Slow(30.0)
    ended = asked(cluster, 20, heals)
    assert ended[15:] == ["value"] * 5
