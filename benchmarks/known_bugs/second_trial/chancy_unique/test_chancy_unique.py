"""Chancy promises that only one job with a unique key is queued or running at a time."""

import importlib
import sys
from pathlib import Path

import psycopg
from chancy import Chancy
from stormcellar import Postgres, Scenario, Service, eventually, operation

OVERLAPS = """select a.account from imports a join imports b
on a.account = b.account and a.ctid < b.ctid and a.began < b.ended and b.began < a.ended"""


class Imports(Scenario):
    def __init__(self, db_url):
        self.url, self.chancy = db_url, Chancy(db_url)
        self.job = importlib.import_module("imports").import_account.job  # it needs the node's environment

    async def __aenter__(self):
        await self.chancy.__aenter__()

    async def __aexit__(self, *error):
        await self.chancy.__aexit__(*error)

    @operation
    async def request_import(self, random):
        account = random.choice(["ann", "bob", "eve"])
        await self.chancy.push(self.job.with_unique_key(account).with_kwargs(account=account))

    @eventually(holds_for="10s")
    def imports_of_one_account_never_overlap(self):
        with psycopg.connect(self.url, connect_timeout=2) as db:
            assert db.execute(OVERLAPS).fetchall() == []


def test_chancy_unique(chaos_run):
    worker = [sys.executable, "imports.py"]
    service = Service(
        {"app": Imports, "worker1": worker, "worker2": worker, "db": Postgres()},
        env={"DATABASE_URL": "{db_url}"},
        prepare={"app": [*worker, "migrate"]},
        supervised=["app", "worker1", "worker2"],
        cwd=Path(__file__).parent,
    )
    # The rule compares the workers' clocks.
    chaos_run(service, skip_faults=["clock", "strobe"])
