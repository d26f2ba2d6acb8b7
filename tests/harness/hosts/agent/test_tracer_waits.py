"""Under the tracer, ignored signals neither interrupt a wait nor keep it from timing out."""

import errno
import os
import signal
import subprocess
from types import SimpleNamespace

import pytest

from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.tracer import Tracer
from stormcellar.harness.hosts.agent.tracing import kernel, signals

pytestmark = pytest.mark.skipif(os.uname().machine != "x86_64", reason="only x86-64 can repeat the call")
LIMIT_S = 60
WAITS = r"""
#define _GNU_SOURCE
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/sem.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#define IS(name) !strcmp(words[1], name)
double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}
int main(int count, char **words) {
    struct timespec limit = {0, 200000000};
    struct timeval of_socket = {0, 200000};
    int pair[2], poller = epoll_create(1), listener = socket(AF_UNIX, SOCK_STREAM, 0), semaphore = -1;
    long buffer[512] = {0}, context = 0, result = 99;
    socketpair(AF_UNIX, SOCK_STREAM, 0, pair);
    bind(listener, &(struct sockaddr){AF_UNIX}, sizeof(sa_family_t)), listen(listener, 1);
    setsockopt(listener, SOL_SOCKET, SO_RCVTIMEO, &of_socket, sizeof of_socket);
    setsockopt(pair[0], SOL_SOCKET, IS("send") ? SO_SNDTIMEO : SO_RCVTIMEO, &of_socket, sizeof of_socket);
    while (send(pair[0], buffer, sizeof buffer, MSG_DONTWAIT) > 0) {}
    if (IS("semtimedop")) semaphore = semget(IPC_PRIVATE, 1, 0600);
    if (!strncmp(words[1], "io_", 3)) syscall(SYS_io_setup, 1, &context);
    puts("waiting"), fflush(stdout);
    double began = now();
    if (IS("epoll_wait")) result = epoll_wait(poller, (void *)buffer, 1, 200);
    if (IS("epoll_pwait2")) result = syscall(441, poller, buffer, 1, &limit, 0, 8);
    if (IS("recv")) result = recv(pair[0], buffer, 1, 0);
    if (IS("read")) result = read(pair[0], buffer, 1);
    if (IS("send")) result = send(pair[0], buffer, 1, 0);
    if (IS("accept")) result = accept(listener, 0, 0);
    if (IS("sigtimedwait")) result = sigtimedwait((void *)buffer, 0, &limit);
    if (IS("semtimedop")) result = semtimedop(semaphore, &(struct sembuf){0, -1, 0}, 1, &limit);
    if (IS("io_getevents")) result = syscall(SYS_io_getevents, context, 1, 1, buffer, &limit);
    if (IS("io_pgetevents")) result = syscall(333, context, 1, 1, buffer, &limit, 0);
    printf("%ld %s", result < 0 ? -errno : result, now() - began < 0.19 ? "early" : "due");
    semctl(semaphore, 0, IPC_RMID);
}
"""
RESULTS = {
    **dict.fromkeys(["epoll_wait", "epoll_pwait2", "io_getevents", "io_pgetevents"], 0),
    **dict.fromkeys(["recv", "read", "send", "accept", "sigtimedwait", "semtimedop"], -errno.EAGAIN),
}


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    path = tmp_path_factory.mktemp("waits") / "waits"
    subprocess.run(["cc", "-x", "c", "-o", path, "-"], input=WAITS.encode(), check=True)
    return path


@pytest.mark.real
@pytest.mark.needs("linux", "cc")
@pytest.mark.parametrize("call", RESULTS)
def test_wait_times_out_under_signals(program, tmp_path, call):
    """With all calls watched, a `read` also stops for the tracer each time that it begins again."""
    tracer = Tracer(str(tmp_path), ["n1"])
    tracer.ask("watch_all")
    with subprocess.Popen([*tracer.launcher(), program, call], stdout=subprocess.PIPE, text=True) as process:

        def has_exited():
            process.send_signal(signal.SIGCHLD)
            return process.poll() is not None

        try:
            assert process.stdout.readline() == "waiting\n"
            assert wait_until(has_exited, LIMIT_S, 0.01)
            result = process.stdout.read()
        finally:
            tracer.end()
    if result.startswith(f"{-errno.ENOSYS} "):
        pytest.skip(f"this kernel lacks {call}")
    assert result == f"{RESULTS[call]} due"


class Thread:
    """A thread that a signal has interrupted in `epoll_wait` with a timeout of 10 s, on a virtual clock."""

    def __init__(self, monkeypatch, call=232):
        self.processor = kernel.PROCESSORS["x86_64"]
        self.registers = [0] * self.processor.register_count
        self.registers[self.processor.number], self.registers[self.processor.arguments[3]] = call, 10_000
        self.now_s, self.sleeps, self.requests = 0, 0, []
        monkeypatch.setattr(signals, "time", SimpleNamespace(monotonic=lambda: self.now_s))
        monkeypatch.setattr(signals._Status, "of", lambda thread: signals._Status(0, 0, self.sleeps))
        monkeypatch.setattr(kernel, "ptrace", lambda request, thread: self.requests.append(request))
        self.ignored = signals.IgnoredSignals(self.processor, self)

    def read(self, thread):
        return self.registers

    def write(self, thread, registers):
        self.registers = registers

    def interrupted(self, at_s, number=signal.SIGCHLD):
        self.now_s, self.sleeps = at_s, self.sleeps + 2
        self.registers[self.processor.result] = -errno.EINTR
        self.ignored.on_stop(1)
        if number:
            self.ignored.on_signal(1, number)
        else:
            self.ignored.on_interrupt(1)
        return self.registers[self.processor.result]


def test_later_signals_keep_the_deadline(monkeypatch):
    thread = Thread(monkeypatch)
    thread.interrupted(0)
    thread.interrupted(9)
    assert thread.ignored.tick() == 10
    thread.now_s = 10
    thread.ignored.tick()
    assert thread.requests == [kernel.INTERRUPT]
    assert thread.interrupted(10, None) == 0


def test_next_call_is_not_cut_short(monkeypatch):
    thread = Thread(monkeypatch)
    thread.interrupted(0)
    thread.now_s, thread.sleeps = 10, thread.sleeps + 2
    thread.ignored.tick()
    assert thread.requests == []


def test_unknown_call_is_not_repeated(monkeypatch):
    assert Thread(monkeypatch, call=999).interrupted(0) == -errno.EINTR
