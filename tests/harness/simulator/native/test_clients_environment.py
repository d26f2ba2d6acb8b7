"""A simulated scenario that reads the service's variables reaches the run's database."""

import os
import sys

import pytest
import redis

from stormcellar import Redis, Scenario, Service, operation, run

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc", "redis-server")]


class Direct(Scenario):
    @operation
    def count(self):
        assert "ONLY_FOR_NODES" not in os.environ
        assert os.environ["MODE"] == "test"
        assert redis.from_url(os.environ["CACHE_URL"]).incr("visits")


def test_clients_get_database_variables(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CACHE_URL", f"unix://{tmp_path}/the-developers.sock")
    programs = {"app": [sys.executable, "-m", "http.server", "{port}"], "cache": Redis()}
    env = {"CACHE_URL": "{cache_url}", "MODE": "test", "ONLY_FOR_NODES": "{data}/log"}
    service = Service(programs, env=env)
    result = run(service, Direct, cluster="sim", seed=1, faults=[], time_limit=0.2, rate=20)
    assert result, result.text
