"""`heal` on a host: ends an agent that still runs there, then undoes what its undo log holds.

An agent that is stuck in the kernel cannot undo anything.
"""

from __future__ import annotations

import os
import signal
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from stormcellar.harness.hosts.agent.context import HostError
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.linux.proc import identify
from stormcellar.harness.hosts.agent.lock import Lock, unshare_mounts
from stormcellar.harness.hosts.agent.undo import undo_entries

END_LIMIT_S = 15.0
"""For an agent to undo its faults after SIGTERM, before it is killed; and again as long for its guard
process."""
UNDO_TRIES = 5
UNDO_PAUSE_S = 2.0
_POLL_S = 0.01


def recover(state_dir: Path, set_aside: bool = False) -> dict[str, Any]:
    """`undone` and `failed` are sentences; `ended` is the process number of the agent that held the host, or
    None. `set_aside`: see `undo_entries`."""
    lock = Lock(state_dir)
    try:
        ended = _end_holder(lock)
    except HostError as error:
        return {"ended": None, "undone": [], "failed": [str(error)]}
    before = lock.read().get("undone", []) if ended is not None else []
    unshare_mounts()  # undo functions must not unmount what others have mounted
    result = undo_entries(state_dir, set_aside)
    return {"ended": ended, "undone": before + result.undone, "failed": result.failed}


def outlive(state_dir: Path) -> dict[str, Any]:
    """Waits until no agent runs, and undoes what is left. An entry that fails is tried a few more times."""
    lock = Lock(state_dir)
    lock.wait()
    unshare_mounts()
    undone: list[str] = []
    for tries_left in reversed(range(UNDO_TRIES)):
        result = undo_entries(state_dir)
        undone += result.undone
        if not (result.failed and tries_left):
            break
        time.sleep(UNDO_PAUSE_S)
    return {"undone": undone, "failed": result.failed}


def _end_holder(lock: Lock) -> int | None:
    """Takes the lock, ending the agent that holds it, if any; returns that agent's process number."""
    ended = None

    def taken(signum: int) -> bool:
        nonlocal ended
        if lock.take():
            return True
        holder = lock.read().get("holder")
        if holder is not None and _lives(holder):
            ended = int(holder[0])
            with suppress(ProcessLookupError):
                os.kill(ended, signum)
        return False

    for signum in (signal.SIGTERM, signal.SIGKILL):
        if wait_until(partial(taken, signum), END_LIMIT_S, _POLL_S):
            return ended
    raise HostError(f"the fault agent of another run (process {ended}) does not end")


def _lives(holder: list[Any]) -> bool:
    try:
        return list(identify(holder[0])) == holder
    except (ProcessLookupError, TypeError, IndexError):
        return False
