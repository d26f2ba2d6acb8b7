"""A site fills a cache of aiohttp-client-cache in bulk, and reads from it."""

import sys
from pathlib import Path

import httpx
from stormcellar import Service, SQLite, journey

UVICORN = [sys.executable, "-m", "uvicorn", "--host={host}", "--port={port}"]


@journey
def store_rates(node, set_up):
    http = httpx.Client(base_url=node.url)
    with set_up:
        http.get("/rates/EUR").raise_for_status()  # The first use creates the cache's table.
    http.post("/rates", json={"EUR": "1.10", "GBP": "1.30"}).raise_for_status()
    assert http.get("/rates/EUR").json() == {"rate": "1.10"}
    http.post("/rates", json={"EUR": "1.12", "CHF": "1.20"}).raise_for_status()
    for currency, rate in (("EUR", "1.12"), ("GBP", "1.30"), ("CHF", "1.20")):
        assert http.get(f"/rates/{currency}").json() == {"rate": rate}


def test_aiohttp_cache_bulk(chaos_run):
    site = Service(
        {"app": [*UVICORN, "rates:app"], "db": SQLite()},
        env={"CACHE": "{db_path}"},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, store_rates)
