"""A site whose processes share Hishel's cache of files."""

import os
from pathlib import Path

import hishel
from flask import Flask

storage = hishel.FileStorage(base_path=Path(os.environ["CACHE"]), ttl=1, check_ttl_every=1)
weather = hishel.CacheClient(storage=storage, controller=hishel.Controller(force_cache=True), timeout=2)
app = Flask(__name__)


@app.get("/towns/<town>")
def show(town):
    return weather.get(f"{os.environ['WEATHER_URL']}/towns/{town}").json()
