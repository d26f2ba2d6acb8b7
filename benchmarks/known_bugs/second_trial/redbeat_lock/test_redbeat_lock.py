"""Two schedulers of RedBeat send each customer one daily report, and keep doing their work."""

import importlib
import sys
from pathlib import Path

from redbeat import RedBeatSchedulerEntry
from stormcellar import Redis, Scenario, Service, eventually, operation

CELERY = [sys.executable, "-m", "celery", "--app=reports"]


class Subscriptions(Scenario):
    def __init__(self):
        self.reports = importlib.import_module("reports")  # it needs the node's environment
        self.is_watching = False

    def schedule(self, customer, seconds):
        RedBeatSchedulerEntry(customer, "report", seconds, args=[customer], app=self.reports.app).save()

    @operation
    def subscribe(self, id):
        self.schedule(id, 24 * 3600)  # its first run is due at once

    @eventually(within="2m", holds_for="30s")
    def no_report_is_made_twice(self, history):
        for subscription in history.ok("subscribe"):
            assert self.reports.redis.scard(f"reports:{subscription.id}") <= 1, subscription

    @eventually(within="2m")
    def new_schedules_run(self):
        if not self.is_watching:
            self.schedule("last", 10)
            self.is_watching = True
        assert self.reports.redis.scard("reports:last")


def test_redbeat_lock(chaos_run):
    service = Service(
        {
            "app": Subscriptions,
            "beat1": [*CELERY, "beat"],
            "beat2": [*CELERY, "beat"],
            "worker": [*CELERY, "worker", "--pool=solo"],
            "db": Redis(),
        },
        env={"REDIS_URL": "{db_url}"},
        supervised=["beat1", "beat2", "worker"],
        cwd=Path(__file__).parent,
    )
    # A schedule is due at a time of its author's clock, so it rightly waits if that clock is ahead.
    chaos_run(service, skip_faults=["clock", "strobe"])
