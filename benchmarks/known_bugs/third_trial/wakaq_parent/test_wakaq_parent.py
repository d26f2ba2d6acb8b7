"""A worker of WakaQ, with two child processes, makes each export that was ordered."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Redis, Service, journey

GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


@journey
def order_exports(node):
    http = httpx.Client(base_url=node.url)
    for name in ("january", "february", "march"):
        assert http.post(f"/exports/{name}").status_code == 202
    http.get("/exports").raise_for_status()


def test_wakaq_parent(chaos_run):
    site = Service(
        {
            "app": [*GUNICORN, "exports:app"],
            "worker": [sys.executable, "worker.py", "--app=exports.wakaq"],
            "db": Postgres(),
            "broker": Redis(),
        },
        env={"DATABASE_URL": "{db_url}", "BROKER_HOST": "{broker_host}", "BROKER_PORT": "{broker_port}"},
        prepare={"app": [sys.executable, "exports.py"]},
        supervised=["worker"],  # as by the systemd unit in WakaQ's manual
        cwd=Path(__file__).parent,
    )
    chaos_run(site, order_exports)
