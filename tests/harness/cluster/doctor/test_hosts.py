"""The doctor and the preflight on hosts of a lab, healthy ones and such as lack something."""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from stormcellar.harness import cli
from stormcellar.harness.cluster.agent_bundle import Machine
from stormcellar.harness.cluster.doctor.examine import CheckRow, examine, preflight
from stormcellar.harness.cluster.doctor.system import examine_hosts
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.fault import FaultSpec, HostNeed
from stormcellar.harness.hosts.agent.command import PATH
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.netns.keys import new_key_pair
from stormcellar.harness.hosts.netns.lab import Lab
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.host import Host
from stormcellar.harness.one_run.assembly.catalog import host_needs
from tests.support.ledger import LEDGER
from tests.support.machine import network_and_mounts

pytestmark = [
    pytest.mark.real,
    pytest.mark.needs("root", "sshd"),
]
TIMEOUT_S = 60
LABS = "doctor-test-"
NAME = f"{LABS}{os.getpid()}"
CALM = ("partition", "kill", "pause", "clock")


@pytest.fixture(scope="module")
def made() -> Iterator[Lab]:
    """Its host n1 has a user `plain` without sudo. The lab ends with this process, even if that is killed."""
    lab.sweep(LABS)
    lifetime_pipe = lab.Pipe(*os.pipe())
    up = lab.up(NAME, 3, lifetime_pipe=lifetime_pipe)
    try:
        for file, line in (
            ("passwd", "plain:x:54322:54322::/:/bin/sh\n"),
            ("shadow", "plain:*:20000:0:99999:7:::\n"),
        ):
            with (up.layout.directory / "hosts/n1/etc" / file).open("a") as users:
                users.write(line)
        yield up
    finally:
        lab.down(NAME)
        for end in lifetime_pipe:
            os.close(end)


def with_hosts(hosts: dict[str, Host], act: Callable[[dict[str, Connection]], Awaitable[None]]) -> None:
    async def main() -> None:
        connections = {name: Connection(host) for name, host in hosts.items()}
        with trio.fail_after(TIMEOUT_S):
            try:
                await act(connections)
            finally:
                for connection in connections.values():
                    await connection.aclose()

    trio.run(main)


def by_name(made: Lab, **changes: object) -> dict[str, Host]:
    """All hosts; n1 with these changes."""
    hosts = {host.name: host for host in made.hosts}
    hosts["n1"] = replace(hosts["n1"], **changes)  # type: ignore[arg-type]
    return hosts


def needs(*faults: str) -> frozenset[HostNeed]:
    return host_needs(map(FaultSpec.parse, faults))


def refusal(hosts: dict[str, Host], faults: tuple[str, ...] = CALM) -> str:
    said: list[str] = []

    async def act(connections: dict[str, Connection]) -> None:
        with pytest.raises(ClusterError) as refused:
            await preflight(needs(*faults), connections)
        said.append(str(refused.value))

    with_hosts(hosts, act)
    return said[0]


def rows_of(hosts: dict[str, Host], faults: tuple[str, ...]) -> list[CheckRow]:
    found: list[CheckRow] = []

    async def act(connections: dict[str, Connection]) -> None:
        found.extend(await examine(connections, needs(*faults), deep=True))

    with_hosts(hosts, act)
    return found


def test_hosts_unchanged_by_examination(made: Lab) -> None:
    before = network_and_mounts()

    async def act(connections: dict[str, Connection]) -> None:
        look = ["sh", "-c", "iptables-save; tc qdisc; ip -o link; ls -A /srv; cat /proc/mounts"]
        untouched = {name: (await there.run(look)).text for name, there in connections.items()}
        await preflight(needs(*CALM, "packets:loss"), connections)
        await examine(connections, frozenset(HostNeed), deep=True)
        assert {name: (await there.run(look)).text for name, there in connections.items()} == untouched

    with_hosts(by_name(made), act)
    assert network_and_mounts() == before


def test_wrong_key_is_one_sentence(made: Lab, tmp_path: Path) -> None:
    wrong = tmp_path / "wrong"
    wrong.write_text(new_key_pair().private)
    assert refusal(by_name(made, keys=(wrong,))) == (
        f"n1: login refused for root with the key {wrong}: ssh-copy-id -p 22 root@10.77.0.1"
    )


def test_unreachable_host_is_one_sentence(made: Lab) -> None:
    assert refusal(by_name(made, port=2222)) == (
        "n1: 10.77.0.1 port 2222 does not answer: Connection refused: start it and its sshd, or correct its "
        "place in the hosts file"
    )


def test_preflight_with_other_host_key(made: Lab, tmp_path: Path) -> None:
    known = tmp_path / "known_hosts"
    known.write_text(f"10.77.0.1 {new_key_pair().public}\n")
    said = refusal(by_name(made, known_hosts=(known,)))
    assert said.startswith("n1: the host key SHA256:")
    assert said.endswith(
        f"of 10.77.0.1 in {known}: the host was reinstalled, or this is another host: "
        "ssh-keyscan -p 22 10.77.0.1 shows its keys"
    )


@pytest.mark.needs("sudo")
def test_no_sudo_is_one_sentence(made: Lab) -> None:
    assert refusal(by_name(made, user="plain")) == (
        "n1: plain needs sudo without a password (sudo: a password is required): as root there: apt-get "
        "install sudo && echo 'plain ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/stormcellar"
    )


def test_preflight_with_same_host_twice(made: Lab) -> None:
    hosts = {**by_name(made), "twin": made.hosts[0]}
    assert refusal(hosts) == (
        "n1: it is the same machine as twin: name it once in the hosts file; "
        "twin: it is the same machine as n1: name it once in the hosts file"
    )


def test_preflight_with_several_problems(made: Lab, tmp_path: Path) -> None:
    hosts = by_name(made, port=2222)
    hosts["n3"] = replace(hosts["n3"], port=2223)
    said = refusal(hosts).split("; ")
    assert [sentence.partition(":")[0] for sentence in said] == ["n1", "n3"]


def path_of(program: str) -> str:
    found = shutil.which(program, path=PATH)
    assert found is not None
    return os.path.realpath(found)


@asynccontextmanager
async def without(program: str, there: Connection) -> AsyncIterator[None]:
    """For as long it cannot be run on that host."""
    path = path_of(program)
    await there.run(["mount", "--bind", "/dev/null", path])
    try:
        yield
    finally:
        await there.run(["umount", path])


@pytest.mark.needs("iptables", "mkfs.ext4", "cc", "tc")
@pytest.mark.parametrize(
    ("program", "faults", "sentence"),
    [
        ("iptables", ("partition",), "n2: iptables is missing: apt-get install iptables"),
        ("python3", (), "n2: python3 is missing: apt-get install python3"),
        ("mkfs.ext4", ("power",), "n2: mkfs.ext4 is missing: apt-get install e2fsprogs"),
        ("cc", ("clock",), "n2: cc is missing: apt-get install gcc libc6-dev"),
        ("tc", ("packets:rate",), "n2: tc is missing: apt-get install iproute2"),
    ],
)
def test_preflight_with_missing_program(
    made: Lab, program: str, faults: tuple[str, ...], sentence: str
) -> None:
    async def act(connections: dict[str, Connection]) -> None:
        async with without(program, connections["n2"]):
            with pytest.raises(ClusterError) as refused:
                await preflight(needs(*faults), connections)
            assert str(refused.value) == sentence
            if faults:
                await preflight(needs("kill", "pause"), connections)

    with_hosts({"n2": made.hosts[1]}, act)


HOLD = """
import fcntl, json, os, time
lock = os.open("/srv/stormcellar/hand.lock", os.O_RDWR | os.O_CREAT)
fcntl.flock(lock, fcntl.LOCK_EX)
os.write(lock, json.dumps({"holder": [os.getpid(), 1, "another boot"]}).encode())
time.sleep(600)
"""


def test_examination_during_other_run(made: Lab) -> None:
    held: list[CheckRow] = []

    async def act(connections: dict[str, Connection]) -> None:
        there = connections["n3"]
        await there.run(["mkdir", "-p", "/srv/stormcellar"])
        entry = json.dumps({"n": 1, "kind": "iptables", "args": {}}).encode()
        await there.run(["tee", "/srv/stormcellar/undo.jsonl"], stdin=entry + b"\n")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(there.run, ["python3", "-c", HOLD])
            while not any(row.state == "missing" for row in held):
                held[:] = await examine({"n3": there}, needs("kill"), deep=True)
            nursery.cancel_scope.cancel()
        await there.run(["rm", "-r", "/srv/stormcellar"])

    with_hosts(by_name(made), act)
    told = {row.check: row for row in held}
    assert re.fullmatch(r"it is in use by another run \(process \d+ there\)", told["other run"].detail)
    assert told["leftovers"].detail == (
        "an entry of an earlier run (iptables): harness heal undoes it, or the next run"
    )
    assert [row.check for row in held if row.state == "missing"] == ["other run"]


def test_hosts_with_shared_kernel(made: Lab) -> None:
    rows = rows_of(by_name(made), CALM)
    machine = {row.where: row.detail for row in rows if row.check == "machine"}
    assert machine == dict.fromkeys(
        ("n1", "n2", "n3"), "a namespace of this machine, whose clock is left alone"
    )
    assert {row.state for row in rows if row.check == "clock offset"} == {"ok"}


def test_own_machine_as_host(made: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing of the machine may listen in a test, so a host of the lab is taken for it."""
    said: list[str] = []
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()

    async def act(connections: dict[str, Connection]) -> None:
        kernel = (await connections["n1"].run(["readlink", "/proc/self/ns/net"])).text
        monkeypatch.setattr(
            "stormcellar.harness.cluster.doctor.examine.this_machine", lambda: Machine(boot, kernel)
        )
        with pytest.raises(ClusterError) as refused:
            await preflight((), connections)
        said.append(str(refused.value))

    with_hosts(by_name(made), act)
    assert said == [
        "n1: it is the machine that the harness runs on, and would be broken, too: use harness run --cluster "
        "netns, or another host"
    ]


def test_doctor_command_exit_codes(made: Lab, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["doctor", "--cluster", "netns", "--lab", NAME]
    assert cli.main([*words, "--nodes", "n1,n3", "--json"]) == 0
    said = json.loads(capsys.readouterr().out)
    assert said["ok"] is True
    assert {row["where"] for row in said["checks"]} == {"here", "n1", "n3"}

    async def act(connections: dict[str, Connection]) -> None:
        async with without("iptables", connections["n2"]):
            assert await trio.to_thread.run_sync(cli.main, words) == 255

    with_hosts({"n2": made.hosts[1]}, act)
    told = capsys.readouterr().out
    assert "iptables is missing" in told
    assert "apt-get install iptables" in told
    assert "1 missing" in told


@pytest.mark.parametrize(("system", "is_checked"), [("store", True), ("store-redis", True), (LEDGER, False)])
def test_only_store_needs_our_python(made, capsys, system, is_checked):
    cli.main(["doctor", "--cluster", "netns", "--lab", NAME, "--nodes", "n1", "--system", system, "--json"])
    checks = [row["check"] for row in json.loads(capsys.readouterr().out)["checks"]]
    assert "python3" in checks
    assert ("store" in checks) == is_checked


def test_programs_of_database_on_hosts(made: Lab) -> None:
    database = SimpleNamespace(packages=(), programs=("sh", "no-such-program"))
    found: list[CheckRow] = []

    async def act(connections: dict[str, Connection]) -> None:
        found.extend(await examine_hosts(database, connections, installs=True))

    with_hosts({"n2": made.hosts[1], "n9": replace(made.hosts[1], name="n9", port=2222)}, act)
    assert [(row.where, row.state) for row in found] == [("n2", "missing"), ("n9", "missing")]
    assert found[0].detail == "no-such-program missing"


def test_hosts_file_with_duplicate_name(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "hosts"
    file.write_text("10.77.0.1 name=n1\n10.77.0.2 name=n1\n")
    assert cli.main(["doctor", "--cluster", "ssh", "--nodes-file", str(file)]) == 254
    told = capsys.readouterr()
    assert told == ("", f"harness: {file}, line 2: there is already a host n1\n")


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (["--cluster", "ssh"], "--cluster ssh needs --nodes-file FILE, which names its hosts"),
        (["--lab", "LAB"], "--lab LAB is only for --cluster netns or vagrant, and this is sim"),
        (["--faults", "kill,tornado"], "--faults: the fault 'tornado' is unknown; there are partition,"),
        (
            ["--faults", "kill:one,files:flip"],
            "--faults: cluster sim does not support the fault files; it supports partition,",
        ),
        (
            ["--cluster", "local", "--faults", "clock"],
            "--faults: cluster local does not support the fault clock; it supports",
        ),
        (["--cluster", "netns", "--lab", "LAB", "--nodes", "n9"], "--nodes: there is no host 'n9'; the"),
        (["--cluster", "netns", "--lab", "LAB", "--nodes", "4"], "--nodes is 4; allowed: 1 to 3"),
    ],
)
def test_doctor_with_invalid_arguments(
    made: Lab, words: list[str], sentence: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """`LAB` stands for the lab's name, which differs between the processes of a run."""
    assert cli.main(["doctor", *(NAME if word == "LAB" else word for word in words)]) == 254
    assert capsys.readouterr().err.startswith(f"harness: {sentence.replace('LAB', NAME)}")
