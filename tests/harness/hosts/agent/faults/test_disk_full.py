"""Disks of nodes' own, real ones: made, filled, slowed down, without power, and gone without a trace."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from stormcellar.harness.cluster import agent_bundle
from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent import tracer as tracing
from stormcellar.harness.hosts.agent.context import HostError
from stormcellar.harness.hosts.agent.faults import disk_full
from stormcellar.harness.hosts.agent.faults.disk_full import LoopDisk
from stormcellar.harness.hosts.agent.linux.proc import STOPPED
from tests.support.agent_process import Speaker, children, hand_in, until

pytestmark = [pytest.mark.real, pytest.mark.needs("root", "mounts", "mkfs.ext4", "losetup")]
MIB = 1 << 20
SYNCER = """
import os, sys, time
kept, lost = (open(f"{sys.argv[1]}/{name}", "ab", 0) for name in ("kept", "lost"))
while True:
    kept.write(b"k" * 100)
    os.fdatasync(kept.fileno())
    lost.write(b"l" * 100)
    print(os.fstat(kept.fileno()).st_size, flush=True)
    time.sleep(0.003)
"""


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("hand") / "hand.pyz"
    path.write_bytes(agent_bundle.pack(agent_bundle.modules()).content)
    return path


class Node:
    """A node `n1` with one daemon, which syncs one file and leaves another unsynced."""

    def __init__(self, agent: Speaker, state_dir: Path) -> None:
        self.agent = agent
        self.state_dir = state_dir
        self.data = state_dir / "nodes/n1/dätä \t\\040\u2028"
        self.log = state_dir / "log"

    def ask(self, operation: str, **args: object) -> Any:
        answer = self.agent.ask(operation, node="n1", **args)
        assert "result" in answer, answer
        return answer["result"]

    def refused(self, operation: str, **args: object) -> str:
        return str(self.agent.ask(operation, node="n1", **args)["refused"])

    def attach(self) -> Any:
        return self.ask("disk-attach", data=str(self.data), size_bytes=64 * MIB)

    def start(self, is_traced: bool = False) -> int:
        if is_traced:
            self.ask("trace", data=str(self.data), nodes=["n1"])
        argv = [sys.executable, "-c", SYNCER, str(self.data)]
        daemon = {"name": "syncer", "argv": argv, "env": {}, "log": str(self.log)}
        answer = self.ask("start", directory="/", daemons=[daemon])
        self.log.write_bytes(b"")
        until(lambda: self.synced() > 1000)
        return int(answer["daemons"]["syncer"]["pid"])

    def synced(self) -> int:
        said = self.log.read_text().splitlines()
        return int(said[-1]) if said else 0

    def seen(self, path: Path) -> Path:
        """In the agent's mount namespace."""
        (worker, *_) = children(self.agent.process.pid)
        return Path(f"/proc/{worker}/root{path}")

    def sizes(self) -> dict[str, int]:
        return {path.name: path.stat().st_size for path in self.seen(self.data).iterdir()}


def loops(state_dir: Path) -> list[str]:
    """The loop devices that have an image of ours."""
    said = subprocess.run(
        ["losetup", "-n", "-l", "-O", "BACK-FILE"], capture_output=True, text=True, check=True
    )
    return [line for line in said.stdout.splitlines() if str(state_dir) in line]


@pytest.fixture
def state_dir(tmp_path: Path) -> Iterator[Path]:
    before = Path("/proc/self/mountinfo").read_text()
    yield tmp_path
    until(lambda: loops(tmp_path) == [])
    assert Path("/proc/self/mountinfo").read_text() == before


@pytest.fixture
def node(state_dir: Path, program: Path) -> Iterator[Node]:
    with hand_in(state_dir, program) as agent:
        assert agent.hear()["hello"]["failed"] == []
        made = Node(agent, state_dir)
        made.data.mkdir(parents=True)
        (made.data / "old").write_text("was there before")
        os.chmod(made.data, 0o750)
        os.chown(made.data / "old", 1234, 1234)
        yield made
        assert agent.ask("goodbye")["result"]["failed"] == []
        assert not (state_dir / "disks/n1.img").exists()


def test_attach_moves_existing_files(node: Node) -> None:
    assert node.attach() == {"mounted": True}
    assert node.attach() == {"mounted": False}
    assert os.listdir(node.seen(node.data)) == ["old"]
    assert (node.seen(node.data) / "old").read_text() == "was there before"
    assert (node.seen(node.data) / "old").stat().st_uid == 1234
    assert node.seen(node.data).stat().st_mode & 0o777 == 0o750
    assert len(loops(node.state_dir)) == 1
    assert os.stat(node.seen(node.data)).st_dev != os.stat(node.data).st_dev  # we do not see the mount


def test_fill_and_mend_disk(node: Node) -> None:
    node.attach()
    answer = node.ask("disk-fill")
    assert answer["free_bytes"][0] > 40 * MIB
    assert answer["free_bytes"][1] < 4096
    assert answer["refused"] == "ENOSPC"
    with pytest.raises(OSError, match="No space left"):
        (node.seen(node.data) / "new").write_bytes(b"x" * 5000)
    (image,) = (node.state_dir / "disks").glob("*.img")
    assert image.stat().st_blocks * 512 < 40 * MIB
    assert node.ask("disk-fill")["refused"] == "ENOSPC"
    mended = node.ask("disk-mend")
    assert (mended["was_full"], mended["refused"]) == (True, "")
    (node.seen(node.data) / "new").write_bytes(b"x" * 5000)
    assert node.ask("disk-mend") == {"took_ms": [], "traced": []}


def test_power_loss_keeps_synced_data(node: Node) -> None:
    node.attach()
    node.start()
    answer = node.ask("power-off")
    acknowledged = node.synced()
    assert (answer["kept"], answer["lost"], answer["struck"]) == (True, True, ["syncer"])
    assert answer["status"] == {"syncer": -signal.SIGKILL}
    sizes = node.sizes()
    assert acknowledged <= sizes["kept"]
    assert sizes["lost"] < acknowledged
    assert answer["shorter"]["lost"] > 900
    assert (node.seen(node.data) / "old").read_text() == "was there before"
    node.attach()
    node.start()
    assert node.sizes()["kept"] > sizes["kept"]


@pytest.mark.parametrize("mode", ["r+b", "ab"])
def test_power_loss_tears_writes(node: Node, mode: str) -> None:
    """There are several files, because each may also keep all of its write, or nothing."""
    node.attach()
    paths = [node.seen(node.data) / f"file-{number}" for number in range(12)]
    for path in paths:
        path.write_bytes(b"o" * 16 * 4096)
    node.ask("disk-sync")
    for path in paths:
        with path.open(mode) as file:
            file.write(b"n" * 16 * 4096)
    answer = node.ask("power-off", tear_seed=1)
    assert (answer["kept"], answer["lost"]) == (True, True)
    node.ask("power-off")  # what has survived once is on the disk
    survived = {path.name: path.read_bytes().count(b"n") / 4096 for path in paths}
    assert answer["torn"] == {name: [pages, 16] for name, pages in survived.items() if pages}
    assert any(0 < pages < 16 for pages in survived.values())


def test_torn_log_is_a_prefix(node: Node) -> None:
    node.attach()
    paths = [node.seen(node.data) / f"log-{number}" for number in range(12)]
    for path in paths:
        path.write_bytes(b"o" * 100)
    node.ask("disk-sync")
    for number, path in enumerate(paths):
        with path.open("ab", buffering=0) as file:
            file.write(b"n" * 100)
            file.write(b"n" * 1000 * number)
    node.ask("power-off", tear_seed=1)
    assert {path.read_bytes().rstrip(b"n") for path in paths} == {b"o" * 100}


def test_power_loss_on_full_disk(node: Node) -> None:
    node.attach()
    node.ask("disk-fill")
    (node.seen(node.data) / "old").rename(node.seen(node.data) / "renamed")
    answer = node.ask("power-off")
    assert (answer["kept"], answer["lost"], answer["struck"]) == (True, True, [])
    assert node.sizes().keys() == {"old"}, "what changed in directories was not synced, either"
    assert node.ask("disk-mend")["was_full"]


def test_failed_power_loss_resumes_daemons(node: Node) -> None:
    node.attach()
    pid = node.start()
    (node.seen(node.state_dir / "disks/n1") / "canary").unlink()
    assert "canary" in node.agent.ask("power-off", node="n1")["error"]
    assert state_of(pid) not in STOPPED
    begun = node.synced()
    until(lambda: node.synced() > begun + 300)


def test_slow_disk_delays_syncs(node: Node) -> None:
    node.attach()
    pid = node.start(is_traced=True)
    answer = node.ask("disk-slow", delay_ms=300, beside=str(node.data))
    assert answer["traced"] == [pid]
    assert answer["before_ms"] < 300
    begun = node.synced()
    until(lambda: node.synced() > begun + 400)
    took_ms = node.ask("disk-mend")["took_ms"]
    assert len(took_ms) >= 3
    assert min(took_ms) >= 300
    begun = node.synced()
    until(lambda: node.synced() > begun + 3000)
    assert node.ask("disk-mend") == {"took_ms": [], "traced": []}


def test_unfinished_slow_sync_is_reported(node: Node) -> None:
    def is_held() -> bool:
        held_ms = node.ask("disk-mend")["held_ms"]
        slow_down()
        return bool(held_ms)

    def slow_down() -> None:
        node.ask("disk-slow", delay_ms=600_000, beside=str(node.data))

    node.attach()
    node.start(is_traced=True)
    slow_down()
    until(is_held)


def test_slow_disk_of_paused_daemon(node: Node) -> None:
    pid = node.start(is_traced=True)
    assert node.ask("pause")["frozen"] == ["syncer"]
    assert node.ask("disk-slow", delay_ms=60, beside=str(node.data))["traced"] == [pid]
    assert node.ask("disk-mend")["traced"] == [pid]
    assert state_of(pid) in STOPPED
    node.ask("resume")
    begun = node.synced()
    until(lambda: node.synced() > begun + 300)


def test_killed_tracer_is_not_blamed_on_daemon(node: Node) -> None:
    pid = node.start(is_traced=True)
    os.kill(tracer_of(pid), signal.SIGKILL)
    until(lambda: state_of(pid) in ("", "Z"))
    until(lambda: "the tracer has exited" in node.agent.ask("look").get("refused", ""))


@pytest.mark.parametrize(("is_after", "lost_bytes"), [(False, 100), (True, 0)])
def test_power_fails_at_a_step(node: Node, is_after: bool, lost_bytes: int) -> None:
    """The daemon has written 100 bytes since it last reported the size of its file."""

    def order(name: str, **arguments: object) -> Any:
        return node.ask("tracer", order=name, arguments=arguments)

    node.attach()
    node.start(is_traced=True)
    order("arm", step="sync.kept", is_after=is_after, hold_s=None)
    until(lambda: order("caught"))
    written = node.synced() + 100
    node.ask("pause")
    assert not node.ask("step-crash", loses_power=True)["crashed"]
    node.ask("resume")
    node.log.write_bytes(b"")
    assert node.ask("step-crash", loses_power=True) == {"crashed": True, "restarted": True, "heard": ""}
    until(node.synced)
    assert int(node.log.read_text().split()[0]) == written - lost_bytes + 100


def test_disk_fault_without_own_disk(node: Node) -> None:
    for operation in ("disk-fill", "power-off"):
        assert node.refused(operation) == "its data has no disk of its own"
    assert node.ask("disk-mend") == {"took_ms": [], "traced": []}


def test_attach_without_free_space(node: Node) -> None:
    said = node.refused("disk-attach", data=str(node.data), size_bytes=1 << 50)
    assert "MiB free; a node's disk needs 1073741888" in said
    assert loops(node.state_dir) == []


@pytest.mark.parametrize("slowly", [False, True])
def test_undo_disk_after_killed_agent(state_dir: Path, program: Path, slowly: bool) -> None:
    with hand_in(state_dir, program) as agent:
        agent.hear()
        node = Node(agent, state_dir)
        node.data.mkdir(parents=True)
        node.attach()
        pid = node.start(is_traced=slowly)
        node.ask("disk-fill")
        if slowly:
            node.ask("disk-slow", delay_ms=20, beside=str(node.data))
        (state_dir / "disks/n1.new").touch()  # as if it had been killed while mkfs ran
    with hand_in(state_dir, program) as agent:
        undone = agent.hear()["hello"]
        assert undone["failed"] == []
        assert f"{state_dir}/disks/n1.img was removed" in undone["undone"]
        assert state_of(pid) in ("", "Z")
        assert loops(state_dir) == []
        assert list(state_dir.glob("disks/*")) == []
        assert list((state_dir / "disks").iterdir()) == []


def test_undo_disk_mounted_elsewhere(node: Node) -> None:
    node.attach()
    (loop,) = subprocess.run(
        ["losetup", "-f", "--show", str(node.state_dir / "disks/n1.img")],
        capture_output=True,
        text=True,
        check=True,
    ).stdout.split()
    try:
        answer = node.agent.ask("goodbye")["result"]
        assert len(answer["failed"]) == 1
        assert "n1.img is still mounted by /dev/loop" in answer["failed"][0]
    finally:
        subprocess.run(["losetup", "-d", loop], check=True)
    healed = subprocess.run(
        [sys.executable, str(parcel_of(node)), "heal", str(node.state_dir)],
        capture_output=True,
        text=True,
        check=True,
    )
    assert json.loads(healed.stdout)["failed"] == []
    node.agent.ask = lambda operation, **args: {"result": {"failed": []}}  # type: ignore[method-assign]


def parcel_of(node: Node) -> str:
    assert isinstance(node.agent.process.args, list)
    return str(node.agent.process.args[node.agent.process.args.index("serve") - 1])


def test_attach_without_free_loop_device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    said = "mount: /x: failed to setup loop device for /x.img."
    monkeypatch.setattr(command, "attempt", lambda words: (32, "", said))
    monkeypatch.setattr(disk_full, "_let_go", lambda image: None)
    with pytest.raises(HostError, match="no loop device is free: modprobe loop, or free one"):
        disk_full.mount(LoopDisk(tmp_path / "x.img", tmp_path / "x", tmp_path / "data"))


def test_slow_disk_without_tracer(node: Node) -> None:
    node.start()
    assert "without a tracer" in node.refused("disk-slow", delay_ms=60, beside=str(node.data))


def tracer_of(pid: int) -> int:
    return tracing.tracer_of(pid) or 0


def state_of(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return ""
