"""What a replayed call needs from its worker."""

import asyncio
from contextlib import closing

from anyio.from_thread import BlockingPortal

from stormcellar.harness.races.replay import direct_call


def test_dead_portal_serves_async_client(monkeypatch):
    async def client():
        return object.__new__(BlockingPortal).call(asyncio.sleep, 0, "response")

    for name in ("__init__", "call"):
        monkeypatch.setattr(BlockingPortal, name, getattr(BlockingPortal, name))
    with closing(asyncio.new_event_loop()) as first, closing(asyncio.new_event_loop()) as second:
        monkeypatch.setattr(direct_call, "event_loop", lambda: first)
        monkeypatch.setattr(direct_call, "_second_loop", lambda: second)
        direct_call._revive_portals.__wrapped__()
        assert first.run_until_complete(client()) == "response"
