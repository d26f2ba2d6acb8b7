import re
import sys
from pathlib import Path

import httpx

from stormcellar import FakeSmtp, Postgres, Service, journey


def log_in(node, email):
    http = httpx.Client(base_url=node.url)
    page = http.get("/login").text
    http.headers["X-CSRFToken"] = re.search(r'name="csrf_token"[^>]* value="(.+?)"', page)[1]
    user = {"email": email, "password": "secret"}
    assert http.post("/register", data=user).is_redirect
    assert http.post("/login", data=user).is_redirect
    return http


@journey
def book_one_seat(node, set_up):
    with set_up:
        ann, bob = log_in(node, "ann@example.com"), log_in(node, "bob@example.com")
    assert ann.post("/seats/7").status_code == 201
    assert bob.post("/seats/7").status_code == 409


def test_seats(chaos_run):
    site = Service(
        {
            "app": [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}", "seats:app"],
            "db": Postgres(driver="psycopg"),
        },
        fakes={"mail": FakeSmtp()},
        env={
            "FLASK_DATABASE_URL": "{db_url}",
            "FLASK_MAIL_SERVER": "{mail_host}",
            "FLASK_MAIL_PORT": "{mail_port}",
            "FLASK_SECRET_KEY": "test",
            "FLASK_HASH_METHOD": "pbkdf2:sha256:1",
        },
        prepare={"app": [sys.executable, "-m", "flask", "--app=seats", "migrate"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, book_one_seat, skip_faults=["kill"])
