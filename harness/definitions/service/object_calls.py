"""Calls the methods of an object that lives inside a node (`object_node.py`).

Each client thread keeps one connection, and the node serves each connection with one thread. So a client's
calls all run in the same thread, as libraries with thread-local state expect.
"""

from __future__ import annotations

import inspect
import select
import socket
import threading
from functools import partial
from io import BufferedRWPair
from pathlib import Path
from typing import Any

from stormcellar.harness.core.interfaces.calls import Refused, Undecided
from stormcellar.harness.definitions.database.cancellation import current
from stormcellar.harness.definitions.database.function_session import Function
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.scenario.performer import Context, MethodCall
from stormcellar.harness.definitions.service.frames import SECRET_FILE, receive, send

_own = threading.local()


class _Connection:
    def __init__(self, node: Node) -> None:
        self.node = node
        self._socket = socket.create_connection((node.host, node.port))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.stream: BufferedRWPair = self._socket.makefile("rwb")
        self.stream.write(Path(node.home, SECRET_FILE).read_bytes())

    def is_closed(self) -> bool:
        """Between two calls a node sends nothing but the end of the connection."""
        poller = select.poll()
        poller.register(self._socket, select.POLLIN)
        return bool(poller.poll(0))

    def __del__(self) -> None:
        if hasattr(self, "_socket"):
            self._socket.close()


def methods_of(kind: type) -> dict[str, Function]:
    """Returns a client function for each public method of the class. `delete_min` is the operation
    `delete-min`."""
    names = [name for name, _ in inspect.getmembers(kind, inspect.isroutine) if not name.startswith("_")]
    return {name.replace("_", "-"): partial(_call_method, name) for name in names} | {
        name: partial(_call_method, name) for name in names
    }


def _call_method(name: str, node: Node, key: str | None, *arguments: Any) -> Any:
    return _call(node, ("method", name, key, arguments), None)


def perform(request: MethodCall, node: Node, context: Context) -> Any:
    """Like `Performer.call`, for a scenario inside the node."""
    return _call(node, ("perform", request, node), context)


def _call(node: Node, message: tuple[Any, ...], context: Context | None) -> Any:
    connection: _Connection | None = getattr(_own, "connection", None)
    _own.connection = None  # until the call has ended properly
    if connection is None or connection.node != node or connection.is_closed():
        connection = _Connection(node)
    order = current.order
    send(connection.stream, (order.point if order else None, *message))
    while True:
        kind, value = receive(connection.stream)
        if kind == "operations" and context:
            send(connection.stream, context.operations())
        elif kind == "chosen" and context:
            context.chosen(value)
        elif kind == "noted" and context:
            context.noted(value)
        elif kind == "cancelled" and order:
            order.report(value)
        else:
            break
    _own.connection = connection
    if kind != "result":
        raise Refused(value) if kind == "refused" else Undecided(value)
    return value
