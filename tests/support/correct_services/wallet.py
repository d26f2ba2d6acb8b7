"""Keeps the deposits of users, who log in for a token and have a rate limit."""

import json
import os
import secrets
import time

from flask import Flask, abort, request
from itsdangerous import BadSignature, URLSafeTimedSerializer
from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from stormcellar import always

TOKEN_S, LOCK_S, CACHE_S, REQUESTS_PER_SECOND = 900, 5, 2, 50
SAVE_AND_UNLOCK = """
if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
redis.call('set', KEYS[2], ARGV[2])
return redis.call('del', KEYS[1])
"""
"""A holder may have been paused for longer than the lock lives, so the write checks that it still has it."""

app, tokens = Flask(__name__), URLSafeTimedSerializer("a key for tests")
redis = Redis.from_url(os.environ["REDIS_URL"], socket_timeout=2, retry=Retry(NoBackoff(), 0))


def current_user() -> str:
    try:
        user = tokens.loads(request.headers["Authorization"], max_age=TOKEN_S)
    except BadSignature:
        abort(401)
    window = f"requests:{user}:{int(time.time())}"
    count, _ = redis.pipeline().incr(window).expire(window, 2).execute()
    if count > REQUESTS_PER_SECOND:
        abort(429)
    return user


@app.post("/tokens/<user>")
def log_in(user):
    return tokens.dumps(user)


@app.put("/deposits/<id>")
def deposit(id):
    user, owner, began = current_user(), secrets.token_hex(8), time.monotonic()
    if not redis.set(f"lock:{user}", owner, nx=True, ex=LOCK_S):
        abort(409)
    deposits = {*json.loads(redis.get(f"deposits:{user}") or "[]"), id}
    time.sleep(0.01)  # a check for fraud
    keys = f"lock:{user}", f"deposits:{user}"
    if not redis.eval(SAVE_AND_UNLOCK, len(keys), *keys, owner, json.dumps(sorted(deposits))):
        always(time.monotonic() - began > LOCK_S / 2, "a lock lives for most of its TTL")
        abort(409)
    return ""


@app.get("/deposits/<user>")
def deposits(user):
    if (cached := redis.get(f"cache:{user}")) is None:
        cached = redis.get(f"deposits:{user}") or "[]"
        redis.set(f"cache:{user}", cached, ex=CACHE_S)
    return cached
