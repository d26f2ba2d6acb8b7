"""Each function uses one unchanged library as its manual does: `python library_programs.py NAME`.

They get the variables of a cluster's `env`. Each runs in a process of its own, because of Django's settings.
"""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

import redis

URL = os.environ["REDIS_URL"]
LIFE_S = 600


def contend(new_lock):
    """Three threads add to a key, in a way that only a working lock keeps right."""
    client = redis.from_url(URL)

    def add(_):
        with new_lock(client):
            client.set("total", int(client.get("total") or 0) + 1)

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(add, range(9)))
    assert client.get("total") == b"9"


def redis_py_lock():
    contend(lambda client: client.lock("job", timeout=LIFE_S, sleep=0.02))


def pottery_redlock():
    from pottery import Redlock

    contend(lambda client: Redlock(key="job", masters={client}, auto_release_time=LIFE_S))


def limits_fixed_window():
    import limits

    limiter = limits.strategies.FixedWindowRateLimiter(limits.storage.storage_from_string(URL))
    rate = limits.parse("3/hour")
    assert [limiter.hit(rate, "user") for _ in range(5)] == [True] * 3 + [False] * 2
    assert limiter.get_window_stats(rate, "user").remaining == 0


def django_cache(backend="django.core.cache.backends.redis.RedisCache", location=URL, options=(), **more):
    import django
    from django.conf import settings
    from django.core.cache import cache

    own = {"BACKEND": backend, "LOCATION": location, "OPTIONS": dict(options)}
    settings.configure(CACHES={"default": own}, SECRET_KEY="x", **more)
    django.setup()
    return cache


def django_ratelimit():
    django_cache()
    from django.test import RequestFactory
    from django_ratelimit.core import is_ratelimited

    request = RequestFactory().get("/")
    limited = [is_ratelimited(request, "all", key="ip", rate="3/1000d", increment=True) for _ in range(5)]
    assert limited == [False] * 3 + [True] * 2


def django_sessions():
    django_cache()
    from django.contrib.sessions.backends.cache import SessionStore

    session = SessionStore()
    session["user"] = 1
    session.save()
    session.cycle_key()
    assert SessionStore(session.session_key)["user"] == 1


def django_redis_with_sentinels():
    nodes = [node.split(":") for node in os.environ["REDIS_SENTINELS"].split(",")]
    cache = django_cache(
        "django_redis.cache.RedisCache",
        "redis://stormcellar/0",
        {"CLIENT_CLASS": "django_redis.client.SentinelClient", "SENTINELS": nodes},
        DJANGO_REDIS_CONNECTION_FACTORY="django_redis.pool.SentinelConnectionFactory",
    )
    assert [cache.add("n", 1, LIFE_S), cache.add("n", 1), cache.incr("n")] == [True, False, 2]
    contend(lambda client: cache.lock("job", timeout=LIFE_S, sleep=0.02))


def flask_session():
    import flask
    from flask_session import Session

    app = flask.Flask("shop")
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.from_url(URL))
    Session(app)

    @app.route("/")
    def count():
        flask.session["n"] = flask.session.get("n", 0) + 1
        return str(flask.session["n"])

    browser = app.test_client()
    assert [browser.get("/").text for _ in range(3)] == ["1", "2", "3"]


def powertools_idempotency():
    from aws_lambda_powertools.utilities.idempotency import idempotent_function
    from aws_lambda_powertools.utilities.idempotency.persistence.cache import CachePersistenceLayer

    calls, layer = [], CachePersistenceLayer(client=redis.from_url(URL, decode_responses=True))

    @idempotent_function(data_keyword_argument="order", persistence_store=layer)
    def pay(order):
        calls.append(order)
        return {"paid": order["id"]}

    assert pay(order={"id": 1}) == pay(order={"id": 1}) == {"paid": 1}
    assert len(calls) == 1


if __name__ == "__main__":
    globals()[sys.argv[1]]()
