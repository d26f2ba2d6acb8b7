"""The standard library in a simulated process behaves as on a real machine."""

from pathlib import Path

import pytest

from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.simulator.programs import fork_server
from tests.support.programs.snippets import output_of

pytestmark = pytest.mark.real


def test_clocks_as_attributes_of_classes(tmp_path: Path) -> None:
    code = """
import logging, time
class Clock:
    read, convert, wait = time.time, time.gmtime, time.sleep
before = Clock().read()
Clock().wait(2)
print(round(Clock().read() - before), Clock().convert(0).tm_year)
logging.basicConfig(format="%(asctime)s")
logging.warning("at some time")
"""
    first, second = output_of(code, tmp_path).splitlines()
    assert first == "2 1970"
    assert second.startswith("1970-01-01") or second[:2] == "20"


def test_flags_of_sockets(tmp_path: Path) -> None:
    code = """
import fcntl, os, socket
a, b = socket.socketpair()
print(fcntl.fcntl(a, fcntl.F_GETFL) & os.O_NONBLOCK, fcntl.fcntl(a, fcntl.F_GETFD))
fcntl.fcntl(a.fileno(), fcntl.F_SETFL, os.O_NONBLOCK)
print(a.makefile("rb").readline(), os.get_blocking(a.fileno()))
b.sendall(b"line\\n")
print(a.makefile("rb").readline(), os.write(b.fileno(), b"more"), os.read(a.fileno(), 9))
"""
    assert output_of(code, tmp_path).splitlines() == ["0 1", "b'' False", "b'line\\n' 4 b'more'"]


def test_pipe_wakes_other_thread(tmp_path: Path) -> None:
    code = """
import os, select, threading, time
reader, writer = os.pipe()
threading.Timer(1, os.write, (writer, b"x")).start()
before = time.monotonic()
select.select([reader], [], [], 30)
print(os.read(reader, 10), round(time.monotonic() - before))
copy = os.dup(reader)
os.close(reader)
os.close(writer)
print(os.read(copy, 10))
"""
    assert output_of(code, tmp_path).splitlines() == ["b'x' 1", "b''"]


def test_lock_of_file_between_threads(tmp_path: Path) -> None:
    code = """
import fcntl, threading, time
def hold():
    with open("lock", "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        print("has it at", round(time.monotonic() - before))
        time.sleep(1)
before = time.monotonic()
threads = [threading.Thread(target=hold) for _ in range(3)]
for thread in threads: thread.start()
"""
    assert output_of(code, tmp_path).splitlines() == [f"has it at {second}" for second in range(3)]


def test_randomness_depends_on_seed_only(tmp_path: Path) -> None:
    code = """
import os, random, secrets, uuid
print(random.random(), random.Random().random(), os.urandom(4), secrets.token_hex())
print(uuid.uuid4(), uuid.uuid1())
"""
    first, second = output_of(code, tmp_path), output_of(code, tmp_path)
    assert second == 2 * first


def test_thread_that_reads_clock_without_waiting(tmp_path: Path) -> None:
    code = """
import threading, time
def spin():
    while time.monotonic() < end:
        pass
    print("over")
end = time.monotonic() + 5
threading.Thread(target=spin).start()
time.sleep(1)
print("meanwhile")
"""
    assert output_of(code, tmp_path).splitlines() == ["meanwhile", "over"]


def test_endless_loop_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fork_server, "STUCK_S", 1.0)
    code = """
import threading
def spin():
    while True:
        pass
threading.Thread(target=spin).start()
"""
    with pytest.raises(ClusterError, match=r"line [45] in spin.*--cluster local"):
        output_of(code, tmp_path)


def test_wait_in_c_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Locking a mutex twice makes the process sleep for ever, so the reason must not be computation alone."""
    monkeypatch.setattr(fork_server, "STUCK_S", 1.0)
    code = """
import ctypes
mutex = ctypes.create_string_buffer(128)
for _ in range(2):
    ctypes.CDLL(None).pthread_mutex_lock(mutex)
"""
    with pytest.raises(ClusterError, match=r"waits inside C code.*line 5 in"):
        output_of(code, tmp_path)


def test_signals_reach_only_the_process_itself(tmp_path: Path) -> None:
    code = """
import os, signal
signal.signal(signal.SIGTERM, lambda number, frame: print("stops"))
os.kill(os.getpid(), signal.SIGTERM)
os.killpg(os.getpgrp(), signal.SIGTERM)
try:
    os.kill(os.getpid() + 1, 0)
except ProcessLookupError:
    print("no such process")
os.kill(os.getpid(), signal.SIGKILL)
"""
    assert output_of(code, tmp_path).splitlines() == ["stops", "stops", "no such process"]


def test_threads_stop_also_in_late_lines(tmp_path: Path) -> None:
    """An update is lost although each thread has run through many lines of a framework before."""
    early, late = ("\n".join([f"    x = {number}" for number in range(count)]) for count in (300, 30))
    code = f"""
import threading
total = 0
def work():
    global total
{early}
    before = total
{late}
    total = before + 1
for _ in range(100):
    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads: thread.start()
    for thread in threads: thread.join()
print(total)
"""
    assert int(output_of(code, tmp_path, seconds=300)) < 400


@pytest.mark.parametrize(
    ("line", "loses"), [("sums[0] = sums.get(0, 0) + 1", True), ("sums[0] += 1", False)], ids=["call", "none"]
)
def test_threads_stop_after_calls(tmp_path: Path, line: str, loses: bool) -> None:
    """Within a line CPython switches threads after a call, but not between two subscripts."""
    code = f"""
import threading, time
sums = {{0: 0}}
def work():
    {line}
for _ in range(100):
    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads: thread.start()
    for thread in threads: thread.join()
    time.sleep(0.05)
print(sums[0])
"""
    assert (int(output_of(code, tmp_path, seconds=300)) < 400) == loses


def test_poll_objects_are_freed(tmp_path: Path) -> None:
    """httpx makes one for each request, and never unregisters its socket."""
    code = """
import select, socket, weakref
a, b = socket.socketpair()
poll = select.poll()
poll.register(a)
poll.poll(0)
poll = weakref.ref(poll)
print(poll(), len(a._end.pollers))
"""
    assert output_of(code, tmp_path) == "None 0\n"


def test_full_disk_takes_part_of_one_write(tmp_path: Path) -> None:
    code = """
import errno
from stormcellar.harness.simulator.inside.files import disk
disk.set_state(True, 1)
file = open("data", "wb", buffering=0)
print(0 < file.write(bytes(1000)) < 1000)
try:
    file.write(b"more")
except OSError as error:
    print(errno.errorcode[error.errno])
"""
    assert output_of(code, tmp_path).splitlines() == ["True", "ENOSPC"]
