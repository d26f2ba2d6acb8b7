"""A journey overlaps the reads that fill a cache, although the cache itself is not compared."""

import sys
from pathlib import Path
from urllib.request import urlopen

import pytest

from stormcellar import Postgres, Redis, Service, journey, run
from tests.support import programs
from tests.support.box_office import MARKS, post

pytestmark = [*MARKS, pytest.mark.usefixtures("shared_imports")]


@journey
def look_and_order(node):
    with urlopen(f"{node.url}/offer") as response:
        response.read()
    post(node, "/orders")


@pytest.mark.parametrize("version", ["broken", "correct"])
def test_reads_that_fill_a_cache(version, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    program = [sys.executable, "price_cache.py"]
    service = Service(
        {"app": [*program, "{host}", "{port}"], "db": Postgres(), "cache": Redis()},
        env={"DB": "{db_url}", "CACHE": "{cache_url}", "BUG": "yes" if version == "broken" else ""},
        prepare={"app": [*program, "migrate"]},
        cwd=Path(programs.__file__).parent,
    )
    result = run(
        service, look_and_order, cluster="sim", seed=1, keep_going=False, shrink=False, skip_aims=["steps"]
    )
    if version == "broken":
        assert result.status == "invalid", result.text
        assert result.cause.kinds == ("response: GET /offer",)
    else:
        assert result.valid, result.text
        assert "miss a cache together" in " ".join(result.text.split())
