"""Responds to HTTP while the node's own thread is stuck in a commit, so that a probe learns the reason."""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable
from typing import Final

import trio

from stormcellar.store.client.operations import LEVEL
from stormcellar.store.core.messages import Body, Failed, Response
from stormcellar.store.net.handshake import Security
from stormcellar.store.web.http import HttpServer
from stormcellar.store.web.routes import DISK_HANGS, Routes

LOOK_S: Final = 0.05

_log = logging.getLogger(__name__)


def stand_in(listener: socket.socket, security: Security, is_stuck: Callable[[], bool]) -> None:
    """Takes the new connections of `listener` as long as the node `is_stuck`, and refuses their requests. It
    runs in another thread, and uses nothing of the node."""
    try:
        with listener.dup() as own:
            trio.run(_serve, own, security, is_stuck)
    except* OSError as errors:  # the node may continue, so this must not end the thread
        _log.warning("HTTP gets no responses while the disk hangs: %s", errors.exceptions[0])


async def _serve(listener: socket.socket, security: Security, is_stuck: Callable[[], bool]) -> None:
    routes = Routes(_refuse, lambda status: b"", lambda key: LEVEL, disk_hangs=lambda: True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(HttpServer(listener, routes, security.token, security.context).run)
        while is_stuck():  # noqa: ASYNC110
            await trio.sleep(LOOK_S)
        nursery.cancel_scope.cancel()


async def _refuse(body: Body, timeout_s: float) -> Response:
    await trio.lowlevel.checkpoint()
    return Failed(1, "unavailable", DISK_HANGS)
