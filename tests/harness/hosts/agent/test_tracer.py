"""A tracer with real programs. `faults/test_disk_full.py` has the slow disks."""

import os
import signal
import subprocess
import sys
from collections import Counter

import pytest

from stormcellar.harness.hosts.agent import tracer as module
from stormcellar.harness.hosts.agent.context import HostError
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.tracer import Tracer, tracer_of

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]
NO_PROCESS = 2**22 + 1
LIMIT_S = 60
RENAMES = """
import os, sys, threading
open("new", "w").close()
renaming = threading.Thread(target=os.rename, args=("new", "snap-17"))
renaming.start()
print(input(), flush=True)
renaming.join()
"""


@pytest.fixture
def tracer(tmp_path):
    (tmp_path / "data").mkdir()
    made = Tracer(str(tmp_path / "data"), ["n1"])
    yield made
    made.end()


@pytest.fixture
def start(tracer, tmp_path):
    started = []

    def start(script):
        words = [*tracer.launcher(), sys.executable, "-I", "-S", "-c", script]
        pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
        started.append(subprocess.Popen(words, cwd=tmp_path, text=True, **pipes))
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.communicate()


def steps_of(tracer, process):
    process.communicate(timeout=LIMIT_S)
    assert process.returncode == 0
    return Counter(tracer.ask("count")["steps"])


def until_caught(tracer):
    assert wait_until(lambda: bool(tracer.ask("caught")), LIMIT_S, 0.005)


def test_threads_and_children_are_seen(tracer, start):
    script = """
import mmap, os, threading
file = os.open("data/12.wal", os.O_RDWR | os.O_CREAT)
os.write(file, b"some data")
thread = threading.Thread(target=os.fdatasync, args=[file])
thread.start(), thread.join()
mmap.mmap(file, 0).flush()
os.ftruncate(file, 4)
open("data/12.wal", "w").close()
open("data/new", "w").close()
os.system("mv data/new data/current; rm -f data/12.wal none; echo cleaned up 2 files")
os.writev(1, [b"10:00:00 all ", b"done"])
"""
    assert steps_of(tracer, start(script)) == {
        "sync.N.wal": 2,
        "truncate.N.wal": 2,
        "rename.current": 1,
        "unlink.N.wal": 1,
        "log.cleaned-up-files": 1,
        "log.all-done": 1,
    }
    assert tracer.ask("count")["steps"] == {}


def test_logs_in_files_are_seen(tracer, start, tmp_path):
    """Signals arrive while the descriptors are moved."""
    script = """
import os, signal
def log(path, line):
    with open(path, "a") as file:
        assert not os.get_inheritable(file.fileno())
        file.write(line + "\\n")
before = os.listdir("/proc/self/fd")
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.002, 0.002)
for number in range(50):
    log("output", f"request {number} was slow")
signal.setitimer(signal.ITIMER_REAL, 0)
log("data/server.log", "began")
log("data/journal", "set key")
with open("data/wal.log", "a") as wal:
    os.fsync(wal.fileno())
    wal.write("set key")
many = [open("output", "a") for _ in range(40)]
assert len({file.fileno() for file in many}) == 40
for file in many:
    file.close()
assert os.listdir("/proc/self/fd") == before
"""
    assert steps_of(tracer, start(script)) == {"log.request-was-slow": 50, "log.began": 1, "sync.wal.log": 1}
    assert (tmp_path / "output").read_text() == "".join(f"request {n} was slow\n" for n in range(50))


@pytest.mark.parametrize("is_after", [False, True])
def test_only_one_thread_is_held(tracer, start, tmp_path, is_after):
    tracer.ask("arm", step="rename.snap-N", is_after=is_after, hold_s=10 * LIMIT_S)
    process = start(RENAMES)
    until_caught(tracer)
    print("alive", file=process.stdin, flush=True)
    assert process.stdout.readline() == "alive\n"
    assert (tmp_path / "snap-17").exists() == is_after
    assert tracer.ask("disarm")["is_held"]
    assert process.wait(LIMIT_S) == 0


def test_hold_ends_by_itself_once(tracer, start):
    tracer.ask("arm", step="sync.data", is_after=False, hold_s=0.05)
    steps_of(tracer, start("import os\nfor _ in range(2): os.fsync(os.open('data', 0))"))
    caught = tracer.ask("caught")
    assert (caught["is_held"], caught["held_s"] >= 0.05) == (False, True)


def test_crash_stays_armed_after_kill(tracer, start):
    tracer.ask("arm", step="rename.snap-N", is_after=False, hold_s=None)
    first = start(RENAMES)
    until_caught(tracer)
    first.kill()
    first.wait()
    assert not tracer.ask("claim")["is_held"]
    start(RENAMES)
    until_caught(tracer)
    assert tracer.ask("claim")["is_held"]


@pytest.mark.parametrize("ending", ["tracer", "owner"])
def test_no_thread_stays_held(tracer, start, ending):
    """If the tracer's owner is killed, the tracer only sees the end of its input."""
    tracer.ask("arm", step="rename.snap-N", is_after=False, hold_s=10 * LIMIT_S)
    process = start(RENAMES)
    until_caught(tracer)
    tracer.child.kill() if ending == "tracer" else tracer.child.stdin.close()
    assert process.wait(LIMIT_S) == -signal.SIGKILL
    tracer.child.wait()
    with pytest.raises(HostError, match="the tracer has exited"):
        tracer.launcher()


def test_exit_status_is_kept(start):
    assert start("raise SystemExit(3)").wait(LIMIT_S) == 3
    assert start("import os; os.kill(os.getpid(), 15)").wait(LIMIT_S) == -signal.SIGTERM


def test_forbidden_tracing_is_reported(tracer, start):
    """A process can only have one tracer, so a traced one cannot trace its children."""
    root = os.path.dirname(os.path.dirname(module.__file__))
    script = f"""
import sys
for name in "stormcellar", "stormcellar.harness", "stormcellar.harness.hosts":
    sys.modules[name] = type(sys)(name)
    sys.modules[name].__path__ = [{root!r}]
from stormcellar.harness.hosts.agent.tracer import HostError, Tracer
try:
    Tracer("/", [])
except HostError as error:
    print(error)
"""
    said, _ = start(script).communicate(timeout=LIMIT_S)
    assert said.startswith("processes cannot be traced (ptrace: Operation not permitted)")


def test_process_outlives_its_thread(monkeypatch):
    tracer, threads = tracer_of(os.getpid()), os.listdir("/proc/self/task")
    monkeypatch.setattr(os, "listdir", lambda _: [str(NO_PROCESS), *threads])
    assert tracer_of(os.getpid()) == tracer is not None
    assert tracer_of(NO_PROCESS) is None


def test_logs_however_opened(tracer, start):
    script = """
import os
os.write(os.open("one", os.O_RDWR | os.O_CREAT | os.O_APPEND), b"appended\\n")
os.write(os.open("other", os.O_WRONLY | os.O_CREAT), b"written\\n")
os.write(os.dup(1), b"copied\\n")
os.write(os.open("data/table", os.O_WRONLY | os.O_CREAT), b"data\\n")
"""
    assert set(steps_of(tracer, start(script))) == {"log.appended", "log.written", "log.copied"}


def test_varying_names_are_merged(tracer, start):
    script = """
import os
for word in "qwerty", "aZ3kPq", "mnbvcx", "LKJHGF", "poiuy7", "zxcasd", "final":
    os.fsync(os.open(f"data/part.{word}", os.O_CREAT))
"""
    tracer.ask("arm", step="sync.part.XXXXXX", is_after=False, hold_s=0)
    assert steps_of(tracer, start(script)) == {"sync.part.XXXXXX": 6, "sync.part.final": 1}
    assert tracer.ask("caught")


@pytest.mark.parametrize(
    ("failure", "step", "results", "contents"),
    [
        ("io-error", "write.file", "EIO 4 4", "bbbbcccc"),
        ("no-space", "write.file", "4 ENOSPC 4", "aaaacccc"),
        ("short-write", "write.file", "4 2 ENOSPC", "aaaabb"),
        ("no-descriptors", "open.file", "EMFILE 4 4", "bbbbcccc"),
    ],
)
def test_call_fails_once(tracer, start, tmp_path, failure, step, results, contents):
    """The first write needs no space."""
    script = """
import errno, os
file = None
for letter in b"a", b"b", b"c":
    try:
        file = file or os.open("data/file", os.O_RDWR)
        print(os.write(file, 4 * letter))
    except OSError as error:
        print(errno.errorcode[error.errno])
"""
    (tmp_path / "data/file").write_text("....")
    tracer.ask("watch_all")
    tracer.ask("begin_phase", target=(failure, step, "", 1))
    assert start(script).communicate(timeout=LIMIT_S)[0].split() == results.split()
    assert (tmp_path / "data/file").read_text() == contents


def test_header_is_not_cut_short(tracer, start):
    script = """
import os
for size in 0, 16, 5000:
    print(os.write(os.open("data/file", os.O_WRONLY | os.O_CREAT | os.O_TRUNC), bytes(size)))
"""
    tracer.ask("watch_all")
    tracer.ask("begin_phase", target=("short-write", "write.file", "", 1))
    assert start(script).communicate(timeout=LIMIT_S)[0].split() == ["0", "16", "4096"]


def test_read_fails_before_the_end(tracer, start, tmp_path):
    script = """
import errno, os
for offset in 4, 0, 0:
    try:
        print(len(os.pread(os.open("data/file", os.O_RDONLY), 9, offset)))
    except OSError as error:
        print(errno.errorcode[error.errno])
"""
    (tmp_path / "data/file").write_text("....")
    tracer.ask("watch_all")
    tracer.ask("begin_phase", target=("io-error", "read.file", "", 1))
    assert start(script).communicate(timeout=LIMIT_S)[0].split() == ["0", "EIO", "4"]


@pytest.mark.parametrize(
    ("afterwards", "halves"),
    [
        ("os.fsync(file)", b"aaa\0\0"),
        ("os.rename('data/file', 'data/moved')", b"aaa\0\0"),
        ("os.write(file, HALF * b'd'); os.fsync(file)", b"aaa\0cd"),
        ("os.pwrite(file, HALF * b'b', 0)", b"baa\0\0"),
        ("os.ftruncate(file, 4 * HALF)", b"baac"),
        ("os.fsync(os.open('data/file', os.O_RDONLY))", b"baacc"),
    ],
    ids=["retried", "renamed", "appended", "rewritten", "truncated", "other-descriptor"],
)
def test_failed_sync_loses_its_pages(tracer, start, tmp_path, afterwards, halves):
    """Each letter stands for half a page."""
    half = os.sysconf("SC_PAGE_SIZE") // 2
    script = f"""
import os
HALF, file = {half}, os.open("data/file", os.O_WRONLY | os.O_CREAT)
os.write(file, 3 * HALF * b"a")
os.fsync(file)
os.pwrite(file, HALF * b"b", 0)
os.writev(file, [HALF * b"c"] * 2)
try:
    os.fsync(file)
except OSError:
    {afterwards}
"""
    tracer.ask("watch_all")
    tracer.ask("begin_phase", target=("io-error", "sync.file", "", 2))
    start(script).communicate(timeout=LIMIT_S)
    tracer.ask("evict")
    [file] = (tmp_path / "data").iterdir()
    assert file.read_bytes() == b"".join(half * bytes([letter]) for letter in halves)


SIGNALS = r"""
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/wait.h>
#include <unistd.h>
void misread(int *nothing) { *nothing = 1; }
void report(int number) { signal(number, SIG_DFL), raise(number); }
void leave(int number) { _exit(0); }
void handle(int number) {}
int main(int count, char **words) {
    struct epoll_event event;
    char mode = *words[1];
    if (mode == 'i' || mode == 'c') {
        if (mode == 'c') signal(SIGWINCH, handle);
        if (!fork()) for (int parent = getppid(); !usleep(50000) && !kill(parent, SIGWINCH);) {}
        else printf("%d", epoll_wait(epoll_create(1), &event, 1, 500)), fflush(stdout);
        return 0;
    }
    if (!fork()) {
        if (mode == 't') raise(SIGTRAP);
        if (mode != 's') signal(SIGSEGV, mode == 'r' ? report : leave);
        if (mode == 'k') raise(SIGKILL);
        misread(NULL);
    }
    wait(NULL);
}
"""


@pytest.fixture
def run_in_c(tracer, tmp_path):
    def run(mode):
        subprocess.run(["cc", "-x", "c", "-o", tmp_path / "signals", "-"], input=SIGNALS.encode(), check=True)
        words = [*tracer.launcher(), tmp_path / "signals", mode]
        with subprocess.Popen(words, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as process:
            process.wait(LIMIT_S)
            return process.stdout.read()

    return run


@pytest.mark.needs("cc")
@pytest.mark.parametrize(("mode", "count"), [("silent", 1), ("reported", 1), ("handled", 0), ("killed", 0)])
def test_fatal_signal_of_a_child_has_its_function(tracer, run_in_c, mode, count):
    run_in_c(mode)
    deaths = [(each["signal"], each["is_child"], each["function"]) for each in tracer.ask("deaths")["deaths"]]
    assert deaths == [(signal.SIGSEGV, True, "misread")] * count


@pytest.mark.parametrize(
    ("line", "panic"),
    [
        ("# Redis 8.6.0 crashed by signal: 11, si_code: 1", "crashed by signal: 11, si_code: 1"),
        ("# Redis 8.6.0 crashed by signal: 8, si_code: 1", ""),
        ("panic: another process has given up", ""),
    ],
)
def test_only_the_report_of_its_own_signal_explains_a_death(tracer, start, line, panic):
    """The parent need not live long enough to report the death. The second child dies silently."""
    script = f"""
import os, signal
def report(number, frame):
    os.write(2, b"{line}")
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)
os.dup2(os.open("log", os.O_WRONLY | os.O_CREAT), 2)
for handler in (report, signal.SIG_DFL):
    if not os.fork():
        signal.signal(signal.SIGSEGV, handler)
        signal.raise_signal(signal.SIGSEGV)
    os.wait()
"""
    start(script).communicate(timeout=LIMIT_S)
    assert [each["panic"] for each in tracer.ask("deaths")["deaths"]] == [panic, ""]


@pytest.mark.needs("cc")
def test_trap_of_a_child_is_fatal(tracer, run_in_c):
    run_in_c("trapped")
    assert [each["signal"] for each in tracer.ask("deaths")["deaths"]] == [signal.SIGTRAP]


@pytest.mark.needs("cc")
@pytest.mark.skipif(os.uname().machine != "x86_64", reason="only x86-64 can repeat the call")
@pytest.mark.parametrize(("mode", "result"), [("ignored", "0"), ("caught", "-1")])
def test_ignored_signals_neither_interrupt_nor_prolong_a_wait(run_in_c, mode, result):
    assert run_in_c(mode) == result
