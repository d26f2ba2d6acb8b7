"""A listener of django-pgpubsub processes each stored notification exactly once."""

import sys
from pathlib import Path

import httpx

from stormcellar import Postgres, Service, journey

DATABASE = {f"DB_{part.upper()}": f"{{db_{part}}}" for part in ("host", "port", "name", "user", "password")}


@journey
def welcome_authors(node):
    http = httpx.Client(base_url=node.url)
    assert http.get("/posts").json() == {"authors": []}
    assert http.post("/authors/ann").status_code == 201
    assert http.post("/authors/bob").status_code == 201
    assert http.post("/authors/ann").status_code == 409
    assert http.post("/authors/eve").status_code == 201
    assert http.get("/posts").status_code == 200


def test_each_author_is_welcomed(chaos_run):
    django = [sys.executable, "-m", "django"]
    gunicorn = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]
    site = Service(
        {
            "app": [*gunicorn, "django.core.wsgi:get_wsgi_application()"],
            "listener": [*django, "listen", "--worker", "--recover", "--no-restart-on-failure"],
            "db": Postgres(),
        },
        env={"DJANGO_SETTINGS_MODULE": "settings", **DATABASE},
        prepare={"app": [[*django, "migrate", "--run-syncdb"], [*django, "pgtrigger", "install"]]},
        supervised=["listener"],
        cwd=Path(__file__).parent,
    )
    chaos_run(site, welcome_authors)
