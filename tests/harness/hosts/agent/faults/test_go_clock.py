"""The wall clock of a real Go program, which is etcd, as the header `Date` of its responses shows it."""

from __future__ import annotations

import shutil
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from email.utils import parsedate_to_datetime
from pathlib import Path
from urllib.request import urlopen

import pytest

from stormcellar.harness.hosts.agent.context import UNDOERS, Context
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.faults import daemons, go_clock, process_clock
from stormcellar.harness.hosts.agent.linux import elf, proc
from stormcellar.harness.hosts.agent.undo_log import UndoLog

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc", "etcd")]
HOUR_S = 3600
ASKED = {"etcd": {"asked": True, "beyond": {}}}


class Etcd:
    def __init__(self, context: Context, name: str) -> None:
        self.context, self.node = context, {"node": name}
        self.env = process_clock.prepare(context, self.node)["env"]
        with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
            self.url, peer = [f"http://127.0.0.1:{each.getsockname()[1]}" for each in (one, other)]
        self.script = (
            f"exec {shutil.which('etcd')} --data-dir {name} --listen-client-urls {self.url} "
            f"--advertise-client-urls {self.url} --listen-peer-urls {peer} --initial-cluster default={peer} "
            f"--initial-advertise-peer-urls {peer} --election-timeout 100 --heartbeat-interval 10"
        )

    def start(self) -> None:
        folder = self.context.state_dir
        log = str(folder / f"{self.node['node']}.log")
        daemon = {"name": "etcd", "argv": ["sh", "-c", self.script], "env": self.env, "log": log}
        daemons.start(self.context, {**self.node, "directory": str(folder), "daemons": [daemon]})
        assert wait_until(self._responds, 60, 0.02)

    def _responds(self) -> bool:
        with suppress(OSError):
            return bool(self.time())
        return False

    def time(self) -> float:
        with urlopen(f"{self.url}/version", timeout=30) as response:
            return parsedate_to_datetime(response.headers["Date"]).timestamp()

    def hours_ahead(self) -> int:
        return round((self.time() - time.time()) / HOUR_S)

    def do(self, operation: str, **args: int):
        return getattr(process_clock, operation)(self.context, {**self.node, **args})


@pytest.fixture
def start(tmp_path: Path) -> Iterator:
    context = Context(tmp_path, UndoLog(tmp_path / "undo.jsonl"))

    def started(name: str = "n1") -> Etcd:
        etcd = Etcd(context, name)
        stack.callback(daemons.kill, context, etcd.node)
        etcd.start()
        return etcd

    with ExitStack() as stack:
        yield started


def test_jumps_move_only_their_node(start):
    etcd, other = start("n1"), start("n2")
    assert etcd.do("reach") == other.do("reach") == {"programs": {"etcd": ""}}
    for hours, total in [(1, 1), (-25, -24), (1, -23), (1, -22), (1, -21)]:
        etcd.do("bump", offset_ms=hours * HOUR_S * 1000)
        assert (etcd.hours_ahead(), other.hours_ahead()) == (total, 0)
    assert etcd.do("reset")["daemons"] == ASKED
    assert etcd.hours_ahead() == 0
    assert {entry.kind for entry in etcd.context.undo.open()} == {daemons.KIND}


def test_strobe_shows_both_sides(start):
    etcd, seen = start(), set()
    etcd.do("strobe", delta_ms=-HOUR_S * 1000, period_ms=7)
    assert wait_until(lambda: seen.add(etcd.hours_ahead()) or len(seen) > 1, 60, 0.001)
    assert seen == {0, -1}
    assert etcd.do("reset")["daemons"] == ASKED


@pytest.mark.parametrize(("rate_ppm", "hours"), [(500_000, 2), (-250_000, -1)])
def test_drift_grows_with_time(start, rate_ppm, hours):
    etcd = start()
    [process] = daemons.process_trees(etcd.context, "n1")["etcd"]
    with go_clock.opened(proc.identify(process.pid)) as clock:
        clock.install()
        assert clock.given_ns == 0
        clock.shift(process_clock.Line(rate_ppm=rate_ppm, since_ns=time.monotonic_ns() - 4 * HOUR_S * 10**9))
        before_ns = time.monotonic_ns()
        assert etcd.hours_ahead() == hours
        assert before_ns <= clock.given_ns <= time.monotonic_ns()


def test_shift_survives_restart(start):
    etcd = start()
    etcd.do("bump", offset_ms=HOUR_S * 1000)
    daemons.kill(etcd.context, etcd.node)
    etcd.start()
    assert etcd.hours_ahead() == 1
    assert etcd.do("reset")["daemons"] == ASKED
    assert etcd.hours_ahead() == 0


def test_late_program_is_no_evidence(start, monkeypatch):
    monkeypatch.setattr(daemons, "AFTER_START", [])
    etcd = start()
    etcd.do("bump", offset_ms=HOUR_S * 1000)
    daemons.kill(etcd.context, etcd.node)
    etcd.start()
    assert etcd.hours_ahead() == 0
    assert etcd.do("reset")["daemons"]["etcd"]["beyond"] == {"etcd": "go-late"}


def test_undo_log_resets_clock(start):
    etcd = start()
    etcd.do("bump", offset_ms=HOUR_S * 1000)
    [entry] = [entry for entry in etcd.context.undo.open() if entry.kind == process_clock.GO_KIND]
    UNDOERS[entry.kind]({**entry.args, "start": entry.args["start"] - 1})  # an earlier process with its id
    assert etcd.hours_ahead() == 1
    UNDOERS[entry.kind](entry.args)
    assert etcd.hours_ahead() == 0
    daemons.kill(etcd.context, etcd.node)
    assert "no longer" in UNDOERS[entry.kind](entry.args)


def test_other_architecture_is_refused(start, monkeypatch):
    monkeypatch.setattr(elf, "is_x86_64", lambda image: False)
    etcd = start()
    assert etcd.do("reach") == {"programs": {"etcd": "go-architecture"}}
    assert etcd.do("bump", offset_ms=HOUR_S * 1000)["daemons"]["etcd"]["beyond"]
    assert etcd.hours_ahead() == 0
