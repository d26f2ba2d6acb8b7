"""RQ's worker, with a real Redis."""

import sys

from redis import Redis as Connection
from rq import Queue

from stormcellar import Redis, Scenario, Service, eventually, operation


class Jobs(Scenario):
    def __init__(self, db_url):
        self.queue = Queue(connection=Connection.from_url(db_url, socket_timeout=1))

    @operation
    def submit(self, id):
        self.queue.enqueue("math.sqrt", 4, job_id=id, job_timeout=5, result_ttl=-1)

    @eventually(within="1h")  # a dead worker's lock can delay the two rounds of maintenance by 15 minutes
    def each_job_finishes_or_fails(self, history):
        ended = {
            *self.queue.finished_job_registry.get_job_ids(),
            *self.queue.failed_job_registry.get_job_ids(),
        }
        for job in history.ok("submit"):
            assert job.id in ended, job


def test_no_job_vanishes(chaos_run):
    worker = [sys.executable, "-m", "rq.cli", "worker", "--url", "{db_url}"]
    service = Service({"app": Jobs, "worker": worker, "db": Redis(hz=1)}, supervised=["worker"])
    # A lock that RQ takes while the clock is a day ahead keeps it from cleaning up for that day.
    chaos_run(service, rate=10, skip_faults=["clock", "strobe"])
