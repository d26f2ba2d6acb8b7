"""What a scenario has noted is put back between tries."""

from collections import Counter
from types import SimpleNamespace

import httpx

from stormcellar.harness.definitions.scenario.snapshots import Snapshot


def test_nested_containers_are_restored():
    seen, http = [1], httpx.Client(cookies={"session": "a"})
    root = SimpleNamespace(counts=Counter(a=1), nested=({"seen": seen},), http=http)
    snapshot = Snapshot([root])
    for _ in range(2):
        root.counts["a"] += 1
        root.more = seen.append(2)
        http.cookies.set("session", "b")
        snapshot.restore()
        assert vars(root) == {"counts": {"a": 1}, "nested": ({"seen": [1]},), "http": http}
        assert (seen, dict(http.cookies)) == ([1], {"session": "a"})
