"""A site whose processes share CacheControl's cache of files."""

import os

import requests
from cachecontrol import CacheControl
from cachecontrol.caches import SeparateBodyFileCache
from flask import Flask

weather = CacheControl(requests.Session(), cache=SeparateBodyFileCache(os.environ["CACHE"]))
app = Flask(__name__)


def forecast(town, headers):
    return weather.get(f"{os.environ['WEATHER_URL']}/towns/{town}", headers=headers, timeout=5).json()


@app.get("/towns/<town>")
def show(town):
    return forecast(town, {})


@app.post("/towns/<town>/refresh")
def refresh(town):
    return forecast(town, {"Cache-Control": "no-cache"})
