"""The journey that made `accepted.txt` and the other folders of `runs`."""

import sys
from urllib.request import urlopen

from stormcellar import Postgres, Service, journey

PROGRAM = [sys.executable, "library.py"]
SERVICE = Service(
    {"app": [*PROGRAM, "{host}", "{port}"], "db": Postgres(driver="psycopg")},
    env={"DB": "{db_url}"},
    prepare={"app": [*PROGRAM, "migrate"]},
)


def visit(node):
    urlopen(f"{node.url}/books/1/lend", b"", timeout=8).close()


def test_visit(chaos_run):
    assert chaos_run(SERVICE, journey(visit))


def test_accepted(chaos_run):
    assert chaos_run(SERVICE, journey(accepted="accepted.txt")(visit))
