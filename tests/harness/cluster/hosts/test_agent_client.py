"""The fault agent on hosts of a lab, over SSH, and its recovery after any process was killed."""

from __future__ import annotations

import errno
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from pathlib import Path
from statistics import median

import pytest
import trio

from stormcellar.harness.cluster import agent_bundle
from stormcellar.harness.cluster.hosts.agent_client import AgentClient
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.netns.lab import Lab
from stormcellar.harness.hosts.ssh.connection import Connection
from tests.support.agents import agents, cut_sessions, harmless, kill_at_once, processes, srv
from tests.support.sshd import sshd_in

pytestmark = [
    pytest.mark.real,
    pytest.mark.needs("root", "sshd"),
]
TIMEOUT_S = 30
LONG_S = 60.0


@pytest.fixture(scope="module")
def runtime(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("lab") / "runtime"


@pytest.fixture(scope="module")
def made(runtime: Path) -> Iterator[Lab]:
    try:
        yield lab.up("hands", 2, runtime)
    finally:
        lab.down("hands", runtime)


@pytest.fixture(autouse=True)
def harmless_hand(monkeypatch: pytest.MonkeyPatch) -> None:
    content = harmless()
    monkeypatch.setattr(agent_bundle, "current_bundle", lambda: content)


def play(made: Lab, scene: Callable[..., Awaitable[None]], number: int = 0) -> None:
    """With a connection to one host."""

    async def main() -> None:
        with trio.fail_after(TIMEOUT_S):
            async with Connection(made.hosts[number]) as connection:
                await scene(connection)

    trio.run(main)


async def until(fact: Callable[[], object]) -> None:
    while not fact():  # noqa: ASYNC110  # the end of another process causes no event
        await trio.sleep(0.01)


def test_deliver_start_and_close(made: Lab) -> None:
    async def scene(connection: Connection) -> None:
        shutil.rmtree(srv(made) / "stormcellar", ignore_errors=True)
        agent = AgentClient("n1", connection, LONG_S)
        await agent.start()
        sent = srv(made) / "stormcellar/hand.pyz"
        assert sent.read_bytes() == harmless().content
        first = sent.stat().st_ino
        assert await agent.do("echo", {"a": [1, "é"]}) == {"a": [1, "é"]}
        await agent.do("mark", {"path": "/srv/mark"})
        assert (srv(made) / "mark").exists()
        assert await agent.aclose() == ["/srv/mark was removed"]
        assert not (srv(made) / "mark").exists()
        assert await agent.aclose() == []
        await until(lambda: not agents(made))
        again = AgentClient("n1", connection, LONG_S)
        await again.start()
        assert again.hello.undone == []
        assert sent.stat().st_ino == first
        await again.aclose()

    play(made, scene)


def test_deliver_changed_bundle(made: Lab) -> None:
    assert (
        agent_bundle.pack(agent_bundle.modules()).sha256 == agent_bundle.pack(agent_bundle.modules()).sha256
    )

    async def scene(connection: Connection) -> None:
        sent = srv(made) / "stormcellar/hand.pyz"
        sent.parent.mkdir(exist_ok=True)
        sent.write_bytes(b"of another version")
        agent = AgentClient("n1", connection, LONG_S)
        await agent.start()
        await agent.aclose()
        assert sent.read_bytes() == harmless().content

    play(made, scene)


def test_writable_state_dir_is_refused(made: Lab) -> None:
    async def scene(connection: Connection) -> None:
        home = srv(made) / "stormcellar"
        home.mkdir(exist_ok=True)
        for owner, mode in ((0, 0o777), (0, 0o775), (54321, 0o755)):
            os.chown(home, owner, 0)
            home.chmod(mode)
            with pytest.raises(
                ClusterError, match=r"n1: users other than root can write to /srv/stormcellar"
            ):
                await AgentClient("n1", connection, LONG_S).start()
        os.chown(home, 0, 0)
        home.chmod(0o755)

    play(made, scene)


def test_refusals_and_errors_name_node(made: Lab) -> None:
    async def scene(connection: Connection) -> None:
        agent = AgentClient("one", connection, LONG_S)
        with pytest.raises(ClusterError, match=r"^one: the fault agent was not started$"):
            await agent.do("echo", {})
        await agent.start()
        for operation, said in (
            ("refuse", "one: not today"),
            ("broken", "one: broken failed: KeyError: 'sprocket'"),
            ("nothing", "one: unknown operation 'nothing'"),
        ):
            with pytest.raises(ClusterError) as refused:
                await agent.do(operation, {})
            assert str(refused.value) == said
        with pytest.raises(
            ClusterError, match=r"one: a request to echo has 5,000,\d+ bytes, which is too long"
        ):
            await agent.do("echo", {"a": "x" * 5_000_000})
        assert await agent.do("echo", {"a": "x" * 1_000_000}) == {"a": "x" * 1_000_000}
        await agent.aclose()
        with pytest.raises(ClusterError, match=r"^one: the fault agent was ended$"):
            await agent.do("echo", {})

    play(made, scene)


def test_concurrent_requests(made: Lab) -> None:
    async def scene(connection: Connection) -> None:
        agent = AgentClient("n1", connection, LONG_S)
        await agent.start()
        answers = {}

        async def ask(i: int) -> None:
            answers[i] = await agent.do("echo", {"i": i})

        async with trio.open_nursery() as nursery:
            for i in range(30):
                nursery.start_soon(ask, i)
        assert answers == {i: {"i": i} for i in range(30)}
        with trio.move_on_after(0.05) as given_up:
            await agent.do("sleep", {"s": 0.2})
        assert given_up.cancelled_caught
        assert await agent.do("echo", {"i": "next"}) == {"i": "next"}
        await agent.aclose()

    play(made, scene)


def test_request_is_faster_than_command(made: Lab) -> None:
    async def took_s(act: Callable[[], Awaitable[object]]) -> float:
        began = time.perf_counter()
        await act()
        return time.perf_counter() - began

    async def scene(connection: Connection) -> None:
        agent = AgentClient("n1", connection, LONG_S)
        await agent.start()
        # Alternating, so that other load on the machine slows both.
        pairs = [
            (await took_s(lambda: agent.do("echo", {})), await took_s(lambda: connection.run(["true"])))
            for _ in range(15)
        ]
        await agent.aclose()
        questions, commands = zip(*pairs, strict=True)
        assert 2 * median(questions) < median(commands)

    play(made, scene)


def test_heartbeat_keeps_idle_agent(made: Lab) -> None:
    async def scene(connection: Connection) -> None:
        agent = AgentClient("n1", connection, 2.0)
        await agent.start()
        await agent.do("mark", {"path": "/srv/mark"})
        await trio.sleep(2.5)  # it is the time without a question that is tested
        time.sleep(2.5)  # noqa: ASYNC251  # and a harness that is busy with something else
        assert await agent.do("echo", {"a": 1}) == {"a": 1}
        assert await agent.aclose() == ["/srv/mark was removed"]

    play(made, scene)


SCENE = """
import sys, time, trio
from pathlib import Path
from stormcellar.harness.cluster import agent_bundle
from stormcellar.harness.cluster.hosts.agent_client import AgentClient
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.ssh.connection import Connection
from tests.support.agents import harmless

async def main():
    made = lab.find("hands", Path(sys.argv[1]))
    agent = AgentClient("n1", Connection(made.hosts[0]), float(sys.argv[2]))
    await agent.start()
    await agent.do("mark", {"path": "/srv/mark"})
    print((await agent.do("daemon", {"seconds": "600"}))["pid"], flush=True)
    await trio.sleep_forever()

content = harmless()
agent_bundle.current_bundle = lambda: content
trio.run(main)
"""


def running_harness(runtime: Path, silence_s: float) -> subprocess.Popen[bytes]:
    """A harness that has put something on n1 and goes on."""
    argv = [sys.executable, "-c", SCENE, str(runtime), str(silence_s)]
    harness = subprocess.Popen(argv, stdout=subprocess.PIPE, cwd=Path(__file__).parents[4])
    assert harness.stdout is not None
    assert harness.stdout.readline().strip().isdigit()
    return harness


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_agent_undoes_after_killed_harness(number: signal.Signals, made: Lab, runtime: Path) -> None:
    harness = running_harness(runtime, 2.0)
    try:
        assert (srv(made) / "mark").exists()
        assert len(processes(made, b"sleep\x00600\0")) == 1
        os.kill(harness.pid, number)
        began = time.monotonic()

        async def healed() -> None:
            with trio.fail_after(TIMEOUT_S):
                await until(lambda: not (srv(made) / "mark").exists() and not agents(made))

        trio.run(healed)
        assert time.monotonic() - began < 2.0 + 5.0
        assert not processes(made, b"sleep\x00600\0")
        assert not (srv(made) / "stormcellar/undo.jsonl").exists()
    finally:
        harness.kill()
        harness.wait()


def test_reconnect_after_killed_session(made: Lab) -> None:
    async def scene(connection: Connection) -> None:
        agent = AgentClient("n1", connection, LONG_S)
        await agent.start()
        await agent.do("mark", {"path": "/srv/mark"})

        async def under_way() -> None:
            assert await agent.do("mark", {"path": "/srv/slow", "after_s": 0.3}) == at_work

        at_work = await agent.do("mark", {"path": "/srv/slow"})
        async with trio.open_nursery() as nursery:
            nursery.start_soon(under_way)
            await until(lambda: (srv(made) / "slow").read_text() == "begun")
            assert cut_sessions(made)
        assert cut_sessions(made)
        assert await agent.do("echo", {"a": 1}) == {"a": 1}
        assert (srv(made) / "mark").exists()
        await until(lambda: len(agent.outages_s) == 2)
        cut_sessions(made)
        twice = ["/srv/slow was removed"] * 2
        assert await agent.aclose() == [*twice, "/srv/mark was removed"]
        await until(lambda: not agents(made))

    play(made, scene)


@pytest.mark.needs("iptables")
def test_reconnect_after_silent_connection(made: Lab) -> None:
    """As when a router on the way has forgotten it."""

    async def scene(other: Connection) -> None:
        async with Connection(made.hosts[0], 0.5) as connection:
            agent = AgentClient("n1", connection, 5.0)
            await agent.start()
            await agent.do("mark", {"path": "/srv/mark"})
            assert connection._transport is not None
            ours = connection._transport.sock
            assert isinstance(ours, socket.socket)
            port = str(ours.getsockname()[1])
            await other.run(["iptables", "-I", "INPUT", "-p", "tcp", "--sport", port, "-j", "DROP"])
            assert await agent.do("echo", {"a": 1}) == {"a": 1}
            assert (srv(made) / "mark").exists()
            assert len(agent.outages_s) == 1
            assert await agent.aclose() == ["/srv/mark was removed"]
            await other.run(["iptables", "-F", "INPUT"])

    play(made, scene)


def test_host_unreachable_for_too_long(
    made: Lab,
) -> None:
    away = False

    def dial(address: str, port: int, timeout_s: float) -> socket.socket:
        if away:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        return made.hosts[0].dial(address, port, timeout_s)

    async def main() -> None:
        nonlocal away
        async with Connection(replace(made.hosts[0], dial=dial)) as connection:
            agent = AgentClient("n1", connection, 3.0)
            await agent.start()
            await agent.do("mark", {"path": "/srv/mark"})
            away = True
            cut_sessions(made)
            for _ in range(2):
                with pytest.raises(ClusterError) as gone:
                    await agent.do("echo", {})
                lost, _, so = str(gone.value).partition(" was running; ")
                assert lost.startswith("n1: the fault agent is gone: the connection ended while ")
                way = r"reconnecting failed for 3 s \(.*\): the agent undoes its faults"
                assert re.fullmatch(way, so)
            await until(lambda: not (srv(made) / "mark").exists() and not agents(made))
            with pytest.raises(ClusterError, match=r"^n1: the fault agent is gone"):
                await agent.aclose()

    trio.run(main)


def test_killed_worker_is_reported(made: Lab) -> None:
    async def scene(connection: Connection) -> None:
        agent = AgentClient("n1", connection, LONG_S)
        await agent.start()
        await agent.do("mark", {"path": "/srv/mark"})
        os.kill(max(agents(made)), signal.SIGKILL)
        with pytest.raises(ClusterError) as gone:
            await agent.do("echo", {})
        assert str(gone.value) == (
            "n1: the fault agent is gone: the agent's worker process was killed by signal 9; "
            "undone: /srv/mark was removed"
        )
        assert not (srv(made) / "mark").exists()
        with pytest.raises(ClusterError, match="the fault agent is gone"):
            await agent.aclose()

    play(made, scene)


def test_killed_agent_is_undone_later(made: Lab) -> None:
    async def scene(connection: Connection) -> None:
        agent = AgentClient("n1", connection, LONG_S)
        await agent.start()
        await agent.do("mark", {"path": "/srv/mark"})
        kill_at_once(agents(made))
        with pytest.raises(ClusterError) as gone:
            await agent.do("echo", {})
        why = "its processes were killed, or the host restarted; undone: /srv/mark was removed"
        assert str(gone.value) == f"n1: the fault agent is gone: {why}"
        assert not (srv(made) / "mark").exists()
        following = AgentClient("n1", connection, LONG_S)
        await following.start()
        assert following.hello.undone == []
        assert await following.aclose() == []

    play(made, scene)


def test_start_with_failed_undo(made: Lab) -> None:
    async def scene(connection: Connection) -> None:
        agent = AgentClient("n1", connection, LONG_S)
        await agent.start()
        await agent.do("mark", {"path": "/srv/mark"})
        (srv(made) / "mark").write_text("stubborn")
        with pytest.raises(ClusterError, match=r"n1: some faults could not be undone: mark .* is stubborn"):
            await agent.aclose()
        with pytest.raises(ClusterError, match=r"n1: faults of an earlier run cannot be undone: mark"):
            await AgentClient("n1", connection, LONG_S).start()
        await until(lambda: not agents(made))
        (srv(made) / "mark").write_text("no more")
        last = AgentClient("n1", connection, LONG_S)
        await last.start()
        assert last.hello.undone == ["/srv/mark was removed"]
        await last.aclose()

    play(made, scene)


def test_start_on_host_in_use(made: Lab) -> None:
    async def scene(connection: Connection) -> None:
        first, second = AgentClient("n1", connection, LONG_S), AgentClient("n1", connection, LONG_S)
        await first.start()
        await first.do("mark", {"path": "/srv/mark"})
        with pytest.raises(
            ClusterError, match=r"^n1: the host is in use by another run \(process \d+ there\)$"
        ):
            await second.start()
        assert (srv(made) / "mark").exists()
        assert await first.aclose() == ["/srv/mark was removed"]
        await second.start()
        await second.aclose()

    play(made, scene)


def test_mounts_are_private(made: Lab) -> None:
    async def scene(connection: Connection) -> None:
        agent = AgentClient("n1", connection, LONG_S)
        await agent.start()
        (srv(made) / "covered").mkdir(exist_ok=True)
        assert await agent.do("cover", {"path": "/srv/covered"}) == {"seen": ["inside"]}
        assert (await connection.run(["ls", "/srv/covered"])).text == ""
        assert "/srv/covered" not in (await connection.run(["cat", "/proc/mounts"])).text
        await agent.aclose()

    play(made, scene)


SUDOERS = "Defaults use_pty\nsudoer ALL=(ALL) NOPASSWD: ALL\n"
"""With `use_pty`, as Debian has it, sudo lets no command outlive its terminal."""


@pytest.mark.needs("sudo")
def test_reconnect_with_sudo(made: Lab) -> None:
    async def give_sudo(root: Connection) -> None:
        await root.run(["tee", "/srv/sudoers"], stdin=SUDOERS.encode())
        await root.run(["chmod", "440", "/srv/sudoers"])
        await root.run(["mount", "--bind", "/srv/sudoers", "/etc/sudoers"])
        await root.run(["tee", "-a", "/etc/passwd"], stdin=b"sudoer:x:54321:54321::/:/bin/sh\n")
        await root.run(["tee", "-a", "/etc/shadow"], stdin=b"sudoer:*:20000:0:99999:7:::\n")

    async def scene(root: Connection) -> None:
        await give_sudo(root)
        async with Connection(replace(made.hosts[0], user="sudoer")) as connection:
            agent = AgentClient("n1", connection, 10.0)
            await agent.start()
            await agent.do("mark", {"path": "/srv/mark"})
            await agent.do("daemon", {"seconds": "600"})
            controller = await agent.do("controller", {})
            assert cut_sessions(made)
            assert await agent.do("controller", {}) == controller
            assert await agent.aclose() == ["the daemon was ended", "/srv/mark was removed"]

    play(made, scene)


def test_lab_hosts_share_kernel(made: Lab) -> None:
    async def main() -> None:
        those = {host.name: AgentClient(host.name, Connection(host), LONG_S) for host in made.hosts}
        try:
            for agent in those.values():
                await agent.start()
            boots = {node: agent.hello.boot for node, agent in those.items()}
            assert agent_bundle.sharing_a_kernel(boots) == {"n1", "n2"}
        finally:
            for agent in those.values():
                await agent.aclose()
                await agent._connection.aclose()

    trio.run(main)


def test_own_machine_is_refused(tmp_path: Path) -> None:
    async def scene(connection: Connection) -> None:
        agent = AgentClient("n1", connection, LONG_S)
        with pytest.raises(ClusterError) as refused:
            await agent.start()
        assert str(refused.value) == (
            "n1: host n1 is the machine that the harness itself runs on: faults would hit the harness and "
            "all other programs there; use another host, or a lab"
        )
        await agent.aclose()

    async def main() -> None:
        with trio.fail_after(TIMEOUT_S):
            async with Connection(sshd.host) as connection:
                await scene(connection)

    before = Path(agent_bundle.STATE_DIR).exists() and sorted(Path(agent_bundle.STATE_DIR).iterdir())
    with sshd_in(tmp_path) as sshd:
        trio.run(main)
    assert (
        Path(agent_bundle.STATE_DIR).exists() and sorted(Path(agent_bundle.STATE_DIR).iterdir())
    ) == before
