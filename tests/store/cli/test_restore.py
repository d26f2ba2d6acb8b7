"""A restore creates new keys in bulk, and leaves all others to single requests."""

from collections import Counter

import pytest
from msgspec.structs import replace

from stormcellar.store.cli.dump_file import DumpedKey
from stormcellar.store.cli.restore import Restorer
from stormcellar.store.client.errors import Lost
from stormcellar.store.client.operations import LEVEL, Operations
from stormcellar.store.core.messages import Cas, Create, Found, Located
from tests.support.scripted_driver import ScriptedDriver

ENTRIES = [DumpedKey(number, 20, f"k{number}", LEVEL, Found(0, b"dumped")) for number in range(10)]


class Store(Operations):
    def __init__(self, bulk=True, loses=()):
        self.cluster, self.sent = ScriptedDriver(3), Counter()
        self.bulk, self.loses = bulk, loses

    async def request(self, body, timeout_s=5.0):
        self.sent[type(body)] += 1
        if isinstance(body, self.loses):
            raise Lost("the connection ended")
        response = self.cluster.call("n1", body, 2_000)
        return replace(response, bulk=self.bulk) if isinstance(response, Located) else response


@pytest.mark.parametrize(
    ("options", "requests"), [({}, (1, 1)), ({"bulk": False}, (0, 10)), ({"loses": Create}, (1, 10))]
)
async def test_bulk_and_single_requests(options, requests):
    store = Store(**options)
    await store.put("k0", b"newer")
    restorer = Restorer(store, False, 5.0)
    await restorer.restore_all(ENTRIES)
    assert (store.sent[Create], store.sent[Cas]) == requests
    assert restorer.counts == {"written": 9, "kept": 1}
    assert [await store.get(entry.key) for entry in ENTRIES] == [b"newer"] + [b"dumped"] * 9
