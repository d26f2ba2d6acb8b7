"""Ends this process when its parent ends, in any way. Tests and `kv cluster run` start nodes so.

The parent holds the other end of stdin; this process ends when that closes. Linux also kills it directly,
even while it is stopped, but does so when the *thread* that started it ends: start nodes from a thread that
stays.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
import threading
from typing import Final

_PR_SET_PDEATHSIG: Final = 1


def die_with_parent() -> None:
    parent = os.getppid()
    if sys.platform == "linux":
        ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
        if os.getppid() != parent:
            os._exit(1)
    threading.Thread(target=_end_at_eof, name="orphan", daemon=True).start()


def _end_at_eof() -> None:
    try:
        while os.read(0, 4096):
            pass
    except OSError:
        pass
    os._exit(1)
