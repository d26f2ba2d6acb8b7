import sys
from pathlib import Path

import httpx
import psycopg
from django.contrib.auth.models import User

from stormcellar import FakeSmtp, Postgres, Redis, Scenario, Service, eventually, operation, set_up_client


def post(http, path, **form):
    return http.post(path, data=form, headers={"X-CSRFToken": http.cookies["csrftoken"]})


class Events(Scenario):
    @set_up_client
    def log_in(self, node, client, number):
        user = User.objects.create_user(f"user{number}", f"user{number}@example.com", "secret")
        client.http = httpx.Client(base_url=node.url, timeout=5)
        client.http.get("/accounts/login/").raise_for_status()  # sets the CSRF cookie
        assert post(client.http, "/accounts/login/", username=user.username, password="secret").is_redirect

    @operation
    def sign_up(self, client, id):
        post(client.http, f"/events/{id}/").raise_for_status()

    @eventually(within="30s")
    def each_sign_up_is_confirmed(self, history, db_url, mail):
        with psycopg.connect(db_url, connect_timeout=2) as db:
            confirmed = dict(db.execute("select event, confirmed from events_signup").fetchall())
        subjects = {message.subject for message in mail.received}
        for sign_up in history.ok("sign_up"):
            assert confirmed[sign_up.id], sign_up
            assert f"See you at {sign_up.id}" in subjects, sign_up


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
    chaos_run(site, Events, faults=["kill:app", "kill:db", "slow"])
