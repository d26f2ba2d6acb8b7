"""Two workers of Taskiq make each export that was ordered."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Redis, Service, journey

UVICORN = [sys.executable, "-m", "uvicorn", "--host={host}", "--port={port}"]
WORKER = [sys.executable, "-m", "taskiq", "worker", "exports:broker", "--workers=1"]


@journey
def order_exports(node):
    http = httpx.Client(base_url=node.url)
    for name in ("january", "february", "march"):
        assert http.post(f"/exports/{name}").status_code == 202
    http.get("/exports").raise_for_status()


def test_taskiq_reclaim(chaos_run):
    site = Service(
        {
            "app": [*UVICORN, "exports:app"],
            "worker1": WORKER,
            "worker2": WORKER,
            "db": Postgres(),
            "broker": Redis(),
        },
        env={"DATABASE_URL": "{db_url}", "BROKER_URL": "{broker_url}"},
        prepare={"app": [sys.executable, "exports.py"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, order_exports)
