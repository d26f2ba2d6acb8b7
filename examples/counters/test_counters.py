import sqlite3


class Counters:
    def __init__(self, data):
        self.path = f"{data}/counters.db"
        self.execute("create table if not exists counters (key primary key, value)")

    def execute(self, *statement):
        with sqlite3.connect(self.path, isolation_level=None) as connection:
            connection.execute("pragma synchronous = extra")
            return connection.execute(*statement).fetchall()

    def read(self, key):
        return sum(value for (value,) in self.execute("select value from counters where key = ?", (key,)))

    def increment(self, key, amount):
        self.execute(
            "insert into counters values (?1, ?2) on conflict do update set value = value + ?2", (key, amount)
        )


def test_counters(chaos_run):
    chaos_run(Counters, model="counter", time_limit=3)
