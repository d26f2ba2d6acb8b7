"""Two workers of AsyncMQ make each export that was ordered."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Redis, Service, journey

UVICORN = [sys.executable, "-m", "uvicorn", "--host={host}", "--port={port}"]


@journey
def order_exports(node):
    http = httpx.Client(base_url=node.url)
    for name in ("january", "february"):
        job = http.post(f"/exports/{name}").raise_for_status().json()["job"]
        http.get(f"/jobs/{job}").raise_for_status()
    http.get("/exports").raise_for_status()


def test_asyncmq_stale(chaos_run):
    site = Service(
        {
            "app": [*UVICORN, "exports:app"],
            "worker1": [sys.executable, "worker.py"],
            "worker2": [sys.executable, "worker.py"],
            "db": Postgres(),
            "broker": Redis(),
        },
        env={
            "ASYNCMQ_SETTINGS_MODULE": "settings.AppSettings",
            "DATABASE_URL": "{db_url}",
            "BROKER_URL": "{broker_url}",
        },
        prepare={"app": [sys.executable, "exports.py"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, order_exports)
