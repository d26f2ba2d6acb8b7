"""A site caches weather forecasts for a second with Hishel."""

import sys
from pathlib import Path

import httpx
from stormcellar import Fake, Scenario, Service, operation

http = httpx.Client(timeout=5)


def forecast(request):
    return {"path": request.path}


class Forecasts(Scenario):
    @operation
    def look_up(self, node, random):
        path = f"/towns/{random.randrange(20)}"
        assert http.get(node.url + path).raise_for_status().json() == {"path": path}


def test_hishel_expiry(chaos_run):
    site = Service(
        {"app": [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}", "forecasts:app"]},
        fakes={"weather": Fake(forecast)},
        env={"CACHE": "{data}/cache", "WEATHER_URL": "{weather_url}"},
        cwd=Path(__file__).parent,
    )
    # A cache makes no promise for power failures.
    chaos_run(site, Forecasts, skip_faults=["power"])
