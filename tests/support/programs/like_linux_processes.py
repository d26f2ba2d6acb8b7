"""Programs with several processes, whose output must be the same on Linux and in the simulator.

They follow the rules of `like_linux.py`. Each file stands alone, because it runs as a script.
"""

# ruff: noqa: S602, S605 -- the shell is among the things compared

import asyncio
import ctypes.util
import errno
import fcntl
import multiprocessing
import os
import random
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ProcessPoolExecutor

SAME, DIFFERENT = {}, {}


def same(program):
    SAME[program.__name__] = program


def differs(words):
    """`words` are from the manual's sentence about this difference."""
    return lambda program: DIFFERENT.update({program.__name__: (program, words)})


def show(*steps):
    """Prints the result of each step, or its error."""
    for step in steps:
        try:
            print(repr(step()), flush=True)
        except Exception as error:
            print(type(error).__name__, errno.errorcode.get(getattr(error, "errno", 0), ""), flush=True)


def child(*steps):
    """Forks a process that takes these steps."""
    if pid := os.fork():
        return pid
    for step in steps:
        step()
    os._exit(0)


def status(pid):
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def forever():
    time.sleep(1_000)


def read_all(fd):
    return b"".join(iter(lambda: os.read(fd, 1 << 16), b""))


def python(code):
    return [sys.executable, "-c", f"import os, signal, socket, sys\n{code}"]


# Forks, waits and signals ----------------------------------------------------------------------------


@same
def exit_statuses():
    for end in (lambda: os._exit(3), lambda: os._exit(259), lambda: os.kill(os.getpid(), signal.SIGTERM)):
        show(lambda end=end: status(child(end)))
    show(lambda: status(os.fork() or sys.exit(7)), os.wait, lambda: os.waitpid(-1, os.WNOHANG))


@same
def zombies():
    pid = child(forever)
    show(lambda: os.waitpid(pid, os.WNOHANG), lambda: os.kill(pid, signal.SIGKILL))
    show(lambda: os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)[2:], lambda: os.kill(pid, 0))
    show(lambda: os.wait4(pid, 0)[1], lambda: os.kill(pid, 0), lambda: status(pid))


@same
def sigchld():
    got = []
    signal.signal(signal.SIGCHLD, lambda *_: got.append(os.waitpid(-1, os.WNOHANG)))
    reader, writer = os.pipe()
    pid = child(lambda: os.read(reader, 1), lambda: os._exit(2))
    show(lambda: got)
    os.write(writer, b"x")
    while not got:
        time.sleep(0.01)
    show(lambda: got == [(pid, 2 << 8)])
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    show(lambda: status(child()))


@same
def signal_to_child():
    signal.signal(signal.SIGUSR1, lambda *_: os._exit(5))
    reader, writer = os.pipe()
    for number in (signal.SIGUSR1, signal.SIGTERM):
        pid = child(lambda: os.write(writer, b"x"), lambda: [time.sleep(0.01) for _ in range(9_999)])
        os.read(reader, 1)
        os.kill(pid, number)
        show(lambda pid=pid: status(pid))


@same
def blocked_signal_waits():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    (reader, writer), unblock = os.pipe(), lambda: signal.pthread_sigmask(signal.SIG_SETMASK, [])
    pid = child(lambda: os.read(reader, 1), lambda: show(signal.sigpending), unblock, forever)
    os.kill(pid, signal.SIGTERM)
    os.write(writer, b"x")
    show(lambda: status(pid))


@same
def groups_and_orphans():
    reader, writer = os.pipe()

    def grandchild():
        while os.getppid() == os.getpgrp():
            time.sleep(0.01)
        os.write(writer, b"orphan")
        forever()

    pid = child(os.setpgrp, lambda: child(grandchild))
    os.close(writer)
    show(lambda: os.read(reader, 9), lambda: os.getpgid(pid) == pid, lambda: status(pid))
    show(lambda: os.killpg(pid, signal.SIGKILL), lambda: os.read(reader, 9), os.setsid)
    status(child(lambda: show(os.setsid, lambda: os.getsid(0) == os.getpgrp() == os.getpid(), os.setpgrp)))


@same
def fork_with_threads():
    """The child has only the thread that forked, and locks of other threads stay taken."""
    lock, taken = threading.Lock(), threading.Event()
    holder = threading.Thread(target=lambda: (lock.acquire(), taken.set(), forever()), daemon=True)
    holder.start()
    taken.wait()

    def look():
        show(threading.active_count, holder.is_alive, lambda: lock.acquire(timeout=0.01))
        (thread := threading.Thread(target=show, args=[lambda: "new thread"])).start()
        thread.join()

    show(lambda: status(child(look)))
    (forker := threading.Thread(target=lambda: show(lambda: status(child(look))))).start()
    forker.join()


@same
def child_has_own_randomness():
    (reader, writer), own = os.pipe(), random.Random(1)
    for _ in range(2):
        status(
            child(
                lambda: os.write(writer, f"{random.random()} {os.urandom(8).hex()} {own.random()} ".encode())
            )
        )
    values = os.read(reader, 999).split()
    show(lambda: [first == second for first, second in zip(values[:3], values[3:], strict=True)])


# Shared descriptors ----------------------------------------------------------------------------------


@same
def pipe_ends_with_last_writer():
    reader, writer = os.pipe()
    pid = child(forever)
    status(child(lambda: os.write(writer, b"data"), lambda: os.set_blocking(reader, False)))
    os.close(writer)
    show(lambda: os.read(reader, 9), lambda: os.read(reader, 9))
    os.kill(pid, signal.SIGKILL)
    show(lambda: status(pid), lambda: os.read(reader, 9))


@same
def pipe_without_reader():
    reader, writer = os.pipe()
    pid = child(lambda: os.read(reader, 1))
    os.close(reader)
    show(lambda: os.write(writer, b"x"), lambda: status(pid), lambda: os.write(writer, b"x"))


@same
def small_writes_stay_whole():
    reader, writer = os.pipe()
    for letter in (b"a", b"b", b"c"):
        child(lambda letter=letter: [os.write(writer, letter * 3_000) for _ in range(60)])
    os.close(writer)
    data = b"".join(iter(lambda: os.read(reader, 1_700), b""))
    show(lambda: len(data), lambda: {len(set(data[at : at + 3_000])) for at in range(0, len(data), 3_000)})


@same
def inherited_listener():
    listener = socket.create_server(("127.0.0.1", 0))
    address = listener.getsockname()
    clients = [socket.create_connection(address)]
    pids = [child(lambda: listener.accept()[0].sendall(b"%d" % os.getpid())) for _ in range(3)]
    listener.close()
    clients += [socket.create_connection(address) for _ in range(2)]
    show(lambda: sorted(int(read_all(client.fileno())) for client in clients) == sorted(pids))
    show(lambda: [status(pid) for pid in pids], lambda: socket.create_connection(address))


@same
def one_worker_gets_each():
    """Connections and datagrams that arrive while several processes wait for them."""
    listener, (reader, writer) = socket.create_server(("127.0.0.1", 0)), os.pipe()
    sock = socket.socket(type=socket.SOCK_DGRAM)
    sock.bind(("127.0.0.1", 0))

    def serve(take):
        while True:
            os.write(writer, take())

    takes = (lambda: listener.accept()[0].recv(1), lambda: sock.recv(1))
    pids = [child(lambda take=take: serve(take)) for take in takes * 3]
    for number in range(20):
        with socket.create_connection(listener.getsockname()) as client:
            client.sendall(bytes([number]))
        time.sleep(0.003)
        sock.sendto(bytes([100 + number]), sock.getsockname())
    data = b""
    while len(data) < 40:
        data += os.read(reader, 999)
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    os.close(writer)
    show(lambda: sorted(data + read_all(reader)))


@same
def port_of_relative():
    listener = socket.create_server(("127.0.0.1", 0))
    address = listener.getsockname()
    status(child(listener.close, lambda: show(lambda: socket.create_server(address))))


@same
def inherited_connection():
    """Each byte goes to one reader, and the peer sees the end only when the last holder has closed."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client, served = socket.create_connection(listener.getsockname()), listener.accept()[0]
    client.sendall(b"abcd")
    status(child(lambda: show(lambda: served.recv(2)), lambda: served.sendall(b"child"), served.close))
    show(lambda: served.recv(9), lambda: client.recv(9))
    pid = child(forever)
    served.close()
    show(lambda: select.select([client], [], [], 0.05)[0])
    os.kill(pid, signal.SIGKILL)
    show(lambda: client.recv(9))


@same
def inherited_datagrams():
    sock = socket.socket(type=socket.SOCK_DGRAM)
    sock.bind(("127.0.0.1", 0))
    for data in (b"one", b"two"):
        sock.sendto(data, sock.getsockname())
    status(child(lambda: show(lambda: sock.recv(9))))
    show(lambda: sock.recv(9))


def redirected(*steps):
    """Prints what a child writes while it takes these steps, each of which gets the end of its pipe."""
    reader, writer = os.pipe()
    each = [lambda step=step: show(lambda: step(writer)) for step in steps]
    pid = child(lambda: os.close(reader), lambda: os.dup2(writer, 1), *each)
    os.close(writer)
    show(lambda: read_all(reader), lambda: status(pid), lambda: os.close(reader))


@same
def output_into_a_pipe():
    redirected(
        lambda _: os.dup2(1, 2),
        lambda _: (print("error", file=sys.stderr, flush=True), os.write(2, b"raw\n")),
        lambda writer: (os.get_inheritable(writer), os.get_inheritable(1), fcntl.fcntl(2, fcntl.F_GETFD)),
        os.close,
        os.close,
        lambda _: (os.set_blocking(1, False), os.get_blocking(2)),
        lambda _: (os.close(2), os.dup2(1, 1)),
        lambda _: os.write(2, b"closed"),
        lambda _: (os.dup2(1, 2, inheritable=False), os.get_inheritable(2), os.write(2, b"again\n")),
    )
    redirected(lambda writer: os.closerange(writer, writer + 1), os.close)


@same
def programs_inherit_a_redirection():
    redirected(
        lambda _: subprocess.call(python("print('Python')")),
        lambda _: subprocess.call(["echo", "C"]),
        lambda _: os.execv(sys.executable, python("print('exec')")),
    )


@same
def end_of_a_redirection():
    """The pipe ends with its last descriptor, and the program's streams follow each change."""
    (reader, writer), saved = os.pipe(), os.dup(1)
    os.dup2(writer, 1)
    os.close(writer)
    print("first", flush=True)
    with open(1, "w", closefd=False) as later:
        print("second", file=later, flush=True)
        os.dup2(saved, 1)
        print("third", file=later)
    show(lambda: read_all(reader))
    reader, writer = os.pipe()
    with open(2, "w") as earlier:
        os.dup2(writer, 2)
        os.close(writer)
        earlier.write("closing")
    show(lambda: read_all(reader))


@same
def input_from_a_pipe():
    reader, writer = os.pipe()
    steps = lambda: os.close(writer), lambda: os.dup2(reader, 0), lambda: os.close(reader)
    pid = child(*steps, lambda: show(sys.stdin.readline, sys.stdin.read, lambda: os.read(0, 1)))
    os.write(writer, b"one\ntwo\nthree")
    os.close(writer)
    show(lambda: status(pid))


# multiprocessing -------------------------------------------------------------------------------------


def count_up(lock, counter, results):
    for _ in range(20):
        with lock:
            value = counter.value
            time.sleep(0.001)
            counter.value = value + 1
    results.put(bytes(100_000))


def use_multiprocessing(method):
    context = multiprocessing.get_context(method)
    shared = context.Lock(), context.RawValue("i"), context.Queue()
    processes = [context.Process(target=count_up, args=shared) for _ in range(2)]
    for process in processes:
        process.start()
    show(lambda: [len(shared[2].get()) for _ in processes], lambda: shared[1].value)
    show(lambda: [(process.join(), process.exitcode) for process in processes])
    with context.Pool(2) as pool:
        show(lambda: pool.map(abs, range(-3, 3)))
    with ProcessPoolExecutor(1, context) as executor:
        show(executor.submit(abs, -1).result, lambda: executor.submit(os._exit, 1).result())


@same
def multiprocessing_by_fork():
    use_multiprocessing("fork")


@same
def multiprocessing_by_spawn():
    use_multiprocessing("spawn")


@same
def multiprocessing_by_forkserver():
    use_multiprocessing("forkserver")


@same
def multiprocessing_manager():
    with multiprocessing.get_context("fork").Manager() as manager:
        shared = manager.dict(a=1)
        (
            process := multiprocessing.get_context("fork").Process(target=shared.update, args=[{"b": 2}])
        ).start()
        process.join()
        show(shared.copy)


@same
def semaphore_of_dead_process():
    lock = multiprocessing.get_context("fork").Lock()
    status(child(lock.acquire))
    show(lambda: lock.acquire(timeout=0.01), lock.release, lock.release, lock.acquire)


# Other programs --------------------------------------------------------------------------------------


@same
def subprocess_streams():
    code = "print(input().upper(), os.environ['A'], os.getcwd(), flush=True); sys.exit('error')"
    for named in ({"stderr": subprocess.PIPE}, {"stderr": subprocess.STDOUT, "close_fds": False}):
        settings = {"input": b"text\n", "stdout": subprocess.PIPE, "env": {"A": "1"}, "cwd": "/", **named}
        done = subprocess.run(python(code), **settings)
        print(done.returncode, done.stdout, done.stderr)
    with open("output", "w+") as file:
        subprocess.run(python("print('into a file')"), stdout=file)
        show(file.tell)
    show(lambda: subprocess.run(["no-such-program"]), lambda: subprocess.run(python(""), cwd="nowhere"))
    show(lambda: subprocess.run(python("signal.pause()"), timeout=0.5))


@same
def subprocess_that_cannot_start():
    show(lambda: subprocess.run(python(""), executable="/nowhere"), lambda: subprocess.run(["/"]))
    show(lambda: subprocess.run(python("\0")), lambda: subprocess.run(python(""), env={"A": "\0"}))


@same
def timeouts_of_wait():
    """Rounding leaves less than a nanosecond of some of them."""
    with subprocess.Popen(python("signal.pause()")) as process:
        show(*[lambda tenths=tenths: process.wait(tenths / 10_000) for tenths in range(1, 20)], process.kill)


@same
def subprocess_inherits_listener():
    listener = socket.create_server(("127.0.0.1", 0))
    client = socket.create_connection(listener.getsockname())
    client.sendall(b"early")
    code = f"served = socket.socket(fileno={listener.fileno()}).accept()[0]; served.sendall(served.recv(9))"
    process = subprocess.Popen(python(code), pass_fds=[listener.fileno()])
    listener.close()
    show(lambda: read_all(client.fileno()), process.wait)


@same
def subprocess_of_asyncio():
    async def main():
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        process = await asyncio.create_subprocess_exec(*python("print(len(sys.stdin.read()))"), **pipes)
        print(await process.communicate(bytes(200_000)), process.returncode)

    asyncio.run(main())


@same
def exec_keeps_the_process():
    (reader, writer), (closed, closing) = os.pipe(), os.pipe()
    os.set_inheritable(writer, True)
    code = f"os.write({writer}, b'%d' % os.getpid()); signal.pause()"
    pid = child(lambda: os.execv(sys.executable, python(code)))
    os.close(closing)
    show(lambda: os.read(closed, 1), lambda: int(os.read(reader, 99)) == pid)
    os.kill(pid, signal.SIGTERM)
    show(lambda: status(pid), lambda: status(os.posix_spawn(sys.executable, python("sys.exit(4)"), {})))


# Known differences -----------------------------------------------------------------------------------


def shell(line, **more):
    done = subprocess.run(line, shell=True, capture_output=True, check=False, **more)
    return done.returncode, done.stdout, done.stderr


@same
def other_programs():
    show(
        lambda: subprocess.check_output(["uname", "-s"]),
        lambda: shell("echo out; echo err >&2; exit 3"),
        lambda: shell("kill -TERM $$"),
        lambda: shell("no-such-program")[0],
        lambda: shell("echo $A; env -i B=2 sh -c 'echo $A$B'; pwd", env={"A": "1"}, cwd="/usr"),
        lambda: subprocess.check_output("echo 1; echo 2 >&2; echo 3", shell=True, stderr=subprocess.STDOUT),
        lambda: os.system("echo logged; exit 2"),
        lambda: status(child(lambda: os.execvp("echo", ["echo", "replaced"]))),
    )
    with open("plain", "w") as file:
        file.write("true")
    os.chmod("plain", 0o755)
    show(lambda: subprocess.run(["./plain"], check=False))


@same
def pipes_of_other_programs():
    many = b"".join(b"%d\n" % number for number in range(50_000))
    show(
        lambda: shell("cat", input=many)[1] == many,
        lambda: shell("sort -rn | sed s/9/x/ | head -2", input=many)[:2],
        lambda: shell("true", input=many),
        lambda: shell("yes | head -1; echo $(seq 3 | wc -l)"),
    )
    with subprocess.Popen(["sed", "-u", "s/^/got /"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as sed:
        for line in (b"one\n", b"two\n"):
            sed.stdin.write(line)
            sed.stdin.flush()
            show(sed.stdout.readline)
    with subprocess.Popen(["yes"], stdout=subprocess.PIPE) as endless:
        show(endless.stdout.readline)
    show(lambda: (sed.returncode, endless.returncode))


@same
def signals_of_other_programs():
    show(lambda: subprocess.run(["sleep", "60"], timeout=0.05, check=False))
    line = "trap 'echo caught; exit 7' TERM; echo ready; while :; do sleep 0.01; done"
    with subprocess.Popen(line, shell=True, stdout=subprocess.PIPE) as trapping:
        show(trapping.stdout.readline, trapping.terminate, trapping.stdout.read, trapping.wait)

    async def upper():
        pipe = subprocess.PIPE
        program = await asyncio.create_subprocess_exec("tr", "a-z", "A-Z", stdin=pipe, stdout=pipe)
        return await program.communicate(b"abc"), program.returncode

    show(lambda: asyncio.run(upper()), lambda: shell("timeout 0.05 sleep 60"))


@same
def looking_for_libraries():
    show(
        lambda: ctypes.util.find_library("no-such-library"),
        lambda: shell("ld -o /dev/null -lno-such-library 2>&1 | wc -l"),
        lambda: shell("/sbin/ldconfig -p | grep -c libm.so"),
        lambda: len(subprocess.check_output(["/sbin/ldconfig", "-p"])),
    )


@same
def manager_with_spawn():
    with multiprocessing.get_context("spawn").Manager() as manager, manager.Lock():
        show(lambda: manager.dict(a=1)["a"])


@differs("copy of an epoll object")
def epoll_after_fork():
    poller, (_, writer) = select.epoll(), os.pipe()
    status(child(lambda: poller.register(writer)))
    show(lambda: len(poller.poll(0.01)))


@differs("`forkserver`")
def parent_with_forkserver():
    with multiprocessing.get_context("forkserver").Pool(1) as pool:
        show(lambda: pool.apply(os.getppid) == os.getpid())


@differs("`/proc`")
def process_ids():
    show(lambda: os.readlink("/proc/self") == str(os.getpid()))


if __name__ == "__main__":
    (SAME.get(sys.argv[1]) or DIFFERENT[sys.argv[1]][0])()
