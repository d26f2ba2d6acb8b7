"""cachetools' decorator with a lock, shared by threads."""

import threading

from cachetools import LRUCache, cached

from stormcellar import Scenario, operation


class Objects(Scenario):
    def __init__(self):
        self.object_for = cached(LRUCache(10_000), lock=threading.Lock())(lambda key: object())
        self.first = {}

    @operation(reads=True)
    def look_up(self, id):
        key = int(id) // 5
        found = self.object_for(key)
        assert self.first.setdefault(key, found) is found


def test_one_object_for_each_key(chaos_run):
    chaos_run(Objects)
