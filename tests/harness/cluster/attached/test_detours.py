from unittest.mock import AsyncMock, Mock

import pytest

from stormcellar.harness.cluster.attached.detours import AROUND_CUT, WatchedCaller, WatchedCuts
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import Evidence

WRITE = Call("write", "k", (1,))


@pytest.mark.parametrize(
    ("sent", "via", "began_before", "remedy"),
    [
        (WRITE, "n1", False, AROUND_CUT),
        (WRITE, "n1", True, ""),
        (WRITE, "n2", False, ""),
        (Call("read", "k", ()), "n1", False, ""),
    ],
)
async def test_cut_node_still_serves(sent, via, began_before, remedy):
    rules = AsyncMock(return_value=Evidence(True, "packets were dropped"))
    cuts = WatchedCuts(Mock(cut_clients=rules, heal_clients=rules))

    async def call(call, timeout_s):
        if began_before:
            await cuts.cut_clients(("n1",))

    await cuts.cut_clients(("n1",))
    await WatchedCaller(Mock(via=via, call=call), cuts).call(sent, 1)
    healed = await cuts.heal_clients()
    assert (healed.took_effect, healed.remedy) == (not remedy, remedy)
