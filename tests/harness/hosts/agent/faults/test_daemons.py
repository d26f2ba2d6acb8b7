from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from stormcellar.harness.hosts.agent.context import UNDOERS, Context
from stormcellar.harness.hosts.agent.faults import daemons, slow_fsync
from stormcellar.harness.hosts.agent.linux import proc
from stormcellar.harness.hosts.agent.monitor import monitor_of
from stormcellar.harness.hosts.agent.undo_log import UndoLog

pytestmark = [
    pytest.mark.real,
    pytest.mark.needs("linux"),
]
TIMEOUT_S = 20
NODE = "n1"


@pytest.fixture
def context(tmp_path: Path) -> Iterator[Context]:
    made = Context(tmp_path, UndoLog(tmp_path / "undo.jsonl"))
    yield made
    for entry in made.undo.open():
        UNDOERS[entry.kind](entry.args)


def start(context: Context, script: str, name: str = "d", env: dict[str, str] | None = None) -> int:
    """Run a script in `sh` as a daemon; its process."""
    return start_argv(context, ["sh", "-c", script], name, env)


def start_argv(context: Context, argv: list[str], name: str = "d", env: dict[str, str] | None = None) -> int:
    daemon = {"name": name, "argv": argv, "env": env or {}, "log": str(context.state_dir / "log" / name)}
    args = {"node": NODE, "directory": str(context.state_dir), "daemons": [daemon]}
    daemons.start(context, args)
    child = context.state[daemons.KIND][NODE][name].child
    assert isinstance(child, subprocess.Popen)
    return child.pid


def look(context: Context, name: str = "d") -> Any:
    return daemons.look(context, {})["nodes"][NODE][name]


def until(fact: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.005)


def lives(pid: int) -> bool:
    return pid in proc.running_processes()


def said(context: Context, name: str = "d") -> str:
    return (context.state_dir / "log" / name).read_text()


def test_start_daemon_with_environment(context: Context) -> None:
    script = 'echo "$1|$A|$PWD"; cat; echo over; exec sleep 1000'
    pid = start_argv(context, ["sh", "-c", script, "sh", "it's $HOME"], env={"A": "b c\n'"})
    until(lambda: "over" in said(context))
    assert said(context) == f"it's $HOME|b c\n'|{context.state_dir}\nover\n"
    assert look(context) == {"state": "running", "status": None, "pid": pid}
    assert os.getsid(pid) == pid

    def names() -> set[bytes]:
        """None while it becomes `sleep`."""
        return {line.partition(b"=")[0] for line in Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")}

    until(lambda: names() >= {b"PATH", b"A", proc.TAG.encode()})
    assert not names() & {b"HOME", b"VIRTUAL_ENV"}, "nothing of our own environment"


def test_kill_waits_for_a_slow_tracer(context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    """A process that has died can only be reaped once its tracer has looked at it."""
    monitor_of(context, NODE).trace(str(context.state_dir), [NODE])
    start(context, "echo alive; exec sleep 600")
    until(lambda: "alive" in said(context))
    tracer, child = (
        monitor_of(context, NODE).required_tracer().child,
        daemons.daemons_of(context, NODE)["d"].child,
    )
    tracer.send_signal(signal.SIGSTOP)
    until(lambda: proc.inspect_process(tracer.pid).state == "T")
    wait = child.wait
    monkeypatch.setattr(child, "wait", lambda limit_s: tracer.send_signal(signal.SIGCONT) or wait(limit_s))
    try:
        assert daemons.kill(context, {"node": NODE})["status"] == {"d": -signal.SIGKILL}
    finally:
        tracer.send_signal(signal.SIGCONT)
        monitor_of(context, NODE).required_tracer().end()


def test_start_running_and_ended_daemon(context: Context) -> None:
    first = start(context, "exec sleep 1000")
    assert start(context, "exec sleep 1000") == first
    assert len(context.undo.open()) == 1
    os.kill(first, signal.SIGKILL)
    until(lambda: look(context)["state"] == "ended")
    assert start(context, "exec sleep 1000") != first
    assert len(context.undo.open()) == 1


def test_kill_whole_process_tree(context: Context) -> None:
    """Includes a child in the daemon's session, one in its own session, and an orphan."""
    start(context, "sleep 1001 & setsid sleep 1002 & (setsid sh -c 'sleep 1003 & exit' &) ; exec sleep 1000")
    wanted = {b"sleep\x00%d\x00" % n for n in (1000, 1001, 1002, 1003)}

    def ours() -> dict[bytes, int]:
        found = {}
        for pid in proc.running_processes():
            with suppress(OSError):
                line = Path(f"/proc/{pid}/cmdline").read_bytes()
                if line in wanted and f"{proc.TAG}=".encode() in Path(f"/proc/{pid}/environ").read_bytes():
                    found[line] = pid
        return found

    until(lambda: ours().keys() == wanted)
    pids = list(ours().values())
    answer = daemons.kill(context, {"node": NODE})
    assert answer == {"struck": ["d"], "ended": ["d"], "status": {"d": -signal.SIGKILL}, "gone": {}}
    until(lambda: not any(map(lives, pids)))  # a zombie has no memory
    assert context.undo.open() == []
    assert daemons.look(context, {})["nodes"][NODE] == {}


def test_kill_node_with_two_daemons(context: Context) -> None:
    start(context, "exec sleep 1000", "a")
    start(context, "exit 3", "b")
    until(lambda: look(context, "b")["state"] == "ended")
    assert look(context, "a")["state"] == "running"
    answer = daemons.kill(context, {"node": NODE})
    assert answer["struck"] == ["a"]
    assert answer["gone"] == {
        "b": {"state": "ended", "status": 3, "said": "no output", "panic": "", "lines": []}
    }
    assert daemons.kill(context, {"node": NODE}) == {"struck": [], "ended": [], "status": {}, "gone": {}}


def test_look_at_ended_daemon(context: Context) -> None:
    start(context, "echo the first; exit 1")
    until(lambda: look(context)["state"] == "ended")
    start(context, f"echo one; echo; echo two; echo three; echo {'4' * 500} >&2; exit 74")
    until(lambda: look(context)["state"] == "ended")
    assert look(context) == {
        "state": "ended",
        "status": 74,
        "said": f"two / three / {'4' * 300}",
        "panic": "",
        "lines": ["one", "two", "three", "4" * 300],
    }
    start(context, "echo 'panic: log lost'; seq 1000 1999; exit 2")
    until(lambda: look(context)["state"] == "ended")
    assert look(context)["said"] == "panic: log lost"
    start_argv(context, ["/no/such/program"])
    until(lambda: look(context)["state"] == "ended")
    assert look(context)["status"] == 127
    assert "No such file" in look(context)["said"]


def test_pause_and_resume_process_tree(context: Context) -> None:
    start(context, "sleep 1001 & exec sleep 1000")
    family = context.state[daemons.KIND][NODE]["d"].process_tree
    until(lambda: len(family()) == 2)
    assert daemons.pause(context, {"node": NODE}) == {"frozen": ["d"], "going": []}
    assert [seen.state for seen in family()] == ["T", "T"]
    assert look(context)["state"] == "stopped"
    assert daemons.pause(context, {"node": NODE}) == {"frozen": ["d"], "going": []}
    assert daemons.resume(context, {"node": NODE}) == {"going": ["d"], "frozen": []}
    assert look(context)["state"] == "running"
    assert daemons.resume(context, {"node": NODE}) == {"going": [], "frozen": []}


def test_pause_when_child_is_stopped(context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    """The parent waits for it (D) until all go on; by then the child is the program."""
    start(context, "exec sleep 1000")
    daemon = context.state[daemons.KIND][NODE]["d"]
    states = {"parent": "D", "child": "R"}

    def signalled(processes: list[Any], number: int) -> None:
        if number == signal.SIGCONT:
            states.update(parent="S", child="S")
        else:
            states.update(child="T", parent="D" if states["parent"] == "D" else "T")

    def family() -> list[Any]:
        return [proc.inspect_process(daemon.child.pid)._replace(state=state) for state in states.values()]

    monkeypatch.setattr(daemon, "process_tree", family)
    with monkeypatch.context() as patched:
        patched.setattr(proc, "signal_all", signalled)
        assert daemons.pause(context, {"node": NODE}) == {"frozen": ["d"], "going": []}
    assert states == {"parent": "T", "child": "T"}
    monkeypatch.undo()


def test_resume_with_stopped_child(context: Context) -> None:
    """As where a daemon waits for one that it has just forked, and is not shown to be frozen itself."""
    start(context, "sleep 1001 & exec sleep 1000")
    daemon = context.state[daemons.KIND][NODE]["d"]
    until(lambda: len(daemon.process_tree()) == 2)
    (child,) = [seen.pid for seen in daemon.process_tree() if seen.pid != daemon.child.pid]
    os.kill(child, signal.SIGSTOP)
    until(lambda: "T" in [seen.state for seen in daemon.process_tree()])
    assert daemons.resume(context, {"node": NODE}) == {"going": ["d"], "frozen": []}
    assert "T" not in [seen.state for seen in daemon.process_tree()]


def test_stop_lets_daemon_clean_up(context: Context) -> None:
    start(context, "trap 'echo bye; exit 5' TERM; echo set; while :; do sleep 0.01; done")
    until(lambda: "set" in said(context))
    assert daemons.pause(context, {"node": NODE})["frozen"] == ["d"]
    answer = daemons.stop(context, {"node": NODE})
    assert answer["struck"] == ["d"]
    ended = answer["daemons"]["d"]
    assert (ended["state"], ended["status"]) == ("ended", 5)
    assert ended["said"].endswith(" / bye")
    assert daemons.kill(context, {"node": NODE})["struck"] == []
    assert context.undo.open() == []


def test_stop_when_daemon_ignores_sigterm(context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(daemons, "EFFECT_LIMIT_S", 0.1)
    start(context, "trap '' TERM; echo set; while :; do sleep 0.01; done")
    until(lambda: "set" in said(context))
    assert daemons.stop(context, {"node": NODE})["daemons"]["d"]["state"] == "running"
    monkeypatch.undo()
    assert daemons.kill(context, {"node": NODE})["ended"] == ["d"]


def test_end_in_good_order(context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(daemons, "EFFECT_LIMIT_S", TIMEOUT_S)
    start(context, "trap 'exit 5' TERM; echo set; while :; do sleep 0.01; done")
    until(lambda: "set" in said(context))
    assert daemons.end(context, {"node": NODE})["gone"]["d"]["status"] == 5


def test_end_by_force(context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(daemons, "EFFECT_LIMIT_S", 0.1)
    start(context, "trap '' TERM; echo set; while :; do sleep 0.01; done")
    until(lambda: "set" in said(context))
    monkeypatch.setattr(daemons, "KILL_LIMIT_S", TIMEOUT_S)
    assert daemons.end(context, {"node": NODE})["ended"] == ["d"]


def test_start_when_undo_log_fails(context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(kind: str, args: object) -> int:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(context.undo, "add", full)
    children = set(proc.running_processes())
    with pytest.raises(OSError, match="No space left"):
        start(context, "echo began; exec sleep 1000")
    until(lambda: not {pid for pid in set(proc.running_processes()) - children if _is_child(pid)})
    assert said(context) == ""


def _is_child(pid: int) -> bool:
    with suppress(ProcessLookupError):
        return proc.inspect_process(pid).parent == os.getpid()
    return False


def test_undo_in_another_process(context: Context) -> None:
    pid = start(context, "setsid sleep 1001 & exec sleep 1000")
    ((_, kind, args),) = UndoLog(context.state_dir / "undo.jsonl").open()
    assert kind == daemons.KIND
    code = (
        "import json, sys; from stormcellar.harness.hosts.agent.faults import daemons\n"
        "print(daemons.undo(json.loads(sys.argv[1])))"
    )
    words = [sys.executable, "-c", code, json.dumps(args)]
    done = subprocess.run(words, capture_output=True, text=True, check=True, timeout=TIMEOUT_S)
    assert done.stdout == "d of n1 was killed\n"
    assert not lives(pid)
    assert daemons.undo(args) == "d of n1 was not running"


@pytest.mark.parametrize("other", [{"start": 1}, {"boot": "another"}])
def test_undo_after_process_id_reuse(context: Context, other: dict[str, Any]) -> None:
    pid = start(context, "exec sleep 1000")
    (entry,) = context.undo.open()
    foreign = {**entry.args, "tag": "0" * 16, **other}
    assert daemons.undo(foreign) == "d of n1 was not running"
    assert lives(pid)


def test_look_at_listening_port(context: Context) -> None:
    code = (
        "import socket, time; listening = socket.create_server(('127.0.0.1', 0)); "
        "print(listening.getsockname()[1], flush=True); time.sleep(1000)"
    )
    assert not daemons.look(context, {"listens": ["127.0.0.1", 1]})["listens"]
    start_argv(context, [sys.executable, "-c", code])
    until(lambda: said(context).endswith("\n"))
    assert daemons.look(context, {"listens": ["127.0.0.1", int(said(context))]})["listens"]


SYNCING = """
import os, threading, time
def beat():
    while True:
        print("alive", flush=True)
        time.sleep(0.001)
threading.Thread(target=beat).start()
while True:
    os.fsync(1)
"""


def test_pause_while_a_tracer_holds_it(context: Context) -> None:
    """Its first thread already looks stopped, while the other one runs."""
    monitor_of(context, NODE).trace(str(context.state_dir), [NODE])
    pid, args = start_argv(context, [sys.executable, "-c", SYNCING]), {"node": NODE}
    until(lambda: "alive" in said(context))
    slow_fsync.stall(context, {**args, "spared": 0})
    try:
        until(lambda: slow_fsync.stalled(context, args)["held"])
        until(lambda: daemons.pause(context, args)["frozen"])
        slow_fsync.end_stall(context, args)
        until(lambda: proc.is_frozen(proc.inspect_process(pid)))
        slow_fsync.stall(context, {**args, "spared": 0})
        assert daemons.resume(context, args) == {"going": ["d"], "frozen": []}
    finally:
        monitor_of(context, NODE).required_tracer().end()
