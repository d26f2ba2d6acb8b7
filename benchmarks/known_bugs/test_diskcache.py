"""DiskCache's counters, shared by threads. It makes no promise for power failures."""

from diskcache import Cache


class Counters:
    def __init__(self, data):
        self.cache = Cache(data)

    def add(self, key, amount):
        self.cache.incr(key, amount)

    def read(self, key):
        return self.cache.get(key, 0)


def test_increments_are_atomic(chaos_run):
    chaos_run(Counters, model="counter", skip_faults=["power"])
