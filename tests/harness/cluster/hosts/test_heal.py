"""`harness heal` on hosts of a lab, after runs that ended in different ways."""

from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from stormcellar.harness.cluster import agent_bundle
from stormcellar.harness.cluster.hosts.agent_client import AgentClient
from stormcellar.harness.cluster.hosts.heal import heal
from stormcellar.harness.commands import heal as heal_command
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.netns.lab import Lab
from stormcellar.harness.hosts.ssh.connection import Connection
from tests.support.agents import agents, harmless, kill_at_once, srv

pytestmark = [
    pytest.mark.real,
    pytest.mark.needs("root", "sshd", "iptables"),
]
TIMEOUT_S = 30
LONG_S = 60.0
NAME = f"heal-{os.getpid()}"


@pytest.fixture(scope="module")
def made() -> Iterator[Lab]:
    try:
        yield lab.up(NAME, 2)
    finally:
        lab.down(NAME)


@pytest.fixture(autouse=True)
def harmless_hand(made: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    content = harmless()
    monkeypatch.setattr(agent_bundle, "current_bundle", lambda: content)
    for number in range(2):
        shutil.rmtree(srv(made, number) / "stormcellar", ignore_errors=True)


def play(made: Lab, scene: Callable[[AgentClient], Awaitable[None]]) -> None:
    """Runs the scene with an agent on n1."""

    async def main() -> None:
        with trio.fail_after(TIMEOUT_S):
            async with Connection(made.hosts[0]) as connection:
                agent = AgentClient("n1", connection, LONG_S)
                await agent.start()
                await scene(agent)

    trio.run(main)


def healed(made: Lab) -> list[tuple[bool, str]]:
    reports = trio.run(heal, made.hosts)
    assert [report.host for report in reports] == ["n1", "n2"]
    return [(report.clean, report.sentence) for report in reports]


NOTHING = [(True, "n1: nothing was left"), (True, "n2: nothing was left")]


def test_heal_unused_hosts(made: Lab) -> None:
    assert healed(made) == NOTHING
    assert not (srv(made) / "stormcellar").exists()


def test_heal_reports_each_host(made: Lab) -> None:
    async def scene(agent: AgentClient) -> None:
        for name in "ab":
            await agent.do("mark", {"path": f"/srv/{name}"})
        await agent._listening.stop()  # as of a harness that is gone, too
        kill_at_once(agents(made))

    play(made, scene)
    assert (srv(made) / "a").exists()
    undone = "n1: undone: /srv/b was removed; /srv/a was removed"
    assert healed(made) == [(True, undone), (True, "n2: nothing was left")]
    assert not (srv(made) / "a").exists()
    assert healed(made) == NOTHING


def test_heal_ends_running_agent(made: Lab) -> None:
    async def scene(agent: AgentClient) -> None:
        await agent.do("mark", {"path": "/srv/mark"})
        reports = await heal(made.hosts)
        assert reports[0].sentence == "n1: the fault agent of a run was ended; undone: /srv/mark was removed"
        assert reports[0].clean
        assert not agents(made)
        with pytest.raises(
            ClusterError, match=r"n1: the fault agent is gone: the agent was asked to end \(SIGTERM\)"
        ):
            await agent.do("echo", {})

    play(made, scene)


def test_heal_kills_stuck_agent(made: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    patient = agent_bundle.modules()["stormcellar/harness/hosts/agent/recover.py"]
    content = harmless(recover=patient.replace(b"END_LIMIT_S = 15.0", b"END_LIMIT_S = 0.3"))
    monkeypatch.setattr(agent_bundle, "current_bundle", lambda: content)

    async def scene(agent: AgentClient) -> None:
        await agent.do("mark", {"path": "/srv/mark"})
        os.kill(max(agents(made)), signal.SIGSTOP)
        reports = await heal(made.hosts)
        assert reports[0].sentence == "n1: the fault agent of a run was ended; undone: /srv/mark was removed"
        assert not agents(made)

    play(made, scene)


def test_heal_with_failed_undo(made: Lab) -> None:
    async def scene(agent: AgentClient) -> None:
        await agent.do("mark", {"path": "/srv/a"})
        await agent.do("mark", {"path": "/srv/b"})
        (srv(made) / "a").write_text("stubborn")
        with suppress(ClusterError):
            await agent.aclose()

    play(made, scene)
    stuck = "n1: not undone: mark {'path': '/srv/a'}: /srv/a is stubborn"
    assert healed(made)[0] == (False, stuck)
    (srv(made) / "a").write_text("no more")
    assert healed(made)[0] == (True, "n1: undone: /srv/a was removed")


def test_heal_sets_unreadable_log_aside(made: Lab, capsys: pytest.CaptureFixture[str]) -> None:
    async def refused() -> None:
        async with Connection(made.hosts[0]) as connection:
            with pytest.raises(
                ClusterError, match=f"^n1: faults of an earlier run cannot be undone: {line}: check "
            ):
                await AgentClient("n1", connection, LONG_S).start()

    async def nothing(agent: AgentClient) -> None:
        assert await agent.aclose() == []

    log = "/srv/stormcellar/undo.jsonl"
    line = rf"line 1 of {log} is unreadable \('rubbish'\), so its fault may remain"
    (srv(made) / "stormcellar").mkdir()
    (srv(made) / "stormcellar/undo.jsonl").write_text("rubbish\n")
    trio.run(refused)
    parser = argparse.ArgumentParser()
    heal_command.add_to(parser)
    args = parser.parse_args(["--lab", NAME, "--set-aside"])
    assert heal_command.run(args, ()) == 255
    out, err = capsys.readouterr()
    told = f"harness: n1: not undone: {line}: moved to {log}.unreadable, so the host can be used again\n"
    assert out == "n2: nothing was left\n"
    assert re.fullmatch(told, err)
    assert healed(made) == NOTHING
    play(made, nothing)


def test_heal_leaves_foreign_changes(made: Lab) -> None:
    foreign = ["-A", "INPUT", "-s", "192.0.2.7", "-m", "comment", "--comment", "theirs", "-j", "DROP"]
    firewall: list[str] = []

    async def scene(agent: AgentClient) -> None:
        connection = agent._connection
        await connection.run(["iptables", *foreign])
        await connection.run(["mount", "-t", "tmpfs", "theirs", "/srv/theirs"])
        await connection.run(["sh", "-c", "setsid sleep 601 </dev/null >/dev/null 2>&1 & echo"])
        firewall.append(rules((await connection.run(["iptables-save"])).text))
        await agent.do("mark", {"path": "/srv/mark"})
        await agent.do("daemon", {"seconds": "600"})
        reports = await heal(made.hosts)
        assert reports[0].clean
        assert rules((await connection.run(["iptables-save"])).text) == firewall[0]
        assert "192.0.2.7" in firewall[0]
        assert "theirs /srv/theirs" in (await connection.run(["cat", "/proc/mounts"])).text
        sleeping = (await connection.run(["ps", "-e", "-o", "args="])).text
        assert "sleep 601" in sleeping
        assert "sleep 600" not in sleeping
        await connection.run(["umount", "/srv/theirs"])

    (srv(made) / "theirs").mkdir()
    (srv(made) / "theirs.txt").write_text("theirs")
    play(made, scene)
    assert (srv(made) / "theirs.txt").read_text() == "theirs"


def test_heal_with_unreachable_host(made: Lab) -> None:
    async def scene(agent: AgentClient) -> None:
        await agent.do("mark", {"path": "/srv/mark"})
        gone = replace(made.hosts[1], port=23)
        reports = await heal([gone, made.hosts[0]])
        assert not reports[0].clean
        assert reports[0].sentence.startswith("n2: 10.77.0.2 port 23 does not answer")
        assert reports[1].sentence == "n1: the fault agent of a run was ended; undone: /srv/mark was removed"

    play(made, scene)


def test_from_command_line(made: Lab, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    parser = argparse.ArgumentParser()
    heal_command.add_to(parser)

    def harness(*words: str) -> tuple[int, str, str]:
        args = parser.parse_args(words)
        code = heal_command.run(args, words)
        return (code, *capsys.readouterr())

    assert harness("--lab", NAME) == (0, "n1: nothing was left\nn2: nothing was left\n", "")
    key, known = tmp_path / "key", tmp_path / "known"
    nodes = tmp_path / "nodes"
    nodes.write_text(f"root@127.0.0.1:1 name=far key={key} known_hosts={known}\n")
    code, out, err = harness("--nodes-file", str(nodes))
    assert (code, out) == (255, "")
    assert err.startswith("harness: far: 127.0.0.1 port 1 does not answer: Connection refused")
    with pytest.raises(SystemExit):
        harness("--lab", NAME, "--nodes-file", str(nodes))


def rules(saved: str) -> str:
    """Without times and counters."""
    return "\n".join(line for line in saved.splitlines() if line.startswith("-"))
