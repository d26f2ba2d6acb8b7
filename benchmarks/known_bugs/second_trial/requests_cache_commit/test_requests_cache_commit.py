"""Threads share a session of requests-cache, which keeps its responses in SQLite."""

from pathlib import Path

from requests_cache import CachedSession
from stormcellar import Fake, Scenario, Service, operation


def forecast(request):
    return {"path": request.path}


class Forecasts(Scenario):
    def __init__(self, data, weather_url):
        self.url = weather_url
        self.session = CachedSession(Path(data, "cache"), expire_after=1)

    @operation(weight=5)
    def look_up(self, random):
        path = f"/towns/{random.randrange(20)}"
        assert self.session.get(self.url + path, timeout=2).json() == {"path": path}

    @operation
    def tidy(self):
        self.session.cache.delete(expired=True)


def test_requests_cache_commit(chaos_run):
    # A cache makes no promise for power failures.
    chaos_run(Service({"app": Forecasts}, fakes={"weather": Fake(forecast)}), skip_faults=["power"])
