"""Runs the jobs that other nodes have forwarded, in the same queues as those of this node's clients."""

from __future__ import annotations

import logging
import math
import traceback
from collections.abc import Callable

import trio

from stormcellar.marks import sometimes
from stormcellar.store.core.messages import Failed
from stormcellar.store.logs import event
from stormcellar.store.resp import combining
from stormcellar.store.resp.backend import Backend
from stormcellar.store.resp.connection import Port
from stormcellar.store.resp.forwarding import decode_jobs, encode_outcomes
from stormcellar.store.resp.jobs import Waiter
from stormcellar.store.resp.scripts.commands import SCRIPT_COMMANDS

Finish = Callable[[bytes | Failed], None]

_log = logging.getLogger(__name__)


class ForwardedJobs:
    def __init__(self, port: Port) -> None:
        self._port = port
        self._send, self._receive = trio.open_memory_channel[tuple[bytes, float, Finish]](math.inf)

    def take(self, work: bytes, timeout_s: float, finish: Finish) -> None:
        self._send.send_nowait((work, timeout_s, finish))

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            async for taken in self._receive:
                nursery.start_soon(self._serve, *taken)

    async def _serve(self, work: bytes, timeout_s: float, finish: Finish) -> None:
        try:
            outcome = await self._outcome(work, timeout_s)
        except Exception as error:  # no request may end the node
            event(_log, logging.ERROR, "request-crashed", traceback=traceback.format_exc(limit=-20))
            outcome = Failed(0, "internal", f"a bug in the key's owner: {error!r:.300}")
        finish(outcome)

    async def _outcome(self, work: bytes, timeout_s: float) -> bytes | Failed:
        """With the failure `unavailable`, the sender runs the jobs itself."""
        port, jobs = self._port, decode_jobs(work)
        has_script = any(words[0].upper() in SCRIPT_COMMANDS for job in jobs for words in job.commands)
        if has_script and port.interpreter is None:
            return Failed(0, "unavailable", "scripts are switched off")
        backend = Backend(port.node, min(timeout_s, port.timeout_s))
        backend.begin()
        outcomes = await combining.run(port, Waiter(jobs, backend, is_forwarded=True))
        if outcomes and all(outcome.effect == "unavailable" for outcome in outcomes):
            sometimes("an owner could not serve forwarded commands of Redis", *jobs[0].keys)
            return Failed(0, "unavailable", "the owner could not serve")
        return encode_outcomes(jobs, outcomes)
