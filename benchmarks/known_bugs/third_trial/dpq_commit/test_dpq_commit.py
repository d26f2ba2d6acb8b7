"""A job of django-postgres-queue ships each order, and sends a mail once that is committed."""

import sys
from pathlib import Path

import httpx
from stormcellar import FakeSmtp, Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]
DATABASE = {f"DB_{part.upper()}": f"{{db_{part}}}" for part in ("host", "port", "name", "user", "password")}


@journey
def place_orders(node):
    http = httpx.Client(base_url=node.url)
    assert http.post("/orders", data={"number": 1}).status_code == 201
    assert http.post("/orders", data={"number": 2}).status_code == 201
    assert http.post("/orders", data={"number": 1}).status_code == 409
    assert list(http.get("/orders").json()) == ["1", "2"]


def test_dpq_commit(chaos_run):
    site = Service(
        {
            "app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"],
            "worker": [*DJANGO, "worker"],
            "db": Postgres(),
        },
        fakes={"mail": FakeSmtp()},
        env={
            "DJANGO_SETTINGS_MODULE": "settings",
            "EMAIL_HOST": "{mail_host}",
            "EMAIL_PORT": "{mail_port}",
            **DATABASE,
        },
        prepare={"app": [*DJANGO, "migrate", "--run-syncdb"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, place_orders)
