"""The child program of `stress.py`: a leader, and children that use up processors or memory.

The leader waits for a line on its input, prints its children's process ids, and ends with all of them at the
end of its input; so none outlives the agent. All of them volunteer to the kernel's OOM killer.
"""

from __future__ import annotations

import ctypes
import json
import mmap
import os
import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from stormcellar.harness.hosts.agent.linux.memory import memory

BLOCK_BYTES = 8 << 20
PIECE_BYTES = 64 << 20
_PR_SET_PDEATHSIG = 1


def main(words: Sequence[str]) -> None:
    """Arguments: `cpu PROCESSES` or `memory BYTES`."""
    kind, amount = words[0], int(words[1])
    if not sys.stdin.readline():
        return
    with open("/proc/self/oom_score_adj", "w") as score:
        score.write("1000")
    if kind == "cpu":
        children = [_child(burn) for _ in range(amount)]
    else:
        children = [_child(lambda: hog(amount))]
    print(json.dumps(children), flush=True)
    sys.stdin.read()
    for child in children:
        os.kill(child, signal.SIGKILL)  # not reaped yet, so the process id is still valid


def burn() -> None:
    while True:
        pass


def hog(wanted: int) -> None:
    """Fills memory until `wanted` bytes are held, or no more can be spared, and keeps it."""
    block = os.urandom(BLOCK_BYTES)
    held: list[mmap.mmap] = []
    while wanted > 0:
        piece = mmap.mmap(-1, min(wanted, PIECE_BYTES))
        with suppress(OSError):  # the kernel has no huge pages
            piece.madvise(mmap.MADV_HUGEPAGE)
        held.append(piece)
        wanted -= len(piece)
        while piece.tell() < len(piece) and memory().spare > BLOCK_BYTES:
            piece.write(block[: len(piece) - piece.tell()])
    while True:
        time.sleep(3600)


def _child(work: Callable[[], None]) -> int:
    """Runs `work` in a child that ends with this process. The child has its own session, since some kernels
    share out processors by session."""
    parent = os.getpid()
    pid = os.fork()
    if pid:
        return pid
    try:
        os.setsid()
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() == parent:
            work()
    finally:
        os._exit(1)
