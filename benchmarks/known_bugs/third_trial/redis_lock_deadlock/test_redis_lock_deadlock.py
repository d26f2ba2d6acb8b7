"""A theatre sells each seat once, because its buyers wait for a lock in Redis."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Redis, Service, journey

GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


@journey
def sell_out(node):
    http = httpx.Client(base_url=node.url)
    for _ in range(3):
        assert http.post("/shows/hamlet/tickets").status_code == 201
    assert http.post("/shows/hamlet/tickets").status_code == 409
    assert http.get("/shows/hamlet").json() == {"seats": 0}


def test_redis_lock_deadlock(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "--threads=2", "seats:app"], "db": Postgres(), "locks": Redis()},
        env={"DATABASE_URL": "{db_url}", "LOCKS_URL": "{locks_url}"},
        prepare={"app": [sys.executable, "seats.py"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, sell_out)
