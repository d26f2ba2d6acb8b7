"""A consumer of redis-message-queue ships each order once, however often it was published."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Redis, Service, journey

GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


@journey
def place_orders(node):
    http = httpx.Client(base_url=node.url)
    for number in (1, 2, 1):
        assert http.post(f"/orders/{number}").status_code == 202
    http.get("/shipments").raise_for_status()


def test_message_queue_publish(chaos_run):
    site = Service(
        {
            "app": [*GUNICORN, "orders:app"],
            "consumer": [sys.executable, "consumer.py"],
            "db": Postgres(),
            "broker": Redis(),
        },
        env={"DATABASE_URL": "{db_url}", "BROKER_URL": "{broker_url}"},
        prepare={"app": [sys.executable, "orders.py"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, place_orders)
