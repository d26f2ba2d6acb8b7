"""A job is what takes effect atomically: one command or script, or the commands between MULTI and EXEC."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

import trio
from msgspec import Struct

from stormcellar.store.resp.backend import Backend, Effect
from stormcellar.store.resp.draft import Version
from stormcellar.store.resp.wire import Reply, Words


class Job(Struct, frozen=True, array_like=True):
    """`keys` are those that it names, in order; a script may use others. `watched` is None unless the job is
    a transaction. `protocol` is the version of RESP that its client speaks. Unless `reply_bytes_max` is 0, a
    job with a larger response must not take effect."""

    keys: tuple[str, ...]
    commands: list[Words]
    watched: dict[str, Version] | None
    protocol: int
    reply_bytes_max: int = 0


class Outcome(NamedTuple):
    reply: Reply
    effect: Effect


@dataclass(slots=True, eq=False)
class Waiter:
    """Jobs with the same keys, which run in their order within the time of `backend`. The waiter is done once
    it has `outcomes`, which may only be those of its first jobs."""

    jobs: list[Job]
    backend: Backend
    is_forwarded: bool = False
    """Whether another node has sent the jobs."""
    outcomes: list[Outcome] | None = None
    woken: trio.Event = field(default_factory=trio.Event)
