"""A club welcomes its members with mails that two workers of Django Too Simple Queue send."""

import sys
from pathlib import Path

import httpx
from stormcellar import FakeSmtp, Postgres, Service, journey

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


def test_toosimple_workers(chaos_run):
    site = Service(
        {
            "app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"],
            "worker1": [*DJANGO, "worker"],
            "worker2": [*DJANGO, "worker"],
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
    chaos_run(site, sign_up)
