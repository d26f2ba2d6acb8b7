"""Keeps a lease of etcd alive, and checks that its key stays."""

import time
from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPException
from typing import Any

from stormcellar.systems import Refused
from stormcellar.systems.clients.etcd import plain

TTL_S = 2
KEPT_S = TTL_S + 1
"""The leader only looks for expired leases twice a second."""
PAUSE_S = 0.2
PROMISED_S = TTL_S / 2
"""The key must stay for so long after an acknowledged renewal was sent. The rest allows for fast clocks."""


def keep_alive(ask: Callable[..., Any]) -> str:
    """A lease may rightly expire while renewals fail or are slow, so only a loss soon after one counts."""
    began_s = renewed_s = time.monotonic()
    try:
        lease = ask("lease/grant", TTL=TTL_S)["ID"]
        key = plain(f"renewed/{lease}")
        ask("kv/put", key=key, lease=lease)
    except (OSError, HTTPException) as error:
        raise Refused(f"it has stored no key with a lease: {error}") from None
    renewals = 0
    while (sent_s := time.monotonic()) < began_s + KEPT_S:
        with suppress(OSError, HTTPException, ValueError):  # a stream may end with a second document
            if int(ask("lease/keepalive", ID=lease).get("result", {}).get("TTL", 0)) > 0:
                renewed_s, renewals = sent_s, renewals + 1
            if "kvs" not in ask("kv/range", key=key):
                assert time.monotonic() - renewed_s > PROMISED_S, (
                    f"a key is gone within {PROMISED_S:g} s after its lease was extended by {TTL_S} s"
                )
                break
        time.sleep(PAUSE_S)
    if not renewals:
        raise Refused("no renewal was acknowledged")
    return f"a lease of {TTL_S} s was renewed {renewals} times"
