"""The tests that made the runs in this folder."""

import sys
from urllib.request import urlopen

from stormcellar import Postgres, Scenario, Service, invariant, journey, operation

PROGRAM = [sys.executable, "tickets.py"]
SERVICE = Service(
    {"app": [*PROGRAM, "{host}", "{port}"], "db": Postgres()},
    env={"DB": "{db_url}"},
    prepare={"app": [*PROGRAM, "migrate"]},
)


def buy(node):
    urlopen(f"{node.url}/buy", b"", timeout=8).close()


class Sales(Scenario):
    @operation
    def buy(self, node):
        buy(node)

    @invariant
    def no_seat_is_sold_twice(self, node):
        with urlopen(f"{node.url}/seats", timeout=8) as response:
            seats = int(response.read())
        assert seats <= 1000


def test_scenario(chaos_run):
    assert chaos_run(SERVICE, Sales)


def test_race(chaos_run):
    assert chaos_run(SERVICE, journey(buy), skip_aims=["steps"])


def test_crash(chaos_run):
    assert chaos_run(SERVICE, journey(buy), skip_aims=["twins", "holds"])


def test_accepted(chaos_run):
    assert chaos_run(SERVICE, journey(accepted="accepted.txt")(buy))
