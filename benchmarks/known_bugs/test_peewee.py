"""peewee's connection pool, shared by threads."""

import time

from playhouse.pool import MaxConnectionsExceeded, PooledSqliteDatabase

from stormcellar import Refused, Scenario, eventually, operation


class Pool(Scenario):
    def __init__(self, data):
        self.db = PooledSqliteDatabase(f"{data}/db", max_connections=2, check_same_thread=False)
        self.running, self.in_use, self.leaked = set(), [], 0

    @operation(reads=True)
    def query(self, id, random):
        self.running.add(id)
        try:
            self.use_connection(random.choice([self.db.close, self.db.manual_close]))
        except MaxConnectionsExceeded:
            raise Refused("the pool is exhausted") from None
        finally:
            self.running.remove(id)

    def use_connection(self, close):
        self.db.connect()
        self.in_use.append(connection := self.db.connection())
        try:
            assert self.in_use.count(connection) == 1
            assert len(self.in_use) <= 2
            self.db.execute_sql("SELECT 1")
            time.sleep(0.01)
        finally:
            self.in_use.remove(connection)
            close()

    @operation
    def clean_up(self, random):
        random.choice([self.db.close_idle, self.db.close_stale])()

    @eventually(within="5s")
    def no_connection_is_left_in_use(self):
        assert not self.running
        self.leaked += self.db.close_stale(age=-1)
        assert self.leaked == 0


def test_pool_keeps_its_limit(chaos_run):
    chaos_run(Pool, forbid_errors=["RuntimeError", "KeyError"])
