"""Two clusters of Django Q turn each one-off schedule into exactly one task."""

import sys
from pathlib import Path

import httpx
import psycopg

from stormcellar import Postgres, Scenario, Service, eventually, operation

DATABASE = {f"DB_{part.upper()}": f"{{db_{part}}}" for part in ("host", "port", "name", "user", "password")}


class Reminders(Scenario):
    @operation
    def remind(self, node, id):
        httpx.post(f"{node.url}/reminders/{id}").raise_for_status()

    @eventually(within="5m", holds_for="1m")  # a cluster looks at the schedules twice a minute
    def each_schedule_makes_one_task(self, db_url, history):
        with psycopg.connect(db_url, connect_timeout=2) as db:
            tasks = dict(db.execute('select "group", count(*) from django_q_task group by 1').fetchall())
        for reminder in history.ok("remind"):
            assert tasks.get(reminder.id) == 1, reminder


def test_each_schedule_runs_once(chaos_run):
    django = [sys.executable, "-m", "django"]
    gunicorn = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]
    site = Service(
        {
            "app": [*gunicorn, "django.core.wsgi:get_wsgi_application()"],
            "cluster1": [*django, "qcluster"],
            "cluster2": [*django, "qcluster"],
            "db": Postgres(),
        },
        env={"DJANGO_SETTINGS_MODULE": "settings", **DATABASE},
        prepare={"app": [*django, "migrate"]},
        supervised=["cluster1", "cluster2"],
        cwd=Path(__file__).parent,
    )
    # A schedule is due at a time of the site's clock, so it rightly waits if that clock is ahead.
    chaos_run(site, Reminders, skip_faults=["clock", "strobe"])
