"""The journey that made `accepted.txt` and the other folders of `runs`."""

import sys
from urllib.request import urlopen

from stormcellar import Postgres, Service, journey

PROGRAM = [sys.executable, "hostel.py"]
SERVICE = Service(
    {"app": [*PROGRAM, "{host}", "{port}"], "db": Postgres(driver="psycopg")},
    env={"DB": "{db_url}"},
    prepare={"app": [*PROGRAM, "migrate"]},
)


def stay(node):
    urlopen(f"{node.url}/rooms/1/book", b"", timeout=8).close()
    urlopen(f"{node.url}/reviews", b"", timeout=8).close()


def test_stay(chaos_run):
    assert chaos_run(SERVICE, journey(stay), skip_aims=["steps"])


def test_accepted(chaos_run):
    assert chaos_run(SERVICE, journey(accepted="accepted.txt")(stay), skip_aims=["steps"])
