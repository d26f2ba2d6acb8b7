"""Programs with gevent, whose output must be the same on libev and on the simulator's loop.

They follow the rules of `like_linux.py`. Each file stands alone, because it runs as a script.
"""

# ruff: noqa: S602 -- the shell is among the things compared

if __name__ == "__main__":
    from gevent import monkey

    monkey.patch_all()

import ctypes.util
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time

SAME, DIFFERENT = {}, {}


def same(program):
    SAME[program.__name__] = program


def show(*steps):
    """Prints the result of each step, or the class of its error."""
    for step in steps:
        try:
            print(repr(step()), flush=True)
        except BaseException as error:
            print(type(error).__name__, flush=True)


@same
def gevent_timers():
    import gevent
    from gevent.event import Event

    sleepers = [gevent.spawn(lambda s=s: time.sleep(s) or print(s)) for s in (0.2, 0, 0.1)]
    show(lambda: len(gevent.joinall(sleepers)), lambda: gevent.with_timeout(0.01, time.sleep, 60))
    show(gevent.spawn_later(60, print, "never").kill, gevent.idle, gevent.wait, Event().wait)
    (thread := threading.Thread(target=time.sleep, args=[0.01])).start()
    show(thread.join, lambda: gevent.get_hub().threadpool.apply(sum, [[1, 2]]))


@same
def gevent_sockets():
    import gevent
    from gevent.server import StreamServer

    def echo(connection, _):
        while data := connection.recv(1 << 16):
            connection.sendall(data)

    (server := StreamServer(("127.0.0.1", 0), echo)).start()
    client = socket.create_connection(("localhost", server.server_port))
    gevent.spawn(client.sendall, bytes(1_000_000))
    show(lambda: len(client.makefile("rb").read(1_000_000)), lambda: select.select([client], [], [], 0.01))
    client.settimeout(0.01)
    show(lambda: client.recv(1))
    client.settimeout(None)
    gevent.spawn_later(0.01, client.close)
    show(lambda: client.recv(1), server.stop, lambda: socket.create_connection(server.address))


@same
def gevent_processes():
    import gevent

    show(
        lambda: subprocess.run("tr a b; exit 3", shell=True, input=b"a", capture_output=True, check=False),
        lambda: subprocess.check_output([sys.executable, "-c", "print(1)"], stderr=subprocess.STDOUT),
        lambda: subprocess.run(["no-such-program"], check=False),
        lambda: os.waitpid(os.fork() or os._exit(2), 0)[1],
        lambda: ctypes.util.find_library("m"),
        lambda: ctypes.util.find_library("no-such-library"),
    )
    gevent.signal_handler(signal.SIGUSR1, print, "handled")
    os.kill(os.getpid(), signal.SIGUSR1)
    time.sleep(0.05)
    signal.signal(signal.SIGALRM, lambda *_: sys.exit())
    signal.setitimer(signal.ITIMER_REAL, 0.01)
    show(lambda: time.sleep(60))


if __name__ == "__main__":
    SAME[sys.argv[1]]()
