"""Sends the jobs of a contended key to its owner, and encodes their outcomes there.

`store/core/hot_keys/` chooses the owner, and sees to it that the jobs run at most once. Whatever the owner
does not run is left to this node, such as a job with a large response.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.msgpack import Decoder, Encoder
from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.journal import SMALL_BYTES
from stormcellar.store.core.messages import Failed
from stormcellar.store.resp.backend import Backend, Effect
from stormcellar.store.resp.connection import Port
from stormcellar.store.resp.errors import uncertain
from stormcellar.store.resp.jobs import Job, Outcome
from stormcellar.store.resp.scripts.commands import self_contained
from stormcellar.store.resp.wire import Encoded, Words, encode

WORK_BYTES_MAX: Final = 64 << 10
"""The most that the commands of one message may have."""

_encode: Final = Encoder().encode
decode_jobs: Final = Decoder(list[Job]).decode
_decode_outcomes: Final = Decoder(list[tuple[bytes, Effect]]).decode


async def forward(port: Port, backend: Backend, jobs: Sequence[Job]) -> list[Outcome]:
    """The outcomes of the first jobs, if an owner has run any. Raises `Refused` if the time is over."""
    if port.owners is None or not jobs[0].keys or (owner := port.owners.owner_of(jobs[0].keys[0])) is None:
        return []
    sent = _portable(port, jobs)
    result = await port.owners.forward(owner, _encode(sent), backend.left_s()) if sent else None
    if isinstance(result, Failed):
        sometimes("forwarded commands of Redis had an unknown outcome", *jobs[0].keys)
        return [Outcome(uncertain(result.text), "unknown")] * len(sent)
    if result is None:
        return []
    sometimes("an owner ran forwarded commands of Redis", *jobs[0].keys)
    return [Outcome(Encoded(reply), effect) for reply, effect in _decode_outcomes(result)]


def encode_outcomes(jobs: Sequence[Job], outcomes: Sequence[Outcome]) -> bytes:
    pairs = zip(jobs, outcomes, strict=False)
    return _encode([(encode(outcome.reply, job.protocol), outcome.effect) for job, outcome in pairs])


def _portable(port: Port, jobs: Sequence[Job]) -> list[Job]:
    """The first jobs that fit into a message, in a form that needs nothing of this node."""
    portable: list[Job] = []
    size = 0
    for job in jobs:
        commands: list[Words] = []
        for words in job.commands:
            if (contained := self_contained(port, words)) is None:
                return portable
            commands.append(contained)
            size += sum(map(len, contained))
        if size > WORK_BYTES_MAX:
            break
        portable.append(replace(job, commands=commands, reply_bytes_max=SMALL_BYTES))
    return portable
