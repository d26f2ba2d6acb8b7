"""A shop caches its queries with django-cacheops, and changes several products at a time."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Redis, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]
DATABASE = {f"DB_{part.upper()}": f"{{db_{part}}}" for part in ("host", "port", "name", "user", "password")}


@journey
def have_a_sale(node, set_up):
    http = httpx.Client(base_url=node.url)
    with set_up:
        for name in ("atlas", "bible", "comic"):
            http.post("/shelves/books", data={"name": name, "price": 10}).raise_for_status()
    assert len(http.get("/shelves/books").json()) == 3
    assert http.post("/shelves/sale/move", data={"name": ["comic", "atlas"]}).json() == {"count": 2}
    assert http.post("/shelves/sale/discount").json() == {"count": 2}
    assert http.post("/shelves/sale/discount").status_code == 409
    assert http.get("/shelves/sale").json() == {"atlas": 5, "comic": 5}
    assert http.post("/shelves/books/move", data={"name": ["atlas", "comic"]}).json() == {"count": 2}
    assert len(http.get("/shelves/books").json()) == 3


def test_cacheops_update(chaos_run):
    shop = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres(), "cache": Redis()},
        env={"DJANGO_SETTINGS_MODULE": "settings", "CACHE_URL": "{cache_url}", **DATABASE},
        prepare={"app": [*DJANGO, "migrate", "--run-syncdb"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(shop, have_a_sale)
