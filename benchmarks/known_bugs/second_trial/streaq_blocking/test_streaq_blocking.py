"""Two workers of streaQ make a thumbnail of each picture, also of a large one that blocks them."""

import importlib
import sys
from pathlib import Path

from stormcellar import Redis, Scenario, Service, eventually, operation


class Pictures(Scenario):
    def __init__(self):
        self.thumbnails = importlib.import_module("thumbnails")  # it needs the node's environment

    async def __aenter__(self):
        await self.thumbnails.worker.__aenter__()

    async def __aexit__(self, *error):
        await self.thumbnails.worker.__aexit__(*error)

    @operation(weight=9)
    async def upload_icon(self, id):
        await self.thumbnails.shrink.enqueue(id, 0.1)

    @operation
    async def upload_poster(self, id):
        await self.thumbnails.shrink.enqueue(id, 5)

    @eventually(within="10m")
    def each_picture_has_a_thumbnail(self, history):
        done = self.thumbnails.redis.smembers("thumbnails")
        for upload in [*history.ok("upload_icon"), *history.ok("upload_poster")]:
            assert upload.id in done, upload


def test_streaq_blocking(chaos_run):
    worker = [sys.executable, "-m", "streaq", "run", "thumbnails:worker"]
    service = Service(
        {"app": Pictures, "worker1": worker, "worker2": worker, "db": Redis()},
        env={"REDIS_URL": "{db_url}"},
        supervised=["app", "worker1", "worker2"],
        cwd=Path(__file__).parent,
    )
    # The supervisor would hide the symptom, which is a crash with a KeyError.
    chaos_run(service, forbid_errors=["KeyError"])
