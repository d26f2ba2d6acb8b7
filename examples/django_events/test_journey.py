import sys
from pathlib import Path

import httpx
from django.contrib.auth.models import User

from stormcellar import FakeSmtp, Postgres, Redis, Service, journey


def post(http, path, **form):
    return http.post(path, data=form, headers={"X-CSRFToken": http.cookies["csrftoken"]})


@journey
def sign_up(node, set_up):
    ann = httpx.Client(base_url=node.url)
    with set_up:
        User.objects.create_user("ann", "ann@example.com", "secret")
        ann.get("/accounts/login/")  # sets the CSRF cookie
        assert post(ann, "/accounts/login/", username="ann", password="secret").is_redirect
    assert post(ann, "/events/picnic/").status_code == 201


def test_events(chaos_run):
    site = Service(
        {
            "app": [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}", "events.wsgi"],
            "worker": [sys.executable, "-m", "celery", "--app=events.tasks", "worker", "--concurrency=1"],
            "db": Postgres(),
            "broker": Redis(),
        },
        fakes={"mail": FakeSmtp()},
        env={
            "DJANGO_SETTINGS_MODULE": "events.settings",
            "DATABASE_URL": "{db_url}",
            "BROKER_URL": "{broker_url}",
            "EMAIL_HOST": "{mail_host}",
            "EMAIL_PORT": "{mail_port}",
        },
        prepare={"app": [sys.executable, "manage.py", "migrate"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, sign_up, skip_faults=["kill"])
