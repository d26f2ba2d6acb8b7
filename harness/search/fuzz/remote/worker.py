"""The part of a search that runs on a worker.

A worker's environment and directory belong to all its threads and to other users' tasks. So the runs are made
by runners: processes that take on the surroundings of one search, and keep its fork servers between runs.
"""

from __future__ import annotations

import os
import pickle
import select
import socket
import subprocess
import sys
from collections import defaultdict
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe
from tempfile import TemporaryDirectory
from threading import Lock, Thread
from typing import Any, Final

from stormcellar.harness.core.runner.client_exceptions import recorded
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.search.fuzz.remote import parcel
from stormcellar.harness.search.fuzz.remote.parcel import Parcel, Places
from stormcellar.harness.search.fuzz.remote.sample import Sample, other_versions, sample
from stormcellar.harness.simulator.programs.warm_starts import warm_starts

IDLE_S: Final = 600.0
"""After this time without a run, a runner assumes that its search was killed."""


class Refused(Exception):
    """This worker would not make the same runs as the process that began the search."""


class KilledWorker(Exception):
    """A runner has died. Dask's own exception for a worker has the same name."""


class Runner:
    def __init__(self) -> None:
        self._connection, theirs = Pipe()
        words = [sys.executable, "-P", "-m", __name__, str(theirs.fileno())]
        with theirs:
            self._process = subprocess.Popen(words, stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()])

    @property
    def is_running(self) -> bool:
        return self._process.poll() is None

    def ask(self, request: bytes) -> Any:
        """Returns the response, which may be an exception."""
        try:
            self._connection.send_bytes(request)
            return pickle.loads(self._connection.recv_bytes())
        except (EOFError, OSError):
            return KilledWorker(f"a runner exited with status {self.close()}")

    def hang_up(self) -> None:
        """Makes it give up its run. Any thread may call this."""
        with suppress(OSError), socket.socket(fileno=os.dup(self._connection.fileno())) as link:
            link.shutdown(socket.SHUT_RDWR)

    def close(self) -> int:
        self._connection.close()
        return self._process.wait()


class Guest:
    """What this worker keeps for one search."""

    def __init__(self) -> None:
        self.idle: list[Runner] = []
        self.busy: set[Runner] = set()
        self._lock = Lock()
        self._is_trusted = False
        self._refusal: Refused | None = None

    def runner(self, order: bytes) -> Runner:
        """The first runner of a search has to repeat its sample. Raises `Refused`."""
        with self._lock:
            if self._refusal is not None:
                raise self._refusal
            while self.idle:
                if (runner := self.idle.pop()).is_running:
                    return runner
                runner.close()
            runner = Runner()
            if (failure := runner.ask(pickle.dumps((order, not self._is_trusted)))) is not None:
                runner.close()
                self._refusal = Refused(str(failure))
                raise self._refusal
            self._is_trusted = True
            return runner


_guests = defaultdict[str, Guest](Guest)


def call(search: str, order: bytes, request: bytes) -> Any:
    """Returns the result of a pickled call. `order` is a pickle of the parcel, of the pickled arguments of
    `sample`, and of its result at home. Raises `Refused`, `KilledWorker` and the exceptions of the call."""
    guest = _guests[search]
    runner = guest.runner(order)
    guest.busy.add(runner)
    if search not in _guests:  # it has ended while the runner started
        runner.hang_up()
    response = runner.ask(request)
    guest.busy.remove(runner)
    guest.idle.append(runner)
    if search not in _guests:  # it has ended meanwhile
        runner.close()
    if isinstance(response, Exception):
        raise response
    return response


def leave(search: str) -> None:
    guest = _guests.pop(search, Guest())
    for runner in list(guest.busy):
        runner.hang_up()
    for runner in guest.idle:
        runner.close()


def _abandon_after_hang_up(descriptor: int) -> None:
    """Real servers must not keep running when their search has ended, or their worker has died."""
    poll = select.poll()
    poll.register(descriptor, select.POLLHUP)
    poll.poll()
    abandonment.is_requested = True


def _serve(connection: Connection[Any, Any], folder: str) -> None:
    order, must_prove = pickle.loads(connection.recv_bytes())
    sent, test, expected = pickle.loads(order)
    places = sent.unpack(folder)
    homeward = {new: old for old, new in places.items()} | {folder: ""}
    Thread(target=_abandon_after_hang_up, args=(connection.fileno(),), daemon=True).start()
    with warm_starts():
        connection.send(
            _objection(sent, parcel.rewritten(test, places), expected, homeward) if must_prove else None
        )
        while connection.poll(IDLE_S):
            request = parcel.rewritten(connection.recv_bytes(), places)
            try:
                function, arguments = pickle.loads(request)
                response = function(*arguments)
            except Exception as error:
                response = error
            connection.send_bytes(parcel.rewritten(parcel.dumps(response), homeward))


def _objection(sent: Parcel, test: bytes, expected: Sample | None, homeward: Places) -> str | None:
    try:
        own = sample(*pickle.loads(test))
        own = pickle.loads(parcel.rewritten(parcel.dumps(own), homeward))
        why = expected.difference(own) if expected and own else ""
    except Exception as error:  # user code
        why = f"it cannot load the test ({recorded(error)})"
    return f"{why}; {other_versions(sent.versions, parcel.versions())}" if why else None


if __name__ == "__main__":
    with (
        TemporaryDirectory(prefix="stormcellar-") as temporary,
        suppress(EOFError, ConnectionError, KeyboardInterrupt),
    ):
        _serve(Connection(int(sys.argv[1])), os.path.realpath(temporary))
