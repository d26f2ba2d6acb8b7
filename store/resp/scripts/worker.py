"""The process in which scripts run. It passes strings between its standard streams and `sandbox.lua`.

No Python object enters Lua. In case a script finds a bug in Lua itself, the process also gives up opening any
further file or socket. It imports nothing of Stormcellar, so that it starts quickly.
"""

from __future__ import annotations

import os
import signal
import struct
import sys
import time
from pathlib import Path
from typing import Any, Final

CPU_S: Final = 0.5
"""The longest that a script may compute."""
MEMORY_MIB: Final = 64
REQUEST: Final = struct.Struct("!QdI")
"""The number of a run, its seconds, and the length of its input. The kernel kills this process once the run
has computed for so long. A run is over when another one begins."""
RESPONSE: Final = struct.Struct("!I")
"""The length of the output."""


def main() -> None:
    assert sys.platform != "win32"
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the node ends this process
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    step, forget = _sandbox(seed=int.from_bytes(os.urandom(4)) >> 1)
    _give_up_rights()
    current, left_s = 0, 0.0
    while head := sys.stdin.buffer.read(REQUEST.size):
        run, cpu_s, size = REQUEST.unpack(head)
        if run != current:
            forget(current)
            current, left_s = run, cpu_s
        message, began_s = sys.stdin.buffer.read(size), time.process_time()
        signal.setitimer(signal.ITIMER_PROF, max(left_s, 1e-6))
        output = step(run, message)
        signal.setitimer(signal.ITIMER_PROF, 0)
        left_s -= time.process_time() - began_s
        sys.stdout.buffer.write(RESPONSE.pack(len(output)) + output)
        sys.stdout.buffer.flush()


def _sandbox(seed: int = 1) -> Any:
    """The two functions that `sandbox.lua` returns. `seed` is for `math.random`."""
    from lupa.lua51 import LuaRuntime  # type: ignore[import-untyped]

    lua = LuaRuntime(encoding=None, register_eval=False, register_builtins=False, max_memory=MEMORY_MIB << 20)

    def run(file: str, *arguments: object) -> Any:
        chunk = lua.globals().loadstring(Path(__file__).with_name(file).read_bytes(), b"=sandbox")
        return chunk(*arguments)

    lua.globals().math.randomseed(seed)
    return run("sandbox.lua", run("cjson.lua"))


def _give_up_rights() -> None:
    assert sys.platform != "win32"
    import resource

    for limit in (resource.RLIMIT_NOFILE, resource.RLIMIT_NPROC, resource.RLIMIT_CORE):
        resource.setrlimit(limit, (0, 0))


if __name__ == "__main__":
    main()
