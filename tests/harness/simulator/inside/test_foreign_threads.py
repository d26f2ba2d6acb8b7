"""Threads that a library in C starts, and libcurl, which has an event loop of its own too."""

import subprocess
import sys

import pytest

from stormcellar import Scenario, Service, operation, run
from stormcellar.harness.core.interfaces.way_out import WAY_OUT
from tests.support.programs.snippets import Machine

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc")]
SOURCE = """
#include <pthread.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>
static void *work(void *callback) {
    for (volatile int i = 0; i < 5000000; i++) continue;
    ((void (*)(void))callback)();
    return 0;
}
void start(void *callback, int joins) {
    pthread_t thread;
    pthread_create(&thread, 0, work, callback);
    joins ? pthread_join(thread, 0) : pthread_detach(thread);
}
static void datagram(void) { send(socket(AF_INET, SOCK_DGRAM, 0), "", 0, 0); }
void use_udp(void) { start(datagram, 1); }
static void watch(void) {
    struct epoll_event event = {EPOLLIN};
    epoll_ctl(epoll_create1(0), EPOLL_CTL_ADD, socket(AF_INET, SOCK_STREAM, 0), &event);
}
void use_epoll(void) { start(watch, 1); }
void idle(void) { start(pause, 0); }
"""
LOAD = """
import asyncio, ctypes, os, select, time
library, Callback = ctypes.CDLL(os.environ["LIBRARY"]), ctypes.CFUNCTYPE(None)
"""
SERVE = """
import http.server, pycurl, socket, threading, time
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(float(self.path[1:]))
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + bytes(500_000))
threading.Thread(target=http.server.HTTPServer(("", 80), Handler).serve_forever, daemon=True).start()
for url in ("http://10.0.0.1/0", "http://n1/1", "http://n1:81/", "http://nowhere/", "http://n1/50"):
    curl, began = pycurl.Curl(), time.monotonic()
    curl.setopt(curl.URL, url)
    curl.setopt(curl.PROXY, "")
    curl.setopt(curl.TIMEOUT, 20)
    if url.endswith("/1"):  # as applications do to keep requests away from private addresses
        curl.setopt(curl.OPENSOCKETFUNCTION, lambda purpose, address: socket.socket(*address[:3]))
    try:
        print(len(curl.perform_rb()), round(time.monotonic() - began))
    except pycurl.error as error:
        print(error.args[0], round(time.monotonic() - began))
"""


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    path = tmp_path_factory.mktemp("library") / "libwork.so"
    words = ["cc", "-shared", "-fPIC", "-pthread", "-xc", "-", "-o", path]
    subprocess.run(words, input=SOURCE, text=True, check=True)
    return str(path)


@pytest.fixture
def machine(tmp_path):
    with Machine(tmp_path) as machine:
        yield machine


def test_results_take_no_time(machine, library):
    code = """
async def main():
    loop, done, began = asyncio.get_running_loop(), asyncio.Event(), time.monotonic()
    library.start(callback := Callback(lambda: loop.call_soon_threadsafe(done.set) and None), 0)
    await asyncio.wait_for(done.wait(), 5)
    bell = os.eventfd(0)
    library.start(callback := Callback(lambda: os.eventfd_write(bell, 1)), 0)
    print(select.select([bell], [], [], 5)[0] == [bell], time.monotonic() - began)
asyncio.run(main())"""
    assert machine.run(LOAD + code, LIBRARY=library) == "True 0.0\n"


def test_joined_thread_may_wait(machine, library):
    code = """began = time.time()
library.start(Callback(lambda: time.sleep(5)), 1)
print(round(time.time() - began))"""
    assert machine.run(LOAD + code, LIBRARY=library) == "5\n"


def test_waiting_beside_others_is_refused(machine, library):
    code = "library.start(callback := Callback(lambda: time.sleep(5)), 0); time.sleep(9)"
    message = machine.run(LOAD + code, LIBRARY=library)
    assert message.startswith("a thread that libwork.so has started waits")
    assert WAY_OUT in message


class Nothing(Scenario):
    @operation(reads=True)
    def read(self):
        pass


@pytest.mark.parametrize(("call", "is_noted"), [("idle()", True), ("start(Callback(tuple), 1)", False)])
def test_lasting_thread_is_noted(library, call, is_noted, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    program = [sys.executable, "-c", f"{LOAD}library.{call}; time.sleep(99)"]
    service = Service({"app": Nothing, "other": program}, env={"LIBRARY": library})
    result = run(service, cluster="sim", seed=1, time_limit=0.3, faults=[])
    assert result.valid, result.text
    assert ("libwork.so has started threads" in result.text) == is_noted


def test_pycurl_on_simulated_time(machine):
    """7, 6 and 28 are libcurl's codes for a refused connection, an unknown name and a timeout."""
    assert machine.run(SERVE).splitlines() == ["500000 0", "500000 1", "7 0", "6 0", "28 20"]


@pytest.mark.parametrize(
    ("call", "act"), [("use_udp", "uses UDP"), ("use_epoll", "waits for a socket in an")]
)
def test_refusal_names_the_library(machine, library, call, act):
    message = machine.run(f"{LOAD}library.{call}()", LIBRARY=library)
    assert message.startswith(f"a thread that libwork.so has started {act}")
