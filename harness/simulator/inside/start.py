"""Replaces the lowest layer of Python, before any other module is imported, and starts the server."""

from __future__ import annotations

import sys
from importlib import import_module

LAYERS = (
    "locks",
    "polling",
    "clocks",
    "threads",
    "forking",
    "replicas",
    "endpoints",
    "sockets",
    "contexts",
    "descriptors",
    "names",
    "signals",
    "children",
    "spawning",
    "semaphores",
    "processors",
    "dates",
    "randomness",
    "killing",
    "tls",
    "green_threads",
)
"""Each replaces a part of the standard library, which the later ones import."""


def main(fd: int, journal_fd: int) -> None:
    for name in LAYERS:
        import_module(f"stormcellar.harness.simulator.inside.{name}").install()
    sys.modules["uvloop"] = None  # type: ignore[assignment]  # it is in C, with sockets of its own
    import_module("stormcellar.harness.simulator.inside.server").main(fd, journal_fd)
