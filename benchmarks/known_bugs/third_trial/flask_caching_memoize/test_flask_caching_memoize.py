"""A shop shows prices that Flask-Caching has memoized."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Redis, Service, journey

GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


@journey
def change_a_price(node):
    http = httpx.Client(base_url=node.url)
    for _ in range(2):
        assert http.get("/products/tea").json() == {"price": 3}
    http.put("/products/tea", json={"price": 4}).raise_for_status()
    for _ in range(2):
        assert http.get("/products/tea").json() == {"price": 4}


def test_flask_caching_memoize(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "prices:app"], "db": Postgres(), "cache": Redis()},
        env={"DATABASE_URL": "{db_url}", "CACHE_URL": "{cache_url}"},
        prepare={"app": [sys.executable, "prices.py"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, change_a_price)
