"""A Docket worker keeps running, and carries out every task that was added."""

import sys
from pathlib import Path

from docket import Docket
from redis import Redis as Connection
from shipping import ship

from stormcellar import Redis, Scenario, Service, eventually, operation


class Orders(Scenario):
    def __init__(self, db_url):
        self.docket = Docket(url=db_url)
        self.redis = Connection.from_url(db_url, socket_timeout=2, decode_responses=True)

    async def __aenter__(self):
        await self.docket.__aenter__()

    async def __aexit__(self, *error):
        await self.docket.__aexit__(*error)

    @operation(retry=True)
    async def order(self, id):
        await self.docket.add(ship, key=id)(id)

    @eventually(within="3m")
    def each_order_is_shipped(self, history):
        shipped = self.redis.smembers("shipped")
        for order in history.ok("order"):
            assert order.id in shipped, order


def test_each_order_is_shipped(chaos_run):
    worker = [sys.executable, "-m", "docket", "worker", "--tasks=shipping:tasks", "--redelivery-timeout=30s"]
    service = Service(
        {"app": Orders, "worker": worker, "db": Redis()},
        env={"DOCKET_URL": "{db_url}"},
        supervised=["app"],  # the worker promises to reconnect by itself
        cwd=Path(__file__).parent,
    )
    # A task is due at a time of the sender's clock, so it rightly waits if that clock is ahead.
    chaos_run(service, skip_faults=["clock", "strobe"])
