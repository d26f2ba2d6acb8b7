import re
import sys
from pathlib import Path

import httpx
from sqlalchemy import NullPool, create_engine, text

from stormcellar import FakeSmtp, Postgres, Refused, Scenario, Service, invariant, operation, set_up_client


class Seats(Scenario):
    @set_up_client
    def log_in(self, node, client, number):
        client.http = httpx.Client(base_url=node.url, timeout=5)
        page = client.http.get("/login").raise_for_status().text
        client.http.headers["X-CSRFToken"] = re.search(r'name="csrf_token"[^>]* value="(.+?)"', page)[1]
        user = {"email": f"user{number}@example.com", "password": "secret"}
        assert client.http.post("/register", data=user).is_redirect
        assert client.http.post("/login", data=user).is_redirect

    @operation
    def book(self, client, random):
        seat = random.randint(1, 20)
        response = client.http.post(f"/seats/{seat}")
        if response.status_code == 409:
            raise Refused("taken")
        response.raise_for_status()
        return seat

    @invariant
    def no_seat_is_booked_twice(self, db_url):
        with create_engine(db_url, poolclass=NullPool).connect() as db:
            assert db.scalars(text("select seat from bookings group by seat having count(*) > 1")).all() == []

    @invariant
    def each_booking_has_a_ticket(self, mail, history):
        subjects = {message.subject for message in mail.received}
        for booking in history.ok("book"):
            assert f"Seat {booking.result}" in subjects, booking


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
    chaos_run(site, Seats)
