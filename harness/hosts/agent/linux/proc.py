"""Processes as /proc shows them, and the process tree of a daemon that the agent started."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from stormcellar.harness.hosts.agent.deadline import wait_until

ENDED = ("Z", "X", "x")
STOPPED = ("T", "t")
TAG = "STORMCELLAR_DAEMON"
"""Environment variable with a word that is unique to each daemon; its children inherit it."""


class ProcessInfo(NamedTuple):
    """`state` is the first thread's state letter, as in ps; `start` is in clock ticks since boot. `ticks` is
    its processor time, with that of the children that it has waited for."""

    pid: int
    state: str
    parent: int
    session: int
    threads: int
    start: int
    ticks: int = 0

    @property
    def ended(self) -> bool:
        """No thread runs; the process may be a zombie."""
        return self.state in ENDED and self.threads <= 1


class Identity(NamedTuple):
    """Identifies a process uniquely, even after its number has been reused."""

    pid: int
    start: int
    boot: str


def boot_id() -> str:
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def inspect_process(pid: int) -> ProcessInfo:
    """Raises `ProcessLookupError` if the process is gone. A zombie is not gone."""
    try:
        with open(f"/proc/{pid}/stat", errors="replace") as file:
            stat = file.read()
    except (FileNotFoundError, ProcessLookupError):
        raise ProcessLookupError(f"there is no process {pid}") from None
    words = stat[stat.rindex(")") + 2 :].split()
    ticks = sum(map(int, words[11:15]))
    return ProcessInfo(pid, words[0], int(words[1]), int(words[3]), int(words[17]), int(words[19]), ticks)


def is_frozen(process: ProcessInfo) -> bool:
    """Whether none of its threads can run its code. Call it after SIGSTOP, because a tracer stops threads,
    too, but only for a while. That signal passes through the tracer, so the tracer must have no work left.
    Other threads than the first may still wait for a disk, and then stop at once."""
    if process.state != "t":
        return process.state == "T"
    try:
        status = Path(f"/proc/{process.pid}/status").read_bytes()
        tracer = int(status.partition(b"\nTracerPid:")[2].split()[0])
        threads = os.listdir(f"/proc/{process.pid}/task")
    except (OSError, IndexError):
        return False

    def is_tracer_idle() -> bool:
        return not tracer or _state_of(tracer) in ("S", *ENDED)

    if not is_tracer_idle():
        return False
    return all(_state_of(int(thread)) in (*STOPPED, *ENDED, "D") for thread in threads) and is_tracer_idle()


def _state_of(thread: int) -> str:
    try:
        return inspect_process(thread).state
    except ProcessLookupError:
        return "X"


def running_processes() -> dict[int, ProcessInfo]:
    """All processes that have not ended, by number."""
    found = {}
    for name in os.listdir("/proc"):
        if name.isdigit():
            try:
                seen = inspect_process(int(name))
            except ProcessLookupError:
                continue
            if not seen.ended:
                found[seen.pid] = seen
    return found


def processor_ticks() -> tuple[int, int]:
    """The time in which this machine's processors were busy, and all time, since its start. Zeros if /proc
    does not tell."""
    try:
        words = Path("/proc/stat").read_text().splitlines()[0].split()
    except (OSError, IndexError):
        return 0, 0
    times = [int(word) for word in words[1:9]]  # later ones are counted in these, too
    idle = sum(times[3:5])
    return sum(times) - idle, sum(times)


def ticks_of(leaders: Collection[int]) -> int:
    """The processor time of these processes, their sessions and their descendants. Zero without /proc."""
    try:
        everybody = running_processes()
    except OSError:
        return 0
    found = {pid for pid, seen in everybody.items() if pid in leaders or seen.session in leaders}
    return sum(process.ticks for process in with_descendants(found, everybody))


def runnable_threads(parents: Collection[int]) -> int:
    """The number of threads in the descendants of these processes that run or wait for a processor. Zero
    without /proc."""
    threads: list[str] = []
    with suppress(OSError):
        everybody = running_processes()
        children = {pid for pid, seen in everybody.items() if seen.parent in parents}
        for process in with_descendants(children, everybody):
            with suppress(OSError):
                threads += os.listdir(f"/proc/{process.pid}/task")
    return sum(_state_of(int(thread)) == "R" for thread in threads)


def mount_points(mountinfo: bytes | None = None) -> list[str]:
    """The mount points that this process sees, in the order of /proc/self/mountinfo."""
    if mountinfo is None:
        mountinfo = Path("/proc/self/mountinfo").read_bytes()
    return [_path(line.split(b" ")[4]) for line in mountinfo.split(b"\n") if line]


def _path(field: bytes) -> str:
    """Decodes a path in which white space and backslashes are octal numbers, such as `\\040`."""
    return os.fsdecode(re.sub(rb"\\([0-3][0-7]{2})", lambda escape: bytes([int(escape[1], 8)]), field))


def identify(pid: int) -> Identity:
    """Raises `ProcessLookupError`."""
    return Identity(pid, inspect_process(pid).start, boot_id())


def process_tree(identity: Identity, tag: str) -> list[ProcessInfo]:
    """The process and everything that came from it: members of its session, processes with its tag, and
    descendants of either. Empty when none is left."""
    if identity.boot != boot_id():
        return []
    everybody = running_processes()
    leader = everybody.get(identity.pid)
    lives = leader is not None and leader.start == identity.start
    found: set[int] = {identity.pid} if lives else set()
    for pid, seen in everybody.items():
        in_session = lives and seen.session == identity.pid
        if in_session or (seen.start >= identity.start and has_tag(pid, tag)):
            found.add(pid)
    return with_descendants(found, everybody)


def with_descendants(found: set[int], everybody: dict[int, ProcessInfo]) -> list[ProcessInfo]:
    while True:
        children = {seen.pid for seen in everybody.values() if seen.parent in found} - found
        if not children:
            return [everybody[pid] for pid in sorted(found)]
        found |= children


def has_tag(pid: int, tag: str) -> bool:
    """Whether the process has the tag in its environment; False if it has ended or cannot be read."""
    try:
        with open(f"/proc/{pid}/environ", "rb") as file:
            environment = file.read()
    except OSError:
        return False
    return f"{TAG}={tag}".encode() in environment.split(b"\0")


def signal_all(processes: Iterable[ProcessInfo], signum: int) -> None:
    for process in processes:
        with suppress(ProcessLookupError):
            os.kill(process.pid, signum)


def kill_all(find: Callable[[], list[ProcessInfo]], limit_s: float, poll_s: float) -> bool:
    """Kills what `find` returns until it returns nothing; False if some are left after `limit_s`."""

    def none_left() -> bool:
        processes = find()
        signal_all(processes, signal.SIGKILL)
        return not processes

    return wait_until(none_left, limit_s, poll_s)
