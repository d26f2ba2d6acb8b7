"""A club welcomes its members with mails that django-yubin queues, and that Celery sends."""

import sys
from pathlib import Path

import httpx
from stormcellar import FakeSmtp, Postgres, Redis, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]
DATABASE = {f"DB_{part.upper()}": f"{{db_{part}}}" for part in ("host", "port", "name", "user", "password")}


@journey
def sign_up(node):
    http = httpx.Client(base_url=node.url)
    assert http.post("/members", data={"name": "ann"}).status_code == 201
    assert http.post("/members", data={"name": "bob"}).status_code == 201
    assert http.post("/members", data={"name": "ann"}).status_code == 409
    assert http.get("/members").json() == ["ann", "bob"]


def test_yubin_commit(chaos_run):
    site = Service(
        {
            "app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"],
            "worker": [sys.executable, "-m", "celery", "--app=worker", "worker", "--concurrency=2"],
            "db": Postgres(),
            "broker": Redis(),
        },
        fakes={"mail": FakeSmtp()},
        env={
            "DJANGO_SETTINGS_MODULE": "settings",
            "EMAIL_HOST": "{mail_host}",
            "EMAIL_PORT": "{mail_port}",
            "BROKER_URL": "{broker_url}",
            **DATABASE,
        },
        prepare={"app": [*DJANGO, "migrate"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, sign_up)
