"""Uses up the host's processors or memory with busy processes and filled pages (`stressor.py`).

The evidence: used processor time, held memory, and the slowdown of a fixed piece of work.
"""

from __future__ import annotations

import hashlib
import os
import secrets
import select
import subprocess
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from stormcellar.harness.hosts.agent.command import PATH
from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, HostError, Value
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.linux import proc
from stormcellar.harness.hosts.agent.linux.memory import memory

KIND = "stress"
EFFECT_LIMIT_S = 1.0
"""For the effect to show. If it takes longer, it goes on."""
POLL_S = 0.005
WINDOW_S = 0.025
"""For measuring work."""
_PIECE = bytes(4096)
_ROOT = str(Path(__file__).absolute().parents[5])
_RUN = """\
import sys
sys.path.insert(0, sys.argv[1])
from stormcellar.harness.hosts.agent.faults.stressor import main
main(sys.argv[2:])
"""


@dataclass
class Stressor:
    """A leader process with the children that do the work."""

    leader: subprocess.Popen[bytes]
    identity: proc.Identity
    tag: str
    n: int
    children: list[int] = field(default_factory=list)
    wanted_bytes: int = 0
    began: float = field(default_factory=time.monotonic)

    def alive(self) -> list[int]:
        """Running children. Their process ids stay valid while the leader lives, as it reaps none of them."""
        if self.leader.poll() is not None:
            return []
        return [pid for pid in self.children if proc.inspect_process(pid).state not in proc.ENDED]

    def cpu_ms(self) -> list[float]:
        return [_cpu_ms(pid) for pid in self.alive()]

    def held_bytes(self) -> int:
        return sum(_rss_bytes(pid) for pid in self.alive())


@OPERATIONS.add("stress-cpu")
def stress_cpu(context: Context, args: Value) -> Value:
    """Runs a busy process for each available processor. `cpu_ms`: the time that each has used so far;
    `slowdown`: work done before, divided by work done now (None if they were running already)."""
    ours: dict[str, Stressor] = context.state[KIND]
    before = None
    if "cpu" not in ours:
        before = _work_done()
        ours["cpu"] = _begin(context, "cpu", len(os.sched_getaffinity(0)))
    after = _work_done()
    stressor = ours["cpu"]
    wait_until(lambda: all(used > 0 for used in stressor.cpu_ms()), EFFECT_LIMIT_S, POLL_S)
    return {
        "processes": len(stressor.children),
        "cpu_ms": stressor.cpu_ms(),
        "slowdown": None if before is None else before / after,
    }


@OPERATIONS.add("stress-memory")
def stress_memory(context: Context, args: Value) -> Value:
    """Holds `fraction` of the available memory, at most `bytes_max`, and leaves the reserve of `memory.py`
    free. `held_bytes` may still grow up to `wanted_bytes`."""
    ours: dict[str, Stressor] = context.state[KIND]
    before = memory()
    if "memory" not in ours:
        wanted = min(
            int(before.available * args["fraction"]), before.spare, args.get("bytes_max", before.spare)
        )
        if wanted <= 0:
            raise HostError(
                f"only {before.available >> 20} MiB of memory are available, so none can be spared"
            )
        ours["memory"] = _begin(context, "memory", wanted)
        ours["memory"].wanted_bytes = wanted
    stressor = ours["memory"]
    wait_until(
        lambda: stressor.held_bytes() >= stressor.wanted_bytes or not stressor.alive(), EFFECT_LIMIT_S, POLL_S
    )
    return {
        "wanted_bytes": stressor.wanted_bytes,
        "held_bytes": stressor.held_bytes(),
        "available_bytes": [before.available, memory().available],
    }


@OPERATIONS.add("stress-end")
def stress_end(context: Context, args: Value) -> Value:
    """Ends all stress. For each kind: its duration, the processor time and memory it had, how many processes
    had ended before, and how many are `left` now."""
    ours: dict[str, Stressor] = context.state[KIND]
    ended: dict[str, Any] = {}
    for kind, stressor in list(ours.items()):
        ended[kind] = {
            "lasted_s": time.monotonic() - stressor.began,
            "cpu_ms": sum(stressor.cpu_ms()),
            "held_bytes": stressor.held_bytes(),
            "wanted_bytes": stressor.wanted_bytes,
            "ended_before": len(stressor.children) - len(stressor.alive()),
            "left": _end(stressor),
        }
        if not ended[kind]["left"]:
            context.undo.done(stressor.n)
            del ours[kind]
    return {"ended": ended}


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    identity = proc.Identity(args["pid"], args["start"], args["boot"])
    if not proc.process_tree(identity, args["tag"]):
        return f"{args['what']} stress was not running"
    if not _kill(identity, args["tag"]):
        raise HostError(f"processes of {args['what']} stress are still running after SIGKILL")
    return f"{args['what']} stress was ended"


def _begin(context: Context, what: str, amount: int) -> Stressor:
    tag = secrets.token_hex(8)
    leader = subprocess.Popen(
        [sys.executable, "-I", "-S", "-c", _RUN, _ROOT, what, str(amount)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        cwd="/",
        env={"PATH": PATH, proc.TAG: tag},
        start_new_session=True,
    )
    assert leader.stdin is not None
    assert leader.stdout is not None
    identity = proc.identify(leader.pid)
    n = context.undo.add(KIND, {"what": what, "tag": tag, **identity._asdict()})
    stressor = Stressor(leader, identity, tag, n)
    leader.stdin.write(b"go\n")
    leader.stdin.flush()
    ready, _, _ = select.select([leader.stdout], [], [], EFFECT_LIMIT_S)
    line = leader.stdout.readline() if ready else b""
    if not line:
        _end(stressor)
        context.undo.done(n)
        raise HostError(f"the processes of {what} stress did not start")
    stressor.children = [int(pid) for pid in line.decode().strip(" []\n").split(",")]
    return stressor


def _end(stressor: Stressor) -> int:
    """Returns the number of processes left."""
    _kill(stressor.identity, stressor.tag)
    stressor.leader.poll()
    for pipe in (stressor.leader.stdin, stressor.leader.stdout):
        if pipe is not None:
            pipe.close()
    return len(proc.process_tree(stressor.identity, stressor.tag))


def _kill(identity: proc.Identity, tag: str) -> bool:
    return proc.kill_all(lambda: proc.process_tree(identity, tag), EFFECT_LIMIT_S, POLL_S)


def _work_done() -> int:
    """The pieces of work done within `WINDOW_S`, at least one."""
    end = time.monotonic() + WINDOW_S
    done = 0
    while not done or time.monotonic() < end:
        hashlib.sha256(_PIECE)
        done += 1
    return done


def _cpu_ms(pid: int) -> float:
    """The processor time of a process; 0 if it is gone."""
    try:
        return time.clock_gettime(~pid << 3 | 2) * 1000  # Linux' id for the CPU clock of a process
    except OSError:
        return 0.0


def _rss_bytes(pid: int) -> int:
    try:
        return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except (OSError, IndexError):
        return 0
