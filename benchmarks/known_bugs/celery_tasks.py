"""The Celery application of test_celery.py."""

import os

from celery import Celery
from redis import Redis

URL = os.environ["REDIS_URL"]
app, redis = Celery(broker=URL), Redis.from_url(URL, socket_timeout=2)
app.conf.update(
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    broker_connection_max_retries=None,
    broker_transport_options={"visibility_timeout": 5, "socket_timeout": 5},
)


@app.task(autoretry_for=(Exception,), max_retries=None, default_retry_delay=1)
def record(id):
    redis.sadd("done", id)
