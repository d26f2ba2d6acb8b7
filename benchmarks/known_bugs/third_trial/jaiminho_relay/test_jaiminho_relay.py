"""A shop announces its orders to a warehouse through Jaiminho's outbox, which two hosts relay."""

import sys
from pathlib import Path

import httpx
from stormcellar import Fake, Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]
RELAY = [*DJANGO, "events_relay", "--run-in-loop", "--loop-interval=1"]
DATABASE = {f"DB_{part.upper()}": f"{{db_{part}}}" for part in ("host", "port", "name", "user", "password")}


@journey
def place_orders(node):
    http = httpx.Client(base_url=node.url)
    assert http.post("/orders", data={"number": 1}).status_code == 201
    assert http.post("/orders", data={"number": 2}).status_code == 201
    assert http.post("/orders", data={"number": 1}).status_code == 409
    assert http.get("/orders").json() == [1, 2]


def test_jaiminho_relay(chaos_run):
    site = Service(
        {
            "app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"],
            "relay1": RELAY,
            "relay2": RELAY,
            "db": Postgres(),
        },
        fakes={"warehouse": Fake()},
        env={"DJANGO_SETTINGS_MODULE": "settings", "WAREHOUSE_URL": "{warehouse_url}", **DATABASE},
        prepare={"app": [*DJANGO, "migrate", "--run-syncdb"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, place_orders)
