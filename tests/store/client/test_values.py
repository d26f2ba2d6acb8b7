from __future__ import annotations

import pytest

from stormcellar.store.client.errors import BadRequest
from stormcellar.store.client.pool import Cluster
from stormcellar.store.core.messages import Access


@pytest.mark.parametrize(
    "write",
    [
        lambda store: store.put("a", 5),
        lambda store: store.cas("a", 5, "6"),
        lambda store: store.put_if("a", 5, None),
        lambda store: store.change_elements("a", [5]),
        lambda store: store.change_fields("a", {"age": 5}),
        lambda store: store.transact([Access("write", "a", 5)]),
    ],
)
async def test_number_is_no_value(write):
    with pytest.raises(BadRequest, match="bytes or text, not int"):
        await write(Cluster([], "demo"))
