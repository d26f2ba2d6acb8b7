"""Runs several jobs on one draft, so that they share their reads and one commit.

Each job sees the changes of those before it, and all take effect at the moment of the commit. All of them
were waiting before the first read, so that is an order which their clients could have seen anyway.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import trio

from stormcellar.marks import sometimes
from stormcellar.store.resp.backend import Backend
from stormcellar.store.resp.connection import Port
from stormcellar.store.resp.data_commands import DATA_COMMANDS
from stormcellar.store.resp.draft import Draft
from stormcellar.store.resp.errors import CommandError, Refused, unavailable
from stormcellar.store.resp.jobs import Job, Outcome
from stormcellar.store.resp.memory import Share
from stormcellar.store.resp.scripts.commands import SCRIPT_COMMANDS, named_keys
from stormcellar.store.resp.wire import Null, Reply, Words, data_bytes, encode

COMPUTE_S: Final = 0.1
HELD_BYTES_MAX: Final = 256 << 10
"""No further job joins a commit after this long, or once its values and responses have so many bytes."""


def keys_of(commands: Sequence[Words]) -> tuple[str, ...]:
    """The keys that `commands` name. A key that is invalid is only refused when its command runs."""
    keys: set[bytes] = set()
    for words in commands:
        command = DATA_COMMANDS.get(words[0].upper())
        keys.update(named_keys(words) if command is None else words[command.keys])
    return tuple(sorted([key.decode(errors="replace") for key in keys]))


async def _run_command(port: Port, draft: Draft, words: Words) -> Reply:
    name = words[0].upper()
    try:
        if name in DATA_COMMANDS:
            return await DATA_COMMANDS[name].run(draft, words)
        if name in SCRIPT_COMMANDS:
            return await SCRIPT_COMMANDS[name].run(port, draft, words)
    except CommandError as error:
        return error.with_traceback(None)  # the frames would keep all values in a cycle
    assert name == b"UNWATCH", name
    return "OK"


async def _run_job(port: Port, draft: Draft, job: Job) -> Reply:
    if job.watched is None:
        return await _run_command(port, draft, job.commands[0])
    for key, version in sorted(job.watched.items()):
        if draft.has_changed(key) or await draft.version(key) != version:
            return Null.ARRAY
    replies = []
    for words in job.commands:
        replies.append(await _run_command(port, draft, words))
        draft.reserve(data_bytes(replies[-1]))  # after the commit, it would be too late to refuse
    return replies


async def attempt(port: Port, backend: Backend, jobs: Sequence[Job], at_once: bool = False) -> list[Outcome]:
    """Makes one attempt to commit the first jobs, and returns their outcomes. It stops before a job that is
    refused, or whose response is too large. Raises `Conflict` or `Refused` if nothing has happened.

    With `at_once`, all keys are read and locked concurrently, and the commit waits for no other."""
    share = Share(port.response_memory, "what a command or transaction reads and returns")
    draft = Draft(backend, share)
    if at_once:
        draft.expect({key for job in jobs for key in job.keys})
    outcomes: list[Outcome] = []
    try:
        outcomes = await _run_first_jobs(port, draft, jobs)
        await draft.commit(at_once)
    except Refused as refusal:
        if not backend.is_uncertain:
            raise
        sometimes("a commit of Redis' commands had an unknown outcome", *jobs[0].keys)
        unknown = Outcome(refusal.with_traceback(None), "unknown")
        unconfirmed = Outcome(
            unavailable("it was combined with a write whose outcome is unknown"), "unavailable"
        )
        return [unknown if outcome.effect == "written" else unconfirmed for outcome in outcomes]
    finally:
        share.resize(0)
    return outcomes


async def _run_first_jobs(port: Port, draft: Draft, jobs: Sequence[Job]) -> list[Outcome]:
    outcomes: list[Outcome] = []
    last_start, replies_bytes = 0.0, 0
    for job in jobs:
        changes, puts = draft.changes(), draft.puts
        try:
            reply = await _run_job(port, draft, job)
        except Refused:
            if not outcomes:
                raise
            draft.revert_to(changes)
            break
        if job.reply_bytes_max and len(encode(reply, job.protocol)) > job.reply_bytes_max:
            draft.revert_to(changes)
            break
        outcomes.append(Outcome(reply, "written" if draft.puts > puts else "none"))
        replies_bytes += data_bytes(reply)
        last_start = last_start or trio.current_time() + COMPUTE_S
        if draft.held_bytes + replies_bytes > HELD_BYTES_MAX or trio.current_time() > last_start:
            break
    return outcomes
