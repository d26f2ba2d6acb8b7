"""A site caches weather forecasts for an hour with CacheControl, and its users can refresh them."""

import sys
from email.utils import formatdate
from pathlib import Path

import httpx
from stormcellar import Fake, Service, journey

GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


def forecast(request):
    return 200, {"sky": "clear"}, {"Cache-Control": "max-age=3600", "Date": formatdate(usegmt=True)}


@journey
def look_up_and_refresh(node):
    http = httpx.Client(base_url=node.url)
    for _ in range(2):
        assert http.get("/towns/oslo").json() == {"sky": "clear"}
    assert http.post("/towns/oslo/refresh").json() == {"sky": "clear"}
    assert http.get("/towns/oslo").json() == {"sky": "clear"}


def test_cachecontrol_overwrite(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "forecasts:app"]},
        fakes={"weather": Fake(forecast)},
        env={"CACHE": "{data}/web_cache", "WEATHER_URL": "{weather_url}"},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, look_up_and_refresh)
