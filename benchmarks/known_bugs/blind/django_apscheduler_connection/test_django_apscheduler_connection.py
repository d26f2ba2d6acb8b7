"""A periodic job that django-apscheduler stores in PostgreSQL keeps being run."""

import sys
from pathlib import Path

import psycopg

from stormcellar import Postgres, Scenario, Service, eventually, operation, set_up

DATABASE = {f"DB_{part.upper()}": f"{{db_{part}}}" for part in ("host", "port", "name", "user", "password")}


class Invoices(Scenario):
    @set_up
    def create_table(self, db_url):
        with psycopg.connect(db_url) as db:
            db.execute("create table invoices (id text primary key, sent boolean default false)")

    @operation(retry=True)
    def add_invoice(self, db_url, id):
        with psycopg.connect(db_url, connect_timeout=2) as db:
            db.execute("insert into invoices values (%s) on conflict do nothing", [id])

    @eventually(within="2m")
    def each_invoice_is_sent(self, db_url):
        with psycopg.connect(db_url, connect_timeout=2) as db:
            assert db.execute("select id from invoices where not sent").fetchall() == []


def test_the_job_keeps_running(chaos_run):
    site = Service(
        {"scheduler": [sys.executable, "scheduler.py"], "db": Postgres()},
        env={"DJANGO_SETTINGS_MODULE": "settings", **DATABASE},
        prepare={"scheduler": [sys.executable, "-m", "django", "migrate"]},
        supervised=["scheduler"],
        cwd=Path(__file__).parent,
    )
    # The next run is stored as a time of day, so it rightly waits after the clock has jumped back.
    chaos_run(site, Invoices, skip_faults=["clock", "strobe"])
