"""One application that uses redis-py through Sentinel, on the bundled store and on Redis.

    sudo harness run --system sentinels:Store
    sudo harness run --system sentinels:Redis --time-limit 45 \\
        --situation "partition:isolate@primary; wait progress; wait progress"

The store is valid. Redis is invalid, because a primary that is cut off keeps granting locks and requests.
"""

import random
import time
from contextlib import contextmanager, suppress

import redis
from redis.sentinel import MasterNotFoundError

from stormcellar import Answer, Behaviour, Client, Refused
from stormcellar.systems.redis import SENTINEL
from stormcellar.systems.redis import Redis as BundledRedis
from stormcellar.systems.store_redis import StoreRedis

LIMITER = """
local used = tonumber(redis.call('GET', KEYS[1]) or 0)
if used >= tonumber(ARGV[1]) then return 0 end
used = redis.call('INCR', KEYS[1])
if used == 1 then redis.call('EXPIRE', KEYS[1], ARGV[2]) end
return used
"""
CONNECTION_LIFE_S = 2
"""An application's workers come and go, and each new one asks the Sentinels."""
RUN = {
    "cluster": "netns",
    "nodes": 3,
    "workload": "locks_and_limits:LocksAndLimits",
    "faults": "partition,clock:minority,pause,kill",
    "op-timeout": 5,
}


class Application(Client):
    same_sentinels = Behaviour()
    """All clients ask the Sentinels in the same order. Otherwise they spread over all nodes."""

    redis = None

    def hold(self, key, lease_s, work_s, releases):
        """Works under the lock, and returns the times of that. Unless it `releases`, it acts as a worker that
        has crashed. `released` means that the lock was still this client's at the end."""
        with self.connected():
            lock = self.redis.lock(key, timeout=lease_s)
            held = {"asked_s": time.monotonic(), "released": False}
            if not lock.acquire(blocking=False):
                raise Refused("held")
        held["entered_s"], server = time.monotonic(), self.server()
        time.sleep(work_s)
        held["left_s"] = time.monotonic()
        if releases:
            with suppress(redis.RedisError):  # the lock may have expired
                lock.release()
                held["released"] = True
        return Answer(held | {"releases": releases}, via=server)

    def request(self, key, limit, window_s):
        """Returns the number of this request in its window, or 0 if it is over the limit."""
        with self.connected():
            return Answer(self.limiter(keys=[key], args=[limit, window_s]), via=self.server())

    @contextmanager
    def connected(self):
        """Holds the store to its word that any error but UNCERTAIN has changed nothing."""
        if self.redis is None or time.monotonic() > self.connected_s + CONNECTION_LIFE_S:
            self.connect()
        try:
            yield
        except MasterNotFoundError:
            raise Refused("no Sentinel names a master") from None
        except redis.ResponseError as error:
            kind = TimeoutError if str(error).startswith("UNCERTAIN") else Refused
            raise kind(str(error)) from None

    def connect(self):
        """Retries are off, because a request that is sent twice would be counted twice."""
        self.close()
        nodes = self.nodes if self.same_sentinels else random.sample(self.nodes, len(self.nodes))
        addresses = [(node.host, self.database.sentinel_port(node)) for node in nodes]
        password = self.database.connect(self.node).get_connection_kwargs()["password"]
        options = {"password": password, "retry": None}
        self.sentinels = redis.Sentinel(addresses, sentinel_kwargs={"socket_timeout": 1, **options})
        self.redis = self.sentinels.master_for(self.database.master, socket_timeout=2, **options)
        self.limiter = self.redis.register_script(LIMITER)
        self.connected_s = time.monotonic()

    def server(self):
        address = self.redis.connection_pool.master_address
        return next(node.name for node in self.nodes if (node.host, node.port) == address)

    def close(self):
        if self.redis is not None:
            for connection in (self.redis, *self.sentinels.sentinels):
                connection.close()


class Store(StoreRedis):
    client, run = Application, RUN
    master = "stormcellar"
    has_failover = True

    def sentinel_port(self, node):
        return node.port

    def primaries(self, nodes):
        """With `same_sentinels`, the harness takes the node that serves all clients for the leader."""
        return []


class Redis(BundledRedis):
    client, run = Application, RUN

    def __init__(self, down_after_ms: int = 30_000, failover_timeout_ms: int = 180_000):
        """These are the defaults of Sentinel."""
        super().__init__(down_after_ms=down_after_ms, failover_timeout_ms=failover_timeout_ms)

    def sentinel_port(self, node):
        return node.port_for(SENTINEL)
