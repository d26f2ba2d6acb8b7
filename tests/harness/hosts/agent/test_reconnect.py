"""Reconnecting to an agent after its channel is lost, with real processes and pipes."""

from __future__ import annotations

import os
import select
import signal
import socket
import stat
import subprocess
import threading
import zipfile
from collections.abc import Callable
from contextlib import closing
from io import BytesIO
from pathlib import Path
from typing import Any

import pytest

from stormcellar.harness.hosts.agent import controller_address, lock, reconnect, server, undo
from stormcellar.harness.hosts.agent.context import Context
from stormcellar.harness.hosts.agent.controller_address import ControllerAddress
from stormcellar.harness.hosts.agent.deadline import CHECKS_MIN
from stormcellar.harness.hosts.agent.reconnect import SOCKET, Channel, ReconnectSocket
from stormcellar.harness.hosts.agent.server import Worker
from stormcellar.harness.hosts.agent.undo import LOG
from stormcellar.harness.hosts.agent.undo_log import UndoLog
from tests.support.agent_process import TIMEOUT_S, Speaker, attached, hand_in, until
from tests.support.agents import harmless, kill_at_once
from tests.support.machine import living

pytestmark = [
    pytest.mark.real,
    pytest.mark.needs("linux"),
]
TAKEN_UP = {"taken_up": True}


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Unpacked, so that Python compiles it once."""
    path = tmp_path_factory.mktemp("hand")
    zipfile.ZipFile(BytesIO(harmless().content)).extractall(path)
    return path


def mark(agent: Speaker, path: Path) -> Any:
    return agent.ask("mark", path=str(path))["result"]


def test_reconnect_to_same_agent(tmp_path: Path, program: Path) -> None:
    state_dir = tmp_path / "home"
    with hand_in(state_dir, program) as agent:
        hello = agent.hear()["hello"]
        mark(agent, tmp_path / "mark")
        assert agent.process.stdin is not None
        agent.process.stdin.write(b'{"n": 2, "operation": "ec')
        agent.process.stdin.close()
        with attached(state_dir, program, hello["token"], asked=1) as again:
            assert again.hear() == TAKEN_UP
            assert mark(again, tmp_path / "other")["pid"] == hello["pid"]
            assert (tmp_path / "mark").exists()
            pid = again.ask("daemon", seconds="600")["result"]["pid"]
            found = {os.devnull, str(state_dir / server.AGENT_LOG)}
            until(lambda: {os.readlink(entry) for entry in Path(f"/proc/{pid}/fd").iterdir()} == found)
            undone = again.ask("goodbye")["result"]["undone"]
            marks = [f"{tmp_path}/other was removed", f"{tmp_path}/mark was removed"]
            assert undone == ["the daemon was ended", *marks]
            assert (again.process.wait(TIMEOUT_S), agent.process.wait(TIMEOUT_S)) == (0, 0)
            assert not (state_dir / SOCKET).exists()
    until(lambda: pid not in living())


def test_repeated_request_runs_once(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path / "home", program) as agent:
        token = agent.hear()["hello"]["token"]
        asked = b'{"n": 5, "operation": "daemon", "args": {"seconds": "600"}}'
        agent.say(b'{"n": 4, "operation": "sleep", "args": {"s": 0.2}}')
        agent.say(asked)
        agent.hang_up()
        with attached(tmp_path / "home", program, token, asked=5) as again:
            assert again.hear() == TAKEN_UP
            again.say(asked)
            again.say(asked)
            answer = again.hear()
            assert answer["n"] == 5
            assert answer["result"]["pid"] in living()
            assert again.hear() == answer
            again.say(b'{"n": 4, "operation": "mark", "args": {"path": "/nowhere/at/all"}}')
            late = "a later request came before it"
            assert again.hear() == {"n": 4, "refused": late}
            assert again.ask("goodbye")["result"]["undone"] == ["the daemon was ended"]


def test_newest_connection_wins(tmp_path: Path, program: Path) -> None:
    state_dir = tmp_path / "home"
    with hand_in(state_dir, program) as agent:
        token = agent.hear()["hello"]["token"]
        assert stat.S_IMODE((state_dir / SOCKET).stat().st_mode) == 0o600
        for wrong in ("", "x" * 1000):
            with attached(state_dir, program, wrong) as stranger:
                assert stranger.hear() == {"refused": "the host is in use by another run"}
                assert stranger.process.wait(TIMEOUT_S) == 0
        assert agent.ask("echo", a=1) == {"result": {"a": 1}}
        with (
            attached(state_dir, program, token, 1) as first,
            attached(state_dir, program, token, 1) as second,
        ):
            speakers = {first, second}
            until(lambda: any(speaker.process.poll() == 0 for speaker in speakers))
            (newest,) = [speaker for speaker in speakers if speaker.process.poll() is None]
            assert [first.hear(), second.hear()] == [TAKEN_UP, TAKEN_UP]
            assert newest.ask("echo", b=2) == {"result": {"b": 2}}


def killed(guard: int, worker: int) -> None:
    os.kill(worker, signal.SIGKILL)


def both_killed(guard: int, worker: int) -> None:
    kill_at_once([guard, worker])


def asked_to_end(guard: int, worker: int) -> None:
    os.kill(worker, signal.SIGTERM)


def left_alone(guard: int, worker: int) -> None:
    pass


@pytest.mark.parametrize(
    ("happens", "silence_s", "why"),
    [
        (killed, 600, "the agent's worker process was killed by signal 9"),
        (both_killed, 600, "its processes were killed, or the host restarted"),
        (asked_to_end, 600, "the agent was asked to end (SIGTERM)"),
        (left_alone, 0.3, "the harness was silent for 0.3 s"),
    ],
)
def test_reconnect_to_ended_agent(
    happens: Callable[[int, int], None], silence_s: float, why: str, tmp_path: Path, program: Path
) -> None:
    state_dir = tmp_path / "home"
    with hand_in(state_dir, program, silence_s) as agent:
        hello = agent.hear()["hello"]
        mark(agent, tmp_path / "mark")
        agent.hang_up()
        happens(agent.process.pid, hello["pid"])
        if happens is left_alone:
            agent.process.wait(TIMEOUT_S)
        for _ in range(2 if happens is both_killed else 1):
            with attached(state_dir, program, hello["token"]) as late:
                undone = [f"{tmp_path}/mark was removed"]
                assert late.hear() == {"ended": why, "undone": undone, "failed": []}
                assert late.process.wait(TIMEOUT_S) == 0
        assert not (tmp_path / "mark").exists()


def test_reconnect_after_another_run(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path, program) as agent:
        agent.hear()
        agent.ask("goodbye")
        agent.process.wait(TIMEOUT_S)
        with attached(tmp_path, program, "the token of the run before") as late:
            assert late.hear() == {"refused": "another run has used the host since"}


@pytest.mark.parametrize("left", [b"", b"[]", b'{"token": "ours", "holder": [1, 2, "x"]}'])
def test_reconnect_undoes_without_record(
    left: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As after a restart that also lost the latest writes."""
    monkeypatch.setattr(reconnect, "unshare_mounts", lambda: "")
    monkeypatch.setattr(undo, "UNDOERS", {"mark": lambda args: "mark"})
    (tmp_path / lock.LOCK).write_bytes(left)
    UndoLog(tmp_path / LOG).add("mark", {})
    ended = {"ended": "its processes were killed, or the host restarted", "undone": ["mark"], "failed": []}
    assert reconnect._exit_report(tmp_path, "ours") == ended


@pytest.mark.parametrize(
    ("whose", "said"),
    [
        ("theirs", "another run has used the host since"),
        ("ours", "the agent does not end: it has not undone its faults after 0.05 s"),
    ],
)
def test_reconnect_when_lock_is_held(
    whose: str, said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reconnect, "END_LIMIT_S", 0.05)
    holder = lock.Lock(tmp_path)
    holder.token = whose
    assert holder.take()
    holder.write({})
    assert reconnect._exit_report(tmp_path, "ours") == {"refused": said}


def looks_until_it_heals(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    look_s: Callable[[float], float],
    comes_back: int = 0,
    hangs_up: int = 0,
    is_let_in: bool = True,
) -> list[float]:
    """The durations of the waits of an agent with a silence limit of 10 s, up to its end. `comes_back` and
    `hangs_up`: the wait in which this happens. A refused client tries again in every wait."""
    looks: list[float] = []
    monkeypatch.setattr(server, "now", lambda: sum(looks))
    ours = Channel(os.open(os.devnull, os.O_RDONLY), os.dup(1))
    back = Channel(os.dup(0), os.open(os.devnull, os.O_WRONLY)) if is_let_in else None

    class Played(Worker):
        def _ready(self, wake: int, limit_s: float) -> dict[int, int]:
            assert limit_s >= 0, "that is without end"
            assert len(looks) < 3 * CHECKS_MIN, "it does not heal"
            looks.append(look_s(limit_s))
            if len(looks) == hangs_up:
                return {ours.source: select.POLLIN}
            return {way_back.fileno(): select.POLLIN} if len(looks) == comes_back or not is_let_in else {}

    with closing(ReconnectSocket(tmp_path, "token")) as way_back:
        monkeypatch.setattr(way_back, "accept", lambda: back)
        worker = Played(Context(tmp_path, UndoLog(tmp_path / LOG)), ours, way_back)
        assert worker.listen(10, -1) == "the harness was silent for 10 s"
    return looks


def test_reconnection_restarts_silence_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    looks = looks_until_it_heals(tmp_path, monkeypatch, lambda limit_s: limit_s, comes_back=CHECKS_MIN - 1)
    assert sum(looks) == pytest.approx(10 * (CHECKS_MIN - 1) / CHECKS_MIN + 10)


def test_stalled_host_counts_no_silence(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert len(looks_until_it_heals(tmp_path, monkeypatch, lambda limit_s: 600.0)) == CHECKS_MIN


def test_refused_reconnection_is_no_heartbeat(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    looks = looks_until_it_heals(tmp_path, monkeypatch, lambda limit_s: limit_s, is_let_in=False)
    assert sum(looks) == pytest.approx(10)


def test_hang_up_is_no_heartbeat(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    looks = looks_until_it_heals(tmp_path, monkeypatch, lambda limit_s: 1.2, hangs_up=9)
    assert len(looks) == 10


def test_lost_answer_to_goodbye(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path / "home", program) as agent:
        token = agent.hear()["hello"]["token"]
        mark(agent, tmp_path / "mark")
        agent.say(b'{"n": 7, "operation": "goodbye", "args": {}}')
        agent.hang_up()
        with attached(tmp_path / "home", program, token) as again:
            undone = [f"{tmp_path}/mark was removed"]
            said = again.hear()
            if said == TAKEN_UP:  # it came before that goodbye was read
                again.say(b'{"n": 7, "operation": "goodbye", "args": {}}')
                assert again.hear() == {"n": 7, "result": {"undone": undone, "failed": []}}
            else:
                assert said == {
                    "n": 7,
                    "ended": "the run ended",
                    "undone": undone,
                    "failed": [],
                }


def test_reconnect_as_another_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    controllers: list[int] = []
    monkeypatch.setattr(controller_address, "remember", controllers.append)
    with closing(ReconnectSocket(tmp_path, "token")) as ours:
        open_before = len(os.listdir("/proc/self/fd"))
        for user, answer in ((os.geteuid() + 1, reconnect._NO), (os.geteuid(), reconnect._YES)):
            monkeypatch.setattr(os, "geteuid", lambda user=user: user)
            said: list[bytes] = []
            caller = threading.Thread(
                target=lambda to=said: to.append(reconnect._hand_over(tmp_path, b"token"))
            )
            caller.start()
            channel = ours.accept()
            assert (channel is not None) == (answer == reconnect._YES)
            if channel is not None:
                caller.join(0.1)
                assert not said  # it stays for as long as it is needed
                channel.close()
            caller.join()
            assert said == [answer]
            assert len(os.listdir("/proc/self/fd")) == open_before
    assert controllers == [os.getpid()]


def test_controller_known_after_session_end(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(controller_address, "_known", None)
    for address in ("192.0.2.1", "192.0.2.2"):
        env = {**os.environ, "SSH_CONNECTION": f"{address} 40000 192.0.2.9 22"}
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, env=env) as session:
            until(lambda: b"SSH_" in Path(f"/proc/{session.pid}/environ").read_bytes())
            controller_address.remember(session.pid)
        assert controller_address.find_controller() == ControllerAddress(address, 22)
    controller_address.remember(session.pid)
    assert controller_address.find_controller() == ControllerAddress("192.0.2.2", 22)


def test_reconnect_after_unread_answer(tmp_path: Path) -> None:
    """Where sshd gives a socket for input and output, its end is an error then."""
    ours, theirs = socket.socketpair()
    with ours, closing(ReconnectSocket(tmp_path, "token")) as way_back:
        worker = Worker(
            Context(tmp_path, UndoLog(tmp_path / LOG)),
            Channel(os.dup(ours.fileno()), os.dup(ours.fileno())),
            way_back,
        )
        worker.say({"read": "by nobody"})
        theirs.close()
        wake, _ = os.pipe()
        assert worker.listen(0.05, wake) == "the harness was silent for 0.05 s"


def test_close_channel_without_reader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "SEND_LIMIT_S", 0.05)
    source, theirs = os.pipe()
    ears, sink = os.pipe()
    ours = ReconnectSocket(tmp_path, "token")
    worker = Worker(Context(tmp_path, UndoLog(tmp_path / "log")), Channel(source, sink), ours)
    worker.say({"short": True})
    assert worker._channel is not None
    worker.say({"long": "x" * 1_000_000})
    assert worker._channel is None
    worker.say({"heard": "by nobody"})
    assert b"heard" not in os.read(ears, 1 << 21)
    with pytest.raises(BrokenPipeError):
        os.write(theirs, b"x")
    for end in (theirs, ears):
        os.close(end)
    ours.close()
