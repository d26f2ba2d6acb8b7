"""The service `programs/box_office.py`, with a scenario for it."""

import json
import sys
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from stormcellar import Postgres, Redis, Refused, Scenario, Service, eventually, invariant, operation

PROGRAM = [sys.executable, str(Path(__file__).parent / "programs/box_office.py")]
MARKS = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux", "cc", "postgres", "redis-server")]


def box_office(bug="none", has_worker=True):
    """A search is much cheaper without the worker, which has to be started and watched."""
    nodes = {
        "app": [*PROGRAM, "serve", "{host}", "{port}"],
        "worker": [*PROGRAM, "work"],
        "db": Postgres(),
        "queue": Redis(),
    }
    if not has_worker:
        del nodes["worker"]
    return Service(
        nodes,
        env={"DB": "{db_url}", "QUEUE": "{queue_url}", "BUG": bug},
        prepare={"app": [*PROGRAM, "migrate"]},
    )


def without_worker(bug="none"):
    return box_office(bug, has_worker=False)


def post(node, path):
    """Returns the status."""
    try:
        with urlopen(Request(f"{node.url}{path}", method="POST"), timeout=8) as response:
            return response.status
    except HTTPError as error:
        return error.code


def report(node):
    with urlopen(f"{node.url}/report", timeout=8) as response:
        return {name: part or {} for name, part in json.load(response).items()}


class Purchases(Scenario):
    """Each purchase is for one of so many shows that random runs hardly ever meet at one."""

    @operation(retry=True)
    def buy(self, node, id, random):
        status = post(node, f"/buy/show{random.randrange(1000)}/{id}")
        if status != 200:
            raise Refused("sold out") if status == 409 else ConnectionError(status)

    @invariant
    def seats_add_up(self, node):
        found = report(node)
        for show, free in found["shows"].items():
            added = list(found["receipts"]).count(f"seat {show}")
            assert free + list(found["tickets"].values()).count(show) == 2 + added, show


class Sales(Purchases):
    """Also expects the letters, so it needs the worker."""

    @eventually(within="15s")
    def each_ticket_is_complete(self, node, history):
        found = report(node)
        for bought in history.ok("buy"):
            assert bought.id in found["receipts"], bought
            assert bought.id in found["letters"], bought


class SalesAndSeats(Sales):
    @operation
    def add_seat(self, node, random):
        if (status := post(node, f"/add/show{random.randrange(1000)}")) != 200:
            raise ConnectionError(status)
