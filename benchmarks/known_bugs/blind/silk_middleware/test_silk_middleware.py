"""The middleware of django-silk records the requests of a site with several threads."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--threads=4", "--bind={address}"]


@journey
def keep_a_note(node):
    http = httpx.Client(base_url=node.url)
    id = http.post("/notes/", content="buy tea").raise_for_status().json()["id"]
    http.put(f"/notes/{id}/", content="buy coffee").raise_for_status()
    assert http.get("/notes/").json() == {str(id): "buy coffee"}
    http.delete(f"/notes/{id}/").raise_for_status()
    assert http.put(f"/notes/{id}/", content="buy milk").status_code == 404
    assert http.get("/notes/").json() == {}


def test_silk_middleware(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres()},
        env={"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "{db_url}"},
        prepare={"app": [*DJANGO, "migrate", "--run-syncdb"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, keep_a_note)
