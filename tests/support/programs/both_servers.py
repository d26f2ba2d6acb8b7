"""A short simulated run with PostgreSQL, Redis and two kinds of children. `.ci/conda` runs it as a script."""

import multiprocessing
import subprocess
import sys
import tempfile

import psycopg
import redis

from stormcellar import Postgres, Redis, Scenario, Service, operation, run


class Everything(Scenario):
    def __init__(self, db_url, cache_url):
        self.db_url, self.cache = db_url, redis.Redis.from_url(cache_url)
        for _ in range(25):  # the second run finds more names taken than this Python would try
            tempfile.mkdtemp()
        self.manager = multiprocessing.Manager()
        self.shared = self.manager.dict(system=subprocess.check_output(["uname"]))

    @operation(reads=True)
    def ask_all(self):
        with psycopg.connect(self.db_url) as connection:
            assert connection.execute("SELECT 1").fetchone() == (1,)
        assert self.cache.ping()
        assert self.shared["system"] == b"Linux\n"


if __name__ == "__main__":
    from both_servers import Everything as Importable

    service = Service({"app": Importable, "db": Postgres(), "cache": Redis()})
    result = run(service, cluster="sim", seed=1, time_limit=1, rate=10, faults=[], check_determinism=True)
    print(result.text)
    sys.exit(not result.valid)
