"""Dramatiq's worker threads, with a real Redis."""

import dramatiq
from dramatiq.brokers.redis import RedisBroker

from stormcellar import Redis, Scenario, Service, eventually, operation


class Messages(Scenario):
    def __init__(self, db_url):
        url = f"{db_url}?socket_timeout=2"
        middleware = [dramatiq.middleware.Retries(min_backoff=100, max_backoff=1000)]
        self.broker = RedisBroker(
            url=url, middleware=middleware, heartbeat_timeout=5000, maintenance_chance=100_000
        )

        @dramatiq.actor(broker=self.broker)
        def record(id):
            self.broker.client.sadd("done", id)

        self.record = record
        dramatiq.Worker(self.broker, worker_threads=2).start()

    @operation
    def send(self, id):
        self.record.send(id)

    @eventually(within="20s")
    def new_messages_are_processed(self):
        self.record.send("last")
        assert self.broker.client.sismember("done", "last")


def test_worker_recovers(chaos_run):
    chaos_run(Service({"app": Messages, "db": Redis()}))


class EveryMessage(Messages):
    @eventually(within="60s")
    def each_message_is_processed(self, history):
        done = self.broker.client.smembers("done")
        for message in history.ok("send"):
            assert message.id.encode() in done, message


def test_every_message_is_processed(chaos_run):
    chaos_run(Service({"app": EveryMessage, "db": Redis()}))
