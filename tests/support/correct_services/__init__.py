"""Three small services without bugs, built as teams build theirs. A search must find nothing in them.

orders    FastAPI, async SQLAlchemy, an outbox, and a payment provider (`provider`) that keeps its charges
wallet    Flask, signed tokens, a rate limit, a cache, and a lock in Redis with a TTL
reports   Django, and Celery with `acks_late` on a supervised worker

`scenarios` has their tests' side.
"""
