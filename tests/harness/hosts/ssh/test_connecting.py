"""Connecting to hosts, refusing them, and replacing lost connections."""

from __future__ import annotations

import shutil
import socket
import subprocess
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio

from stormcellar.harness.hosts.netns.keys import new_key_pair
from stormcellar.harness.hosts.ssh import connection as connections
from stormcellar.harness.hosts.ssh import identities, transport
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.errors import (
    ConnectionLost,
    HostKeyError,
    LoginRefused,
    Unreachable,
)
from tests.support.remote import Sleeper, play, refusal
from tests.support.sshd import PASSWORD, Sshd, write_secret

pytestmark = [pytest.mark.real, pytest.mark.needs("sshd")]


@pytest.mark.parametrize("is_behind_jump_host", [False, True])
def test_lost_connection_is_replaced(own_sshd: Sshd, sshd: Sshd, is_behind_jump_host: bool) -> None:
    sleeper = Sleeper()

    async def interrupted(connection: Connection) -> None:
        with pytest.raises(ConnectionLost, match=r"n1: the connection ended while sh -c .* was running"):
            await connection.run(sleeper.argv, timeout_s=3)

    async def scene(connection: Connection) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(interrupted, connection)
            await sleeper.until(2)
            assert own_sshd.cut_connections() == 1
        assert (await connection.run(["echo", "again"])).text == "again"

    gate = replace(own_sshd.host, name="gate")
    play(sshd.host_with(via=gate) if is_behind_jump_host else own_sshd.host, scene)


def test_reconnect_to_restarted_host(own_sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        await connection.connect()
        own_sshd.stop()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(connection.run, ["true"], timeout_s=5))
            await trio.sleep(0.2)  # some tries are refused
            await trio.to_thread.run_sync(own_sshd.start)

    play(own_sshd.host, scene)


def test_reconnect_limit(own_sshd: Sshd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "RECONNECT_S", 0.5)

    async def scene(connection: Connection) -> None:
        await connection.connect()
        own_sshd.stop()
        with pytest.raises(Unreachable, match=r"n1: 127.0.0.1 port .* does not answer: Connection refused"):
            await connection.run(["true"])

    play(own_sshd.host, scene)


def test_first_connection_is_tried_once(sshd: Sshd) -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))  # and no process listens
        began = time.monotonic()
        said = refusal(sshd.host_with(port=unused.getsockname()[1]), Unreachable)
    assert "does not answer: Connection refused" in said
    assert time.monotonic() - began < 5


def test_connect_to_silent_port(sshd: Sshd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport.connect, "__defaults__", (0.5,))
    with socket.create_server(("127.0.0.1", 0)) as silent:
        said = refusal(sshd.host_with(port=silent.getsockname()[1]), Unreachable)
    assert "did not complete the SSH handshake" in said


def test_unknown_host_key_is_refused(sshd: Sshd, tmp_path: Path) -> None:
    said = refusal(sshd.host_with(known_hosts=(tmp_path / "none",)), HostKeyError)
    command = said.partition("accept it with ")[2]
    subprocess.run(["sh", "-c", command], check=True)
    assert (tmp_path / "none").read_text() == f"[127.0.0.1]:{sshd.port} {sshd.host_key.public}\n"


def test_host_key_by_alias(own_sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        await connection.connect()

    own_sshd.known_hosts.write_text(f"store-1 {own_sshd.host_key.public}\n")
    play(own_sshd.host_with(known_as="store-1"), scene)
    own_sshd.tell(own_sshd.host_key)  # by its place
    said = refusal(own_sshd.host_with(known_as="store-1"), HostKeyError)
    assert said.endswith(f"accept it with echo 'store-1 {own_sshd.host_key.public}' >>{own_sshd.known_hosts}")


def test_unreadable_known_hosts_file(sshd: Sshd, tmp_path: Path) -> None:
    files = (tmp_path, sshd.known_hosts)

    async def scene(connection: Connection) -> None:
        await connection.connect()

    play(sshd.host_with(known_hosts=files), scene)
    assert f"({tmp_path} cannot be read: " in refusal(sshd.host_with(known_hosts=files[:1]), HostKeyError)


def test_unreachable_behind_proxies(sshd: Sshd) -> None:
    far = sshd.host_with(port=1, via=replace(sshd.host, name="gate"))
    assert "port 1 does not answer the jump host gate: Connect failed" in refusal(far, Unreachable)
    refused = replace(sshd.host, name="gate", keys=())
    assert "n1: jump host gate: login refused" in refusal(sshd.host_with(via=refused), LoginRefused)
    said = refusal(sshd.host_with(proxy_command="echo no way >&2"), Unreachable)
    assert f"ProxyCommand does not reach 127.0.0.1 port {sshd.port}: no way" in said


def test_revoked_host_key_is_named(own_sshd: Sshd) -> None:
    with own_sshd.known_hosts.open("a") as known:
        known.write(f"@revoked * {own_sshd.host_key.public}\n")
    said = refusal(own_sshd.host, HostKeyError)
    assert said.endswith(f"is revoked for [127.0.0.1]:{own_sshd.port} in {own_sshd.known_hosts}")


def test_changed_host_key_on_reconnect(own_sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        await connection.connect()
        own_sshd.stop()
        own_sshd.give_new_host_key()
        own_sshd.start()
        with pytest.raises(HostKeyError, match="the host was reinstalled, or this is another host"):
            await connection.run(["true"])

    play(own_sshd.host, scene)


def test_accept_any_host_key(sshd: Sshd, tmp_path: Path) -> None:
    async def scene(connection: Connection) -> None:
        assert (await connection.run(["echo", "in"])).text == "in"

    play(sshd.host_with(known_hosts=(), host_keys="any"), scene)


def test_wrong_key_is_named(sshd: Sshd, tmp_path: Path) -> None:
    write_secret(tmp_path / "other", new_key_pair().private)
    write_secret(tmp_path / "rubbish", "no key\n")
    host = sshd.host_with(keys=(tmp_path / "other",))
    assert f"login refused for {host.user} with the key {tmp_path}/other" in refusal(host, LoginRefused)
    assert "has no usable private key" in refusal(sshd.host_with(keys=(tmp_path / "rubbish",)), LoginRefused)
    assert "cannot be read: No such file" in refusal(sshd.host_with(keys=(tmp_path / "none",)), LoginRefused)
    assert "no key, no agent and no password" in refusal(sshd.host_with(keys=()), LoginRefused)


def test_unusable_key_is_skipped(sshd: Sshd, tmp_path: Path) -> None:
    async def scene(connection: Connection) -> None:
        await connection.connect()

    play(sshd.host_with(keys=(tmp_path / "none", sshd.identity)), scene)


def test_password_is_never_shown(sshd: Sshd) -> None:
    host = sshd.host_with(keys=(), password="hush-hush")
    assert "with the password" in refusal(host, LoginRefused)
    assert "hush" not in refusal(host, LoginRefused) + repr(host)


@pytest.mark.needs("root")
def test_right_password_lets_in(sshd: Sshd) -> None:
    async def scene(connection: Connection) -> None:
        assert (await connection.run(["id", "-un"])).text == "plain"

    play(sshd.host_with(user="plain", keys=(), password=PASSWORD), scene)


@pytest.mark.needs("ssh-agent", "ssh-add", "ssh-keygen")
def test_keys_of_ssh_agent(sshd: Sshd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = str(tmp_path / "agent")
    locked = tmp_path / "locked"  # by a passphrase, which the agent has received
    shutil.copy(sshd.identity, locked)
    subprocess.run(["ssh-keygen", "-q", "-p", "-N", "hush", "-f", str(locked)], check=True)
    said = refusal(sshd.host_with(keys=(locked,)), LoginRefused)
    assert said.endswith(f"""{locked} (it has a passphrase: run eval "$(ssh-agent)"; ssh-add {locked})""")
    with subprocess.Popen(["ssh-agent", "-D", "-a", path], stdout=subprocess.DEVNULL) as agent:
        try:
            monkeypatch.setenv("SSH_AUTH_SOCK", path)
            while subprocess.run(["ssh-add", "-q", str(sshd.identity)], stderr=subprocess.DEVNULL).returncode:
                assert agent.poll() is None

            async def scene(connection: Connection) -> None:
                assert (await connection.run(["echo", "in"])).text == "in"

            play(sshd.host_with(keys=(), agent=True), scene)
            play(sshd.host_with(keys=(tmp_path / "none", locked), agent=True), scene)
            monkeypatch.delenv("SSH_AUTH_SOCK")
            play(sshd.host_with(keys=(), agent=Path(path)), scene)
        finally:
            agent.kill()


def test_unreachable_ssh_agent(sshd: Sshd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    said = refusal(sshd.host_with(keys=(), agent=tmp_path / "none"), LoginRefused)
    assert said.endswith(f"with the agent at {tmp_path}/none (No such file or directory)")
    monkeypatch.setattr(identities, "AGENT_LIMIT_S", 0.05)
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(str(tmp_path / "silent"))
        silent.listen()
        said = refusal(sshd.host_with(keys=(), agent=tmp_path / "silent"), LoginRefused)
    assert said.endswith(f"with the agent at {tmp_path}/silent (timed out)")


@pytest.mark.needs("ssh-keygen")
def test_key_with_and_without_certificate(own_sshd: Sshd, tmp_path: Path) -> None:
    ca, signed = new_key_pair(), tmp_path / "signed"
    for path, pair in ((tmp_path / "ca", ca), (signed, new_key_pair()), (tmp_path / "other", new_key_pair())):
        write_secret(path, pair.private)
        path.with_suffix(".pub").write_text(pair.public)
    with (own_sshd.directory / "authorized_keys").open("a") as known:
        known.write(f"cert-authority {ca.public}\n")
    own_sshd.stop()
    own_sshd.start()

    async def scene(connection: Connection) -> None:
        await connection.connect()

    def certify(ca: str, public: Path) -> None:
        words = ["ssh-keygen", "-q", "-s", str(tmp_path / ca), "-I", "it", "-n", own_sshd.host.user]
        subprocess.run([*words, str(public)], check=True)

    host = own_sshd.host_with(keys=(signed,))
    assert refusal(host, LoginRefused).endswith(f"with the key {signed}")
    certify("ca", signed.with_suffix(".pub"))
    play(host, scene)
    own_sshd.identity.with_suffix(".pub").write_text(
        (own_sshd.directory / "authorized_keys").read_text().partition("\n")[0]
    )
    certify("other", own_sshd.identity.with_suffix(".pub"))
    play(own_sshd.host, scene)
