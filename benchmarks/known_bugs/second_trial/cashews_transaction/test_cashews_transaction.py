"""A site counts each user's sessions in transactions of cashews."""

import sys
from pathlib import Path

import httpx
from stormcellar import Redis, Service, journey

UVICORN = [sys.executable, "-m", "uvicorn", "--host={host}", "--port={port}"]


@journey
def log_in_and_out(node):
    http = httpx.Client(base_url=node.url)
    http.post("/users/ann/sessions/phone").raise_for_status()
    http.post("/users/ann/sessions/laptop").raise_for_status()
    assert http.get("/users/ann").json() == [2, "laptop"]
    http.delete("/users/ann/sessions").raise_for_status()
    assert http.get("/users/ann").json() == [None, None]


def test_cashews_transaction(chaos_run):
    site = Service(
        {"app": [*UVICORN, "sessions:app"], "db": Redis()},
        env={"REDIS_URL": "{db_url}"},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, log_in_and_out)
