"""Shifts the wall clock of single processes, by LD_PRELOAD and shared memory, where other nodes share the
kernel.

A node's processes are started with a small library (`process_clock.c`, built by the host's C compiler), which
adds an offset to every reading of the wall clock. The offset comes from a page of shared memory, which holds
one line: an offset, a rate and a strobe, counted from an instant of CLOCK_MONOTONIC. So a jump is a single
write, and a drift or a strobe needs no process to keep it going, also after the agent has ended. A restarted
node finds its page again.

Go programs read the kernel's clock without the C library, so each of them gets a copy of the line in its own
memory (`go_clock.py`), after each change and after each start. Other such programs are out of reach. Both
ways therefore note in each program when it last got a shifted time, and the answer to each change reports it
as evidence.

Why not libfaketime: version 0.9.10 either shifts the monotonic clock, too, or (FAKETIME_DONT_FAKE_MONOTONIC)
breaks waits on it (clock_nanosleep, timerfd_settime, pthread_cond_timedwait: Python's sleep, all of a JVM's);
and its rates count from the start of each process.
"""

from __future__ import annotations

import hashlib
import mmap
import os
import pkgutil
import struct
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, HostError, Value
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.faults import go_clock
from stormcellar.harness.hosts.agent.faults.daemons import AFTER_START, process_trees
from stormcellar.harness.hosts.agent.faults.kernel_clock import strobe_ns, whole
from stormcellar.harness.hosts.agent.linux.proc import STOPPED, Identity, ProcessInfo, boot_id

KIND = "wall-clock"
GO_KIND = "go-clock"
VARIABLE = "STORMCELLAR_CLOCK"
"""The environment variable that names a process' page."""
ASK_LIMIT_S = 1.0
"""For daemons to read the clock after a change. A later reading is found when the clock is reset."""
GO_START_LIMIT_S = 3.0
"""For a restarted daemon to run its Go program again. A later one is shifted at the next change."""
POLL_S = 0.01
PORTABLE = ("-fno-stack-protector", "-U_FORTIFY_SOURCE", "-nostdlib", "-Wl,--no-as-needed", "-l:libdl.so.2")
"""Options of the compiler that leave out the versions of this machine's symbols, such as `dlsym@GLIBC_2.34`.
The library then also loads in containers with an older glibc, where `dlsym` is in libdl, or with musl."""
_LINE = struct.Struct("=5q")
_LINES = 64
_HEADER_BYTES = 64
PAGE_BYTES = _HEADER_BYTES + _LINES * _LINE.size


class Line(NamedTuple):
    """A shift of the wall clock: `offset_ns`, plus `rate_ppm` since `since_ns`; and `delta_ns` more in the
    first and every other period since then (`period_ns` is 0 without a strobe)."""

    offset_ns: int = 0
    rate_ppm: int = 0
    since_ns: int = 0
    delta_ns: int = 0
    period_ns: int = 0

    def at(self, now_ns: int) -> int:
        """Same as `ahead` in process_clock.c."""
        forth = self.period_ns > 0 and (now_ns - self.since_ns) // self.period_ns % 2 == 0
        return self._base(now_ns) + (self.delta_ns if forth else 0)

    def bumped(self, offset_ns: int) -> Line:
        return self._replace(offset_ns=self.offset_ns + offset_ns)

    def drifting(self, rate_ppm: int, now_ns: int) -> Line:
        return self._replace(offset_ns=self._base(now_ns), rate_ppm=rate_ppm, since_ns=now_ns)

    def strobing(self, delta_ns: int, period_ns: int, now_ns: int) -> Line:
        return Line(self._base(now_ns), self.rate_ppm, now_ns, delta_ns, period_ns)

    def _base(self, now_ns: int) -> int:
        return self.offset_ns + (now_ns - self.since_ns) * self.rate_ppm // 1_000_000


@OPERATIONS.add("wall-prepare")
def prepare(context: Context, args: Value) -> Value:
    """Builds the library and creates the page of `node`, unless they exist; returns the `env` for its
    processes."""
    page = _page_of(context, args)
    page.parent.mkdir(mode=0o755, exist_ok=True)
    library = build_library(page.parent)
    if not page.exists():
        fresh = page.parent / f".{page.name}.{os.getpid()}"
        fresh.write_bytes(bytes(PAGE_BYTES))
        fresh.replace(page)
    return {"env": {"LD_PRELOAD": str(library), VARIABLE: str(page)}}


@OPERATIONS.add("wall-reach")
def reach(context: Context, args: Value) -> Value:
    """Returns the running `programs` of `node`, each with a reason as in `readers`, or an empty string if its
    clock can be shifted."""
    page = _page_of(context, args)
    _shift_go_programs(context, args["node"], read_line(page))
    processes = [process for tree in process_trees(context, args["node"]).values() for process in tree]
    return {"programs": _programs(processes, page)}


@OPERATIONS.add("wall-bump")
def bump(context: Context, args: Value) -> Value:
    """Moves the wall clock of `node` by `offset_ms`. Returns the shift before and after, and `daemons` as in
    `readers`."""
    offset_ns = whole(args, "offset_ms") * 1_000_000
    return _change(context, args, lambda line, now: line.bumped(offset_ns))


@OPERATIONS.add("wall-drift")
def drift(context: Context, args: Value) -> Value:
    """Lets the clock gain `rate_ppm` microseconds a second. Returns the same as `bump`."""
    rate_ppm = whole(args, "rate_ppm")
    if not -1_000_000 < rate_ppm <= 1_000_000:
        raise HostError(f"a wall clock can drift by -999,999 to 1,000,000 ppm, not by {rate_ppm:,}")
    return _change(context, args, lambda line, now: line.drifting(rate_ppm, now))


@OPERATIONS.add("wall-strobe")
def strobe(context: Context, args: Value) -> Value:
    """Lets the clock jump by `delta_ms`, `period_ms` later back, and so on. Returns the same as `bump`."""
    delta_ns, period_ns = strobe_ns(args)
    return _change(context, args, lambda line, now: line.strobing(delta_ns, period_ns, now))


@OPERATIONS.add("wall-reset")
def reset(context: Context, args: Value) -> Value:
    """Ends all shifts of the clock of `node`. `was_ppm`: its drift; `jumps`: how often a strobe has jumped;
    `daemons` as in `readers`, read just before."""
    page = _page_of(context, args)
    faults = [
        entry for entry in context.undo.open() if entry.kind == KIND and entry.args["page"] == str(page)
    ]
    daemons = readers(context, args["node"], page, faults[-1].args["since_ns"]) if faults else {}
    line, now = read_line(page), _now()
    write_line(page, Line())
    for entry in context.undo.open():
        if entry.kind == GO_KIND and entry.args["node"] == args["node"]:
            undo_go(entry.args)
            context.undo.done(entry.n)
    for entry in faults:
        context.undo.done(entry.n)
    jumps = (now - line.since_ns) // line.period_ns + 1 if line.period_ns else 0
    return {**_shift(page, now, line), "was_ppm": line.rate_ppm, "jumps": jumps, "daemons": daemons}


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    page = Path(args["page"])
    if not page.exists():
        return f"{page.name}'s wall clock no longer exists"
    before = read_line(page).at(_now())
    write_line(page, Line())
    return f"{page.name}'s wall clock was reset; it was off by {before / 1e6:+.3f} ms"


def _change(context: Context, args: Value, change: Callable[[Line, int], Line]) -> Value:
    page = _page_of(context, args)
    context.undo.add(KIND, {"page": str(page), "since_ns": _now()})
    line, now = read_line(page), _now()
    write_line(page, change(line, now))
    _shift_go_programs(context, args["node"], read_line(page))
    result = _shift(page, now, line)
    changed_ns = _now()
    trees = process_trees(context, args["node"]).values()
    wait_until(lambda: all(_has_asked(tree, page, changed_ns) for tree in trees), ASK_LIMIT_S, POLL_S)
    return {**result, "daemons": readers(context, args["node"], page, changed_ns)}


def _shift(page: Path, now: int, before: Line) -> Value:
    """The shift before and after a change, at the same instant."""
    line = read_line(page)
    return {
        "before_ns": before.at(now),
        "after_ns": line.at(now),
        "rate_ppm": line.rate_ppm,
        "strobes": line.period_ns > 0,
    }


# Go programs ------------------------------------------------------------------------------------------------


def _shift_go_programs(context: Context, node: str, line: Line) -> set[str]:
    """Gives the line to the Go programs of the node's daemons, and returns the names of the daemons in which
    it has reached one. The evidence names the programs that it has not reached."""
    reached = set()
    shifted = [entry.args for entry in context.undo.open() if entry.kind == GO_KIND]
    for name, tree in process_trees(context, node).items():
        for process in tree:
            with suppress(OSError, go_clock.OutOfReach):
                if not go_clock.is_go(process.pid):
                    continue
                identity = _identity(process)
                entry = {"node": node, **identity._asdict()}
                if line != Line() and entry not in shifted:
                    context.undo.add(GO_KIND, entry)
                with go_clock.opened(identity) as clock:
                    clock.install()
                    clock.shift(line)
                reached.add(name)
    context.state[GO_KIND].setdefault(node, set()).update(reached)
    return reached


@AFTER_START.append
def _shift_restarted(context: Context, node: str) -> None:
    """A daemon may begin as a script, so this waits for those that have had a Go program before."""
    expected = set(context.state[GO_KIND].get(node, ()))
    line = read_line(_page_of(context, {"node": node})) if expected else Line()

    def is_done() -> bool:
        running = expected.intersection(process_trees(context, node))
        return running <= _shift_go_programs(context, node, line)

    if line != Line():
        wait_until(is_done, GO_START_LIMIT_S, POLL_S)


@UNDOERS.add(GO_KIND)
def undo_go(args: Value) -> str:
    identity = Identity(args["pid"], args["start"], args["boot"])
    with suppress(OSError, go_clock.OutOfReach), go_clock.opened(identity) as clock:
        if clock.is_installed:
            clock.shift(Line())
            return f"the wall clock of a Go program of {args['node']} was reset"
    return f"a Go program of {args['node']} no longer had a wall clock of its own"


def _identity(process: ProcessInfo) -> Identity:
    return Identity(process.pid, process.start, boot_id())


# The page ---------------------------------------------------------------------------------------------------


def _page_of(context: Context, args: Value) -> Path:
    node = args["node"]
    if not isinstance(node, str) or not node or "/" in node or node.startswith("."):
        raise HostError(f"{node!r} cannot be the name of a node")
    return Path(os.path.realpath(context.state_dir)) / "clocks" / node


def read_line(page: Path) -> Line:
    content = page.read_bytes()
    if len(content) != PAGE_BYTES:
        raise HostError(f"{page} has {len(content)} bytes, and a clock's page has {PAGE_BYTES}")
    return Line(*_LINE.unpack_from(content, _HEADER_BYTES + content[0] % _LINES * _LINE.size))


def write_line(page: Path, line: Line) -> None:
    """Readers see the whole old line or the whole new one: the index of the current line is a single byte,
    and changes last."""
    file = os.open(page, os.O_RDWR | os.O_CLOEXEC)
    try:
        following = (os.pread(file, 1, 0)[0] + 1) % _LINES
        os.pwrite(file, _LINE.pack(*line), _HEADER_BYTES + following * _LINE.size)
        os.pwrite(file, bytes([following]), 0)
    finally:
        os.close(file)


def _now() -> int:
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC)


def build_library(directory: Path) -> Path:
    source = pkgutil.get_data("stormcellar.harness.hosts.agent.faults", "process_clock.c") or b""
    library = directory / f"process-clock-{hashlib.sha256(source).hexdigest()[:16]}.so"
    if not library.exists():
        built = directory / f".{library.name}.{os.getpid()}"
        words = ["cc", "-O2", "-shared", "-fPIC", "-x", "c", "-o", str(built), "-"]
        try:
            command.run([*words, *PORTABLE], stdin=source.decode())
        except HostError:  # this machine has another C library than glibc
            command.run([*words, "-ldl", "-lpthread"], stdin=source.decode())
        built.replace(library)
    return library


# The evidence -----------------------------------------------------------------------------------------------


def readers(context: Context, node: str, page: Path, since_ns: int) -> dict[str, Value]:
    """For each daemon of `node`: `asked`, whether it was given a shifted time since then (on
    CLOCK_MONOTONIC); and `beyond`, its programs whose clock is not shifted, each with a key of `BEYOND` in
    clock_evidence.py. Daemons that do not run, or were paused all the time, are left out."""
    found = {}
    for name, tree in process_trees(context, node).items():
        asked = _has_asked(tree, page, since_ns)
        if asked or any(process.state not in STOPPED for process in tree):
            beyond = {program: reason for program, reason in _programs(tree, page).items() if reason}
            found[name] = {"asked": asked, "beyond": beyond}
    return found


def _has_asked(tree: Iterable[ProcessInfo], page: Path, since_ns: int) -> bool:
    return any(
        max(_given_ns(process.pid, page) or 0, _given_to_go_ns(process)) >= since_ns for process in tree
    )


def _programs(tree: Iterable[ProcessInfo], page: Path) -> dict[str, str]:
    why: dict[str, str] = {}
    for process in tree:
        with suppress(OSError):  # it has exited
            program = os.path.basename(os.readlink(f"/proc/{process.pid}/exe"))
            why[program] = why.get(program) or _why_beyond(process, page)
    return why


def _why_beyond(process: ProcessInfo, page: Path) -> str:
    if go_clock.is_go(process.pid):
        return _why_go_is_beyond(process)
    if _given_ns(process.pid, page) is not None:
        return ""
    variables = Path(f"/proc/{process.pid}/environ").read_bytes().split(b"\0")
    has_ours = any(variable.startswith(f"{VARIABLE}=".encode()) for variable in variables)
    return "static" if has_ours else "environment"


def _why_go_is_beyond(process: ProcessInfo) -> str:
    """A program that was not there at the last change is out of reach until the next one."""
    try:
        with go_clock.opened(_identity(process)) as clock:
            if clock.is_installed:
                return ""
            clock.check()
            return "go-late"
    except go_clock.OutOfReach as error:
        return error.reason


def _given_to_go_ns(process: ProcessInfo) -> int:
    with suppress(OSError, go_clock.OutOfReach), go_clock.opened(_identity(process)) as clock:
        return clock.given_ns
    return 0


def _given_ns(pid: int, page: Path) -> int | None:
    """When the program last got a shifted time; 0 if never, None if it has not loaded the library."""
    try:
        maps = Path(f"/proc/{pid}/maps").read_bytes().splitlines()
        for line in maps:
            if line.endswith(b" " + os.fsencode(page)):
                with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
                    memory.seek(int(line.partition(b"-")[0], 16) - mmap.PAGESIZE)
                    return int.from_bytes(memory.read(8), sys.byteorder)
    except OSError:  # it has ended, or is executing another program
        return 0
    return None if maps else 0
