"""Waiting for locks and losing leases, in virtual time on a model of the nodes."""

from __future__ import annotations

import copy
import json
import math
import pickle
from collections import Counter
from contextlib import suppress
from itertools import count
from random import Random

import msgspec
import pytest
import trio

from stormcellar.store.client import (
    LeaseLost,
    Locked,
    Lost,
    Mismatch,
    NotAdmitted,
    NotSent,
    Operations,
    leases,
    lock_queue,
    locks,
)
from stormcellar.store.client.leases import Lease
from stormcellar.store.client.lock_queue import LockQueue, Place, Ticket
from stormcellar.store.client.loops import TrioLoop
from stormcellar.store.core.messages import Failed, Found, Get, Transact, Transacted, Watched
from tests.support.seeds import seeds


class Model:
    """Linearizable keys that expire only when a request finds them overdue. `writes` are the keys of all
    attempts to change something."""

    def __init__(self):
        self.keys, self.writes, self.is_down = {}, [], False
        self._changes, self._changed, self._revisions = Counter(), trio.Event(), count(1)

    def found(self, key):
        found = self.keys.get(key, Found(0, None))
        if 0 < found.expires_ms <= trio.current_time() * 1000:
            return self._set(key, Found(0, None))
        return found

    def _set(self, key, found):
        self.keys[key] = found
        self._changes[key] += 1
        self._changed.set()
        self._changed = trio.Event()
        return found

    def transact(self, body):
        self.writes.append(body.accesses[0].key)
        after, results = {}, []
        for step in body.accesses:
            held = after.get(step.key) or self.found(step.key)
            match step.verb:
                case "revision" | "expect" if step.value not in (held.value, b"%d" % held.revision):
                    return Failed(0, "mismatch", "")
                case "write" | "append":
                    value = step.value if step.verb == "write" else (held.value or b"") + step.value
                    after[step.key] = Found(0, value, revision=0 if value is None else next(self._revisions))
                case "ttl":
                    expires_ms = math.ceil(trio.current_time() * 1000) + int(step.value)
                    after[step.key] = msgspec.structs.replace(held, expires_ms=expires_ms)
            results.append(b"%d" % held.revision)
        for key, found in after.items():
            self._set(key, found)
        return Transacted(0, tuple(results))

    async def watch(self, body):
        key = body.prefix
        with trio.move_on_after(body.wait_ms / 1000):
            while body.cursor == b"%d" % self._changes[key]:
                await self._changed.wait()
        items = [(key, self.found(key))] if body.cursor not in (b"", b"%d" % self._changes[key]) else []
        return Watched(0, b"%d" % self._changes[key], not body.cursor, tuple(items))


class Client(Operations):
    """Each message takes `delay_s`. A write that has been sent arrives even if its caller is cancelled."""

    def __init__(self, model, delay_s=0.001, skew_s=0.0):
        self.model, self.delay_s, self.loses_responses = model, delay_s, 0
        self.has_joined = False
        self.loop = TrioLoop()
        self.loop.wall = lambda: trio.current_time() + skew_s

    async def request(self, body, timeout_s=5.0):
        with trio.CancelScope(shield=type(body) is Transact):
            await trio.sleep(self.delay_s)
        if self.model.is_down:
            raise NotSent("no node can be reached")
        if type(body) is Transact:
            response = self.model.transact(body)
            self.has_joined |= body.accesses[0].verb == "append"
            if self.loses_responses:
                self.loses_responses -= 1
                raise Lost("no response")
        else:
            response = self.model.found(body.key) if type(body) is Get else await self.model.watch(body)
        await trio.sleep(self.delay_s)
        return response


@pytest.fixture
def model():
    return Model()


def existing(model):
    return [key for key in model.keys if model.found(key).value is not None]


async def take_turns(store, turns, name):
    while True:
        async with store.lock("job"):
            turns.append(name)
            await trio.sleep(0.02)


@pytest.mark.parametrize("delays_s", [(0.001, 0.001), (0.0001, 0.0001, 0.03), (0.001,) * 8])
async def test_waiters_take_turns(model, autojump_clock, delays_s):
    turns = []
    with trio.move_on_after(2):
        async with trio.open_nursery() as nursery:
            for name, delay_s in enumerate(delays_s):
                nursery.start_soon(take_turns, Client(model, delay_s), turns, name)
    counts = [turns.count(name) for name in range(len(delays_s))]
    assert min(counts) >= (max(counts) * 0.7 if len(set(delays_s)) == 1 else 2) > 1
    assert existing(model) == []


async def test_attempts_without_wait_cannot_starve(model, autojump_clock, nursery):
    async def barge():
        while True:
            with suppress(Locked):
                async with Client(model, 0.0001).lock("job", wait_s=0):
                    await trio.sleep(0.02)

    nursery.start_soon(barge)
    await trio.sleep(0.01)
    assert await Client(model, 0.01).lock("job", wait_s=1).acquire()


async def test_waiting_leaves_lock_alone(model, autojump_clock, nursery):
    """Each waiter only renews its ticket, every two seconds."""
    await Client(model).lock("job", 600).acquire()
    for _ in range(3):
        nursery.start_soon(Client(model).lock("job").acquire)
    await trio.sleep(60)
    assert model.writes.count("job") == 1
    assert len(model.writes) <= 1 + 3 * 32


async def take_once(store, turns, name, ttl_s=10):
    async with store.lock("job", ttl_s):
        turns.append(name)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(10))
async def test_waiters_are_served_in_order(model, autojump_clock, monkeypatch, seed):
    """They wait for longer than the queue's own TTL."""
    monkeypatch.setattr(lock_queue, "TTL_MS", 20_000)
    turns, random = [], Random(seed)
    async with trio.open_nursery() as nursery, Client(model).lock("job"):
        for name in range(5):
            delay_s, ttl_s = random.choice([(0.0001, 10), (0.01, 0.5), (0.15, 1), (0.7, 10)])
            nursery.start_soon(take_once, Client(model, delay_s), turns, name, ttl_s)
            await trio.sleep(8 * delay_s)
        await trio.sleep(30)
    assert turns == [0, 1, 2, 3, 4]


@pytest.mark.slow
@pytest.mark.parametrize("delay_s", [0.02, 0.2, 0.7])
async def test_slow_waiter_is_not_passed(model, autojump_clock, nursery, delay_s):
    turns = []
    for name in range(2):
        nursery.start_soon(take_turns, Client(model), turns, name)
    await trio.sleep(0.1)
    slow = Client(model, delay_s)
    nursery.start_soon(take_once, slow, turns, "slow")
    while not slow.has_joined:  # noqa: ASYNC110
        await trio.sleep(0.01)
    before = len(turns)
    await trio.sleep(30 * delay_s)
    assert "slow" in turns[: before + 3]


async def test_crashed_waiters_cost_one_lease(model, autojump_clock):
    store = Client(model)
    for _ in range(20):
        place = Place(store, "job", 2, 5)
        await place.look(1)
        await place.join()
    with pytest.raises(Locked, match="waited longer"):
        await store.lock("job", wait_s=0).acquire()
    with trio.fail_after(2.1):
        await store.lock("job").acquire()
    assert existing(model) == ["job"]


async def test_cancelled_block_keeps_its_lease(model, autojump_clock):
    with trio.move_on_after(1):
        async with Client(model).lock("job", 2) as token:
            with trio.CancelScope(shield=True):
                await trio.sleep(10)
            assert token.is_held
    assert existing(model) == []


@pytest.mark.parametrize(("skew_s", "late_s"), [(0, 0.02), (3600, 1.1), (-3600, 5.1)])
async def test_waiter_notices_expiry_itself(model, autojump_clock, skew_s, late_s):
    await Client(model).lock("job", 12).acquire()
    with trio.fail_after(12 + late_s):
        await Client(model, skew_s=skew_s).lock("job").acquire()


@pytest.mark.parametrize("wait_s", [0, math.inf])
async def test_crashed_waiters_cost_one_pause(model, autojump_clock, wait_s):
    """These are of an earlier release, whose tickets have no leases."""
    store = Client(model)
    for number in range(20):
        await LockQueue(store, "job", 5).join(Ticket(1, b"%016x" % number))
    with trio.fail_after(locks.TURN_S + 0.05):
        await store.lock("job", wait_s=wait_s).acquire()
    assert existing(model) == ["job"]


async def test_impatient_callers_pass_crashed_waiter(model, autojump_clock):
    store = Client(model)
    await LockQueue(store, "job", 5).join(Ticket(1, b"0" * 16))
    for _ in range(2):
        with trio.move_on_after(0.1):
            await store.lock("job").acquire()
    assert existing(model) == ["job"]


async def test_wait_survives_long_outage(model, autojump_clock, nursery):
    async def recover():
        await trio.sleep(100)
        model.is_down = False

    model.is_down = True
    with pytest.raises(NotSent):
        await Client(model).lock("job", wait_s=3).acquire()
    nursery.start_soon(recover)
    assert await Client(model).lock("job").acquire()


async def test_wrong_secret_is_no_outage(model, autojump_clock):
    async def refuse(body, timeout_s):
        raise NotAdmitted("authentication failed")

    store = Client(model)
    store.request = refuse
    with trio.fail_after(60), pytest.raises(NotAdmitted):
        await store.lock("job").acquire()


async def test_lost_response_is_recognized(model, autojump_clock):
    store = Client(model)
    store.loses_responses = 1
    async with store.lock("job") as token:
        assert (token, token.is_held) == (1, True)
    store.loses_responses = 1
    with pytest.raises(Lost):
        await store.lock("job", wait_s=0).acquire()
    assert existing(model) == []


async def test_cancelled_calls_leave_nothing(model, autojump_clock):
    store = Client(model)
    for step in range(30):
        with trio.move_on_after(step * 0.0005):
            async with store.lock("job"):
                await trio.sleep_forever()
        with trio.move_on_after(step * 0.0005):
            async with store.lease() as lease:
                await lease.put("worker", "idle")
                await lease.put("worker", "busy")
                await trio.sleep_forever()
        assert existing(model) == []
    assert set(model.writes) == {"job", "worker"}


@pytest.mark.parametrize("revision", [None, 1])
async def test_put_spares_next_holder(model, autojump_clock, revision):
    store = Client(model)
    first, second = Lease(store, 2, 5), Lease(store, 10, 5)
    await first.put("shard", "first", revision=0)
    await trio.sleep(3)
    await second.put("shard", "second", revision=0)
    with pytest.raises(Mismatch):
        await first.put("shard", "again", revision=0)
    with pytest.raises(LeaseLost):
        await first.put("shard", "again", revision=revision)
    assert (await store.get("shard"), first.is_held, second.is_held) == (b"second", False, True)


async def test_lost_lease_stays_lost(model, autojump_clock):
    lease = Lease(Client(model), 10, 5)
    await lease.put("k", "v")
    assert not await lease.wait_lost(8)
    assert await lease.wait_lost()
    assert model.found("k").value == b"v"
    for late in (lease.renew, lambda: lease.put("k", "v"), lambda: lease.put("other", "v")):
        with pytest.raises(LeaseLost):
            await late()
        assert not lease.is_held


async def test_slow_put_hides_no_loss(model, autojump_clock, nursery):
    store = Client(model)
    lease = Lease(store, 1, 5)
    await lease.put("k", "v")
    store.delay_s = 2

    async def put():
        with suppress(LeaseLost):
            await lease.put("k", "late")

    nursery.start_soon(put)
    assert await lease.wait_lost(1)


async def test_own_puts_do_not_collide(model, autojump_clock):
    async def update(lease):
        for number in range(30):
            await lease.put("k", str(number))

    async with Client(model, 0.007).lease(0.5) as lease, trio.open_nursery() as nursery:
        await lease.put("other", "v")
        for _ in range(2):
            nursery.start_soon(update, lease)
    assert existing(model) == []


async def test_token_reports_loss(model, autojump_clock):
    store = Client(model)
    with pytest.raises(LeaseLost):  # noqa: PT012
        async with store.lock("job") as token:
            assert not await token.wait_lost(30)
            await store.put_if("job", "taken", None)
            assert await token.wait_lost(3)
    assert not token.is_held


@pytest.mark.parametrize(
    "use",
    [
        *(str, repr, hash, json.dumps, msgspec.json.encode, msgspec.msgpack.encode, copy.copy, copy.deepcopy),
        lambda token: (f"{token} {token:04d} {token:x}", b"%d" % token, token + 1, token > 0, {1: 2}[token]),
        lambda token: msgspec.json.encode({token: [token]}),
        lambda token: msgspec.convert(token, int),
        lambda token: pickle.loads(pickle.dumps(token)),
    ],
)
async def test_token_is_an_integer(model, autojump_clock, use):
    async with Client(model).lock("job") as token:
        assert isinstance(token, int)
        assert (use(token), type(use(token))) == (use(1), type(use(1)))


def test_old_module_has_locks():
    assert (leases.Lock, leases.Leader, leases.leader_of) == (locks.Lock, locks.Leader, locks.leader_of)
