"""What large messages do to a simulated link."""

import pytest

from stormcellar.harness.bundled_store.sim.links import QUEUE_BYTES_MAX, SimLink, sending_ns, wire_bytes
from stormcellar.harness.core.world.world import SECOND, World
from stormcellar.store.core.messages import VALUE_BYTES_MAX, Cell, Store, Stored
from stormcellar.store.net import link as real
from stormcellar.store.net.wire import FRAME_BYTES_MAX, WireError, frame

LARGE = Cell((1, 0, "n1"), bytes(VALUE_BYTES_MAX))


def sent(messages, closes=False):
    """The times at which the messages have left, by their numbers."""
    world, left = World(1), {}
    link = SimLink(world, lambda message: left.setdefault(message.rid, world.now))
    for message in messages:
        link.send(message)
    if closes:
        link.close()

    async def wait():
        await world.sleep(10 * SECOND)

    world.complete(wait())
    return left


def test_sizes_match_real_link():
    assert QUEUE_BYTES_MAX == real.BYTES_MAX
    assert wire_bytes(Stored(1)) == len(frame(Stored(1)))


def test_large_message_delays_later_ones():
    large = Store(2, 1, "k", LARGE)
    late = sending_ns(wire_bytes(large))
    assert sent([Stored(1), large, Stored(3)]) == {1: 0, 2: late, 3: late}


def test_full_queue_drops_oldest():
    assert list(sent([Store(number, 1, "k", LARGE) for number in range(70)])) == [0, *range(7, 70)]


def test_crash_loses_the_queue():
    assert sent([Store(1, 1, "k", LARGE), Stored(2)], closes=True) == {}


def test_oversized_message_is_refused():
    with pytest.raises(WireError):
        sent([Store(1, 1, "k", Cell(LARGE.stamp, bytes(FRAME_BYTES_MAX)))])
