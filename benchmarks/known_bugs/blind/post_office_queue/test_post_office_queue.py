"""A site queues mails with django-post-office, and Celery sends them."""

import sys
from pathlib import Path

import httpx
from stormcellar import FakeSmtp, Postgres, Redis, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]
WORKER = [sys.executable, "-m", "celery", "--app=worker", "worker", "--concurrency=2"]


@journey
def send_mails(node):
    http = httpx.Client(base_url=node.url)
    assert http.post("/mails/", data={"to": "ann@example.com", "subject": "Welcome, Ann"}).status_code == 202
    assert http.post("/mails/", data={"to": "bob@example.com", "subject": "Welcome, Bob"}).status_code == 202
    assert http.post("/mails/", data={"to": "nobody", "subject": "Welcome"}).status_code == 400
    assert http.post("/mails/", data={"to": "ann@example.com", "subject": "Your order"}).status_code == 202
    assert len(http.get("/mails/").json()) == 3


def test_post_office_queue(chaos_run):
    site = Service(
        {
            "app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"],
            "db": Postgres(),
            "worker": WORKER,
            "broker": Redis(),
        },
        fakes={"mail": FakeSmtp()},
        env={
            "DJANGO_SETTINGS_MODULE": "settings",
            "DATABASE_URL": "{db_url}",
            "EMAIL_HOST": "{mail_host}",
            "EMAIL_PORT": "{mail_port}",
            "BROKER_URL": "{broker_url}",
        },
        prepare={"app": [*DJANGO, "migrate"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, send_mails)
