"""A Spinach worker that records how each of its jobs has ended."""

import os
import time

from redis import Redis
from spinach import Engine, RedisBroker, signals
from spinach.brokers.redis import recommended_socket_opts

redis = Redis.from_url(os.environ["REDIS_URL"], **recommended_socket_opts)
engine = Engine(RedisBroker(redis))


@engine.task(name="export", max_retries=1)
def export(id):
    time.sleep(0.1)  # the work
    redis.hset("exports", id, "done")


@signals.job_failed.connect
def record_failure(namespace, job, **details):
    redis.hset("exports", job.task_args[0], "failed")


if __name__ == "__main__":
    engine.start_workers()
