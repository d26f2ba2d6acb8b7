"""The program `ssh` and the harness get into the same hosts with the same configuration."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from shutil import copy
from typing import Final, NamedTuple

import pytest

from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.errors import HostKeyError, HostsFileError, LoginRefused, RemoteError
from stormcellar.harness.hosts.ssh.hosts_file import read_hosts
from tests.support.remote import play
from tests.support.sshd import USER, Sshd, sshd_in

pytestmark = [
    pytest.mark.real,
    pytest.mark.needs("sshd", "ssh", "ssh-keygen", "ssh-agent", "ssh-add"),
]
KINDS: Final = {"rsa": "2048", "ecdsa": "384", "ed25519": "256"}
FORMS: Final = ("RFC4716", "PEM", "PKCS8")


class Lab(NamedTuple):
    """`keys` has user and host keys; `gate` is a second server, with another host key and user key."""

    target: Sshd
    gate: Sshd
    keys: Path
    agent: Path

    def text(self, template: str) -> str:
        """Replaces <NAME> by a value and <FILE.pub> by a public key."""
        values = {"port": self.target.port, "gate": self.gate.port, "keys": self.keys, "agent": self.agent}
        values |= {"user": USER}
        for name, value in values.items():
            template = template.replace(f"<{name}>", str(value))
        for file in self.keys.glob("*.pub"):
            template = template.replace(f"<{file.name}>", " ".join(file.read_text().split()[:2]))
        return template


def keygen(*words: object) -> None:
    subprocess.run(["ssh-keygen", "-q", *map(str, words)], check=True, stdin=subprocess.DEVNULL)


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    keys = tmp_path_factory.mktemp("keys")
    for kind, bits in KINDS.items():
        keygen("-t", kind, "-b", bits, "-N", "", "-f", keys / kind)
        for form in FORMS:
            for end in ("", ".pub"):
                copy(f"{keys}/{kind}{end}", f"{keys}/{kind}-{form}{end}")
            keygen("-p", "-P", "", "-N", "", "-m", form, "-f", keys / f"{kind}-{form}")
    for end in ("", ".pub"):
        copy(f"{keys}/rsa{end}", f"{keys}/host-rsa{end}")
    for name in ("host", "ca", "other-ca", "gate", "in-agent", "stranger", "user"):
        keygen("-t", "ed25519", "-N", "", "-f", keys / name)
    keygen("-t", "ed25519", "-N", "hush", "-f", keys / "locked")
    keygen("-s", keys / "ca", "-h", "-I", "it", "-n", "db1,127.0.0.1", keys / "host.pub")
    keygen("-s", keys / "ca", "-I", "it", "-n", USER, keys / "user.pub")
    for name in ("host", "stranger"):
        keygen("-k", "-f", keys / f"{name}.krl", keys / f"{name}.pub")
    accepted = [key for key in keys.glob("*-*.pub") if "cert" not in key.name] + [keys / "locked.pub"]
    with (
        sshd_in(tmp_path_factory.mktemp("gate")) as gate,
        sshd_in(tmp_path_factory.mktemp("target")) as target,
    ):
        target.stop()
        (target.directory / "authorized_keys").write_text(
            "".join(key.read_text() for key in accepted) + f"cert-authority {(keys / 'ca.pub').read_text()}"
        )
        (target.directory / "host_key").write_bytes((keys / "host").read_bytes())
        target.settings = f"HostKey {keys}/host-rsa\nHostCertificate {keys}/host-cert.pub\n"
        target.start()
        (keys / "to-gate").write_bytes(gate.identity.read_bytes())
        (keys / "to-gate").chmod(0o600)
        (keys / "gate.pub").write_text(gate.host_key.public)
        yield Lab(target, gate, keys, keys / "agent")


@pytest.fixture(scope="module")
def agent(lab: Lab) -> Iterator[None]:
    with subprocess.Popen(["ssh-agent", "-D", "-a", str(lab.agent)], stdout=subprocess.DEVNULL) as process:
        try:
            environment = os.environ | {"SSH_AUTH_SOCK": str(lab.agent)}
            plain = lab.keys / "unlocked"
            plain.write_bytes((lab.keys / "locked").read_bytes())
            plain.chmod(0o600)
            keygen("-p", "-P", "hush", "-N", "", "-f", plain)
            words = ["ssh-add", "-q", str(plain), str(lab.keys / "in-agent")]
            while subprocess.run(words, env=environment, capture_output=True, check=False).returncode:
                assert process.poll() is None
            yield
        finally:
            process.kill()
            lab.agent.unlink(missing_ok=True)


def by_ssh(config: Path, name: str) -> str:
    words = ["ssh", "-F", str(config), "-o", "BatchMode=yes", name, "echo in"]
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    for outcome, sentence in (
        ("login", "Permission denied"),
        ("key", "Host key verification failed"),
        ("config", "configuration option"),
    ):
        if done.returncode and sentence in done.stderr:
            return outcome
    return done.stdout.strip() or done.stderr


def by_harness(config: Path, name: str) -> str:
    async def scene(connection: Connection) -> None:
        assert (await connection.run(["echo", "in"])).text == "in"

    try:
        play(next(host for host in read_hosts(config) if host.name == name), scene)
    except HostsFileError as error:
        return f"config {error}"
    except HostKeyError:
        return "key"
    except LoginRefused:
        return "login"
    except RemoteError as error:
        return str(error)
    return "in"


def both(lab: Lab, directory: Path, config: str, known: str) -> tuple[str, str]:
    """The outcomes of `ssh` and of the harness, which have the known_hosts files `known-1` and `known-2`."""
    outcomes = []
    for number, connect in enumerate((by_ssh, by_harness), 1):
        (directory / f"known-{number}").write_text(lab.text(known) + "\n")
        path = directory / f"config-{number}"
        settings = (
            "Host *\nHostName 127.0.0.1\nPort <port>\nGlobalKnownHostsFile /dev/null\nIdentityAgent none\n"
            f"UserKnownHostsFile {directory}/known-{number}\n"
        )
        if "IdentityFile" not in config.partition("Host ")[0]:
            settings += "IdentityFile <keys>/ed25519-PEM\n"
        path.write_text(lab.text(f"Host n1\n{config}\n{settings}"))
        outcomes.append(connect(path, "n1"))
    return outcomes[0], outcomes[1]


@pytest.mark.parametrize(
    ("known", "config", "outcome"),
    [
        ("[127.0.0.1]:<port> <host.pub>", "", "in"),
        ("[127.0.0.1]:<port> <host-rsa.pub>", "", "in"),
        ("[127.0.0.1]:<port> <stranger.pub>\n[127.0.0.1]:<port> <host.pub>", "", "in"),
        ("[127.0.0.1]:<port> <stranger.pub>", "", "key"),
        ("", "", "key"),
        ("127.0.0.1 <host.pub>", "", "in"),
        ("127.0.0.1 <stranger.pub>\n[127.0.0.1]:<port> <host.pub>", "", "in"),
        ("[127.0.0.*]:* <host.pub>", "", "in"),
        ("[127.?.0.1]:<port>,other <host.pub>", "", "in"),
        ("*,![127.0.0.1]:<port>,!127.0.0.1 <host.pub>", "", "key"),
        ("DB* <host.pub>", "HostKeyAlias db1", "in"),
        ("db[1] <host.pub>", "HostKeyAlias db1", "key"),
        ("@cert-authority db* <ca.pub>", "HostKeyAlias db1", "in"),
        ("@cert-authority * <ca.pub>", "", "in"),
        ("@cert-authority * <ca.pub>", "HostKeyAlias db2", "key"),
        ("@cert-authority * <other-ca.pub>", "", "key"),
        ("@cert-authority * <other-ca.pub>\n* <host.pub>", "", "in"),
        ("* <host.pub>\n@revoked * <host.pub>", "", "key"),
        ("* <host.pub>\n@revoked * <stranger.pub>", "", "in"),
        ("@cert-authority * <ca.pub>\n@revoked * <ca.pub>", "", "key"),
        ("@unknown * <host.pub>", "", "key"),
        ("nonsense\n* ssh-ed25519 AAAAA\n\n # note\n\t*\t<host.pub>\tcomment\r\n", "", "in"),
        ("* <host.pub>", "StrictHostKeyChecking yes", "in"),
        ("", "StrictHostKeyChecking yes", "key"),
        *[
            ("* <host.pub>", f"StrictHostKeyChecking no\nRevokedHostKeys <keys>/{name}", outcome)
            for name, outcome in (("host.pub", "key"), ("ca.pub", "key"), ("gate.pub", "in"), ("none", "key"))
        ],
        ("* <host.pub>", "RevokedHostKeys <keys>/host.krl", "key"),
        ("* <host.pub>", "RevokedHostKeys <keys>/stranger.krl", "in"),
        ("", "StrictHostKeyChecking accept-new", "in"),
        ("", "StrictHostKeyChecking accept-new\nHashKnownHosts yes", "in"),
        ("other <host.pub>", "StrictHostKeyChecking accept-new\nHostKeyAlias db7", "in"),
        ("* <stranger.pub>", "StrictHostKeyChecking accept-new", "key"),
        ("* <stranger.pub>", "StrictHostKeyChecking no", "in"),
        ("@revoked * <host.pub>", "StrictHostKeyChecking accept-new", "key"),
    ],
)
def test_same_trust_in_host_keys(lab: Lab, tmp_path: Path, known: str, config: str, outcome: str) -> None:
    assert both(lab, tmp_path, config, known) == (outcome, outcome)
    if "accept-new" in config and "Hash" not in config:
        assert (tmp_path / "known-1").read_text() == (tmp_path / "known-2").read_text()
    if "accept-new" in config and outcome == "in":
        assert by_harness(tmp_path / "config-1", "n1") == by_ssh(tmp_path / "config-2", "n1") == "in"


@pytest.mark.usefixtures("agent")
@pytest.mark.parametrize(
    ("config", "outcome"),
    [
        *[
            (f"IdentityFile <keys>/{kind}-{form}", "in")
            for kind in KINDS
            for form in ("RFC4716", "PEM", "PKCS8")
        ],
        ("IdentityFile <keys>/stranger", "login"),
        ("IdentityFile <keys>/locked", "login"),
        ("IdentityFile <keys>/locked\nIdentityAgent <agent>", "in"),
        ("IdentityFile <keys>/locked\nIdentityAgent <agent>\nIdentitiesOnly yes", "in"),
        ("IdentityFile <keys>/locked.pub\nIdentityAgent <agent>\nIdentitiesOnly yes", "in"),
        ("IdentityFile <keys>/in-agent.pub\nIdentityAgent <agent>\nIdentitiesOnly yes", "in"),
        ("IdentityFile <keys>/stranger\nIdentityAgent <agent>\nIdentitiesOnly yes", "login"),
        ("IdentityFile <keys>/stranger\nIdentityAgent <agent>", "in"),
        ("IdentityFile none\nIdentityAgent <agent>", "in"),
        ("IdentityFile <keys>/user", "in"),
        ("IdentityFile <keys>/none\nCertificateFile <keys>/user-cert.pub", "login"),
    ],
)
def test_same_keys_are_offered(lab: Lab, tmp_path: Path, config: str, outcome: str) -> None:
    assert both(lab, tmp_path, config, "* <host.pub>") == (outcome, outcome)


GATE: Final = (
    "\nHost gate*\nHostName 127.0.0.1\nPort <gate>\nIdentityFile <keys>/to-gate\nHostKeyAlias gate\n"
    "UserKnownHostsFile <keys>/known-gate\nMatch all\n"
)


@pytest.mark.parametrize(
    ("config", "outcome"),
    [
        ("ProxyJump gate", "in"),
        ("ProxyJump <user>@gate:<gate>,ssh://gate2", "in"),
        ("ProxyJump gate,gate2,gate3", "in"),
        ("ProxyJump none", "in"),
        ("ProxyCommand ssh -F <keys>/gate-config -W %h:%p gate", "in"),
        ("ProxyCommand bash -c 'exec 3<>/dev/tcp/%h/%p; cat <&3 & cat >&3'", "in"),
    ],
)
def test_same_way_to_hosts(lab: Lab, tmp_path: Path, config: str, outcome: str) -> None:
    (lab.keys / "known-gate").write_text(lab.text("gate <gate.pub>\n"))
    (lab.keys / "gate-config").write_text(lab.text(GATE))
    assert both(lab, tmp_path, config + GATE, "[127.0.0.1]:<port> <host.pub>") == (outcome, outcome)
