"""A Celery application whose schedule is kept by RedBeat."""

import os

from celery import Celery
from redis import Redis

URL = os.environ["REDIS_URL"]
app, redis = Celery(broker=URL), Redis.from_url(URL, socket_timeout=2, decode_responses=True)
app.conf.update(
    beat_scheduler="redbeat.RedBeatScheduler",
    beat_max_loop_interval=5,
    redbeat_lock_timeout=25,
    broker_connection_max_retries=None,
)


@app.task(name="report", bind=True)
def report(self, customer):
    redis.sadd(f"reports:{customer}", self.request.id)  # a task that is delivered again keeps its id
