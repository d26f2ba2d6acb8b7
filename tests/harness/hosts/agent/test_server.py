"""The fault agent as a real process, controlled over pipes."""

from __future__ import annotations

import json
import os
import re
import signal
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from stormcellar.harness.hosts.agent import server
from stormcellar.harness.hosts.agent.undo import LOG
from tests.support.agent_process import TIMEOUT_S, children, hand_in, until
from tests.support.agents import harmless
from tests.support.machine import living

pytestmark = [
    pytest.mark.real,
    pytest.mark.needs("linux"),
]


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("hand") / "hand.pyz"
    path.write_bytes(harmless().content)
    return path


def test_answers_in_order(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path, program) as agent:
        hello = agent.hear()["hello"]
        assert (hello["undone"], hello["failed"]) == ([], [])
        assert hello["network"] == os.readlink("/proc/self/ns/net")
        assert hello["pid"] in children(agent.process.pid)
        for n in range(20):
            agent.say(json.dumps({"n": n, "operation": "echo", "args": {"é": n}}).encode())
        assert [agent.hear() for _ in range(20)] == [{"n": n, "result": {"é": n}} for n in range(20)]
        agent.say(b'{"n": 20, "operation": "goodbye", "args": {}}')
        assert agent.hear() == {"n": 20, "result": {"undone": [], "failed": []}}
        assert agent.process.wait(TIMEOUT_S) == 0


@pytest.mark.parametrize(
    ("line", "said"),
    [
        (b"hello", "the request is not JSON"),
        (b"\xff", "the request is not JSON"),
        (b"[1]", "the request is not a JSON object"),
        (b'{"n": true, "operation": "echo", "args": {}}', "a request is"),
        (b'{"n": 1, "operation": "echo", "args": []}', "a request is"),
        (b'{"n": 1, "operation": ["echo"], "args": {}}', "a request is"),
    ],
)
def test_invalid_request_is_refused(line: bytes, said: str, tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path, program) as agent:
        agent.hear()
        agent.say(line)
        assert said in agent.hear()["refused"]
        assert agent.ask("echo", a=1) == {"result": {"a": 1}}


def test_failed_operation_is_answered(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path, program) as agent:
        agent.hear()
        assert agent.ask("refuse") == {"refused": "not today"}
        assert agent.ask("broken") == {"error": "KeyError: 'sprocket'"}
        assert agent.ask("nothing") == {"refused": "unknown operation 'nothing'"}
        assert agent.ask("list") == {"error": "TypeError: list returned no JSON object: ['no', 'object']"}
        assert "ValueError" in agent.ask("nan")["error"]
        assert agent.ask("echo", a=1) == {"result": {"a": 1}}
        assert "KeyError: 'sprocket'" in (tmp_path / server.AGENT_LOG).read_text()


def test_endless_line_ends_agent(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path / "home", program) as agent:
        agent.hear()
        agent.ask("mark", path=str(tmp_path / "mark"))
        with suppress(BrokenPipeError):
            agent.say(b"x" * (server.LINE_BYTES_MAX + (1 << 17)))
        assert agent.hear() == {
            "ended": "the harness sent a line of more than 4,194,304 bytes",
            "undone": [f"{tmp_path}/mark was removed"],
            "failed": [],
        }
        assert agent.process.wait(TIMEOUT_S) == 0


def test_silence_ends_agent(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path / "home", program, silence_s=2) as agent:
        agent.hear()
        began = time.monotonic()
        for name in "ab":
            agent.ask("mark", path=str(tmp_path / name))
        assert agent.hear() == {
            "ended": "the harness was silent for 2 s",
            "undone": [f"{tmp_path}/b was removed", f"{tmp_path}/a was removed"],
            "failed": [],
        }
        assert time.monotonic() - began > 2
        assert not (tmp_path / "a").exists()
        assert agent.process.wait(TIMEOUT_S) == 0


def test_agent_outlives_its_input(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path / "home", program, silence_s=2) as agent:
        agent.hear()
        began = time.monotonic()
        agent.ask("mark", path=str(tmp_path / "mark"))
        assert agent.process.stdin is not None
        assert agent.process.stdout is not None
        agent.process.stdin.close()
        agent.process.stdout.close()
        assert agent.process.wait(TIMEOUT_S) == 0
        assert time.monotonic() - began > 2
        assert not (tmp_path / "mark").exists()


def test_empty_line_is_heartbeat(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path, program, silence_s=2) as agent:
        agent.hear()
        for _ in range(10):
            time.sleep(0.3)  # it is the silence between the words that is tested
            agent.say(b"")
        assert agent.ask("echo", a=1) == {"result": {"a": 1}}


def test_heartbeat_during_long_operation(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path, program, silence_s=2) as agent:
        agent.hear()
        agent.say(b'{"n": 1, "operation": "sleep", "args": {"s": 3}}')
        agent.say(b'{"n": 2, "operation": "echo", "args": {}}')
        assert [agent.hear()["n"], agent.hear()["n"]] == [1, 2]


def test_sigterm_ends_agent(tmp_path: Path, program: Path) -> None:
    for to_the_guard in (False, True):
        with hand_in(tmp_path / "home", program) as agent:
            worker = agent.hear()["hello"]["pid"]
            agent.ask("mark", path=str(tmp_path / "mark"))
            os.kill(agent.process.pid if to_the_guard else worker, signal.SIGTERM)
            assert agent.hear()["ended"] == "the agent was asked to end (SIGTERM)"
            assert agent.process.wait(TIMEOUT_S) == 0
            assert not (tmp_path / "mark").exists()


def test_agent_survives_hangup(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path, program) as agent:
        worker = agent.hear()["hello"]["pid"]
        for pid in (worker, agent.process.pid):
            os.kill(pid, signal.SIGHUP)
        at_work = agent.ask("mark", path=str(tmp_path / "mark"))["result"]
        assert at_work == {"pid": worker, "parent": agent.process.pid, "session": agent.process.pid}


def test_guard_undoes_after_killed_worker(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path / "home", program) as agent:
        worker = agent.hear()["hello"]["pid"]
        agent.ask("mark", path=str(tmp_path / "mark"))
        os.kill(worker, signal.SIGKILL)
        assert agent.hear() == {
            "ended": "the agent's worker process was killed by signal 9",
            "undone": [f"{tmp_path}/mark was removed"],
            "failed": [],
        }
        assert agent.process.wait(TIMEOUT_S) == 1


def test_next_agent_undoes_leftovers(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path / "home", program) as agent:
        worker = agent.hear()["hello"]["pid"]
        agent.ask("mark", path=str(tmp_path / "mark"))
        agent.process.kill()
        os.kill(worker, signal.SIGKILL)
    assert (tmp_path / "mark").exists()
    with hand_in(tmp_path / "home", program) as agent:
        assert agent.hear()["hello"]["undone"] == [f"{tmp_path}/mark was removed"]
        assert not (tmp_path / "mark").exists()


def test_second_agent_is_refused(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path / "home", program) as first:
        pid = first.hear()["hello"]["pid"]
        first.ask("mark", path=str(tmp_path / "mark"))
        log = (tmp_path / "home" / LOG).read_bytes()
        with hand_in(tmp_path / "home", program) as second:
            assert second.hear() == {"refused": f"the host is in use by another run (process {pid} there)"}
            assert second.process.wait(TIMEOUT_S) == 1
        assert (tmp_path / "home" / LOG).read_bytes() == log
        assert first.ask("echo", a=1) == {"result": {"a": 1}}


@pytest.fixture
def ignored_here() -> Iterator[None]:
    before = signal.signal(signal.SIGUSR1, signal.SIG_IGN)
    yield
    signal.signal(signal.SIGUSR1, before)


@pytest.mark.usefixtures("ignored_here")
def test_children_inherit_no_descriptors(tmp_path: Path, program: Path) -> None:
    with hand_in(tmp_path / "home", program) as agent:
        agent.hear()
        pid = agent.ask("daemon", seconds="600")["result"]["pid"]
        found = {os.devnull, str(tmp_path / "home" / server.AGENT_LOG)}
        until(lambda: {os.readlink(entry) for entry in Path(f"/proc/{pid}/fd").iterdir()} == found)
        (ignored,) = re.findall(r"SigIgn:\t(\w+)", Path(f"/proc/{pid}/status").read_text())
        assert int(ignored, 16) & ~(0b11 << 31) == 0, "32 and 33 are the C library's own"
        agent.say(b'{"n": 9, "operation": "goodbye", "args": {}}')
        assert agent.hear()["result"]["undone"] == ["the daemon was ended"]
        until(lambda: pid not in living())
