from __future__ import annotations

import os
import pwd
import shutil
import subprocess
from pathlib import Path

import pytest

from stormcellar.harness.hosts.ssh import openssh_config
from stormcellar.harness.hosts.ssh.errors import HostsFileError
from stormcellar.harness.hosts.ssh.home import home
from stormcellar.harness.hosts.ssh.hosts_file import read_hosts

VAGRANT = """Host n1
  HostName 127.0.0.1
  User vagrant
  Port 2222
  UserKnownHostsFile /dev/null
  StrictHostKeyChecking no
  PasswordAuthentication no
  IdentityFile "/home/me/my lab/private_key"
  IdentitiesOnly yes
  LogLevel FATAL

Host n2
  HostName 127.0.0.1
  User vagrant
  Port 2200
  StrictHostKeyChecking no
"""


@pytest.fixture(params=[pytest.param("ssh", marks=pytest.mark.needs("ssh")), "paramiko"])
def program(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Resolves the settings of an OpenSSH configuration."""
    found = shutil.which("ssh") if request.param == "ssh" else None
    monkeypatch.setattr(openssh_config.shutil, "which", lambda _: found)
    return str(request.param)


def file_of(tmp_path: Path, text: str) -> Path:
    path = tmp_path / "hosts"
    path.write_text(text)
    return path


def test_own_format_with_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LAB_PASSWORD", "hush")
    text = (
        "# the lab\n\n"
        "vagrant@10.0.0.11:2222 name=n1 key='/a b/key' known_hosts=/k host_keys=any  # first\n"
        "10.0.0.12 password_env=LAB_PASSWORD\n"
        "me@[::1]:23 name=n3 key=/a#b\n"
    )
    first, second, third = read_hosts(file_of(tmp_path, text))
    assert (first.name, first.address, first.port, first.user) == ("n1", "10.0.0.11", 2222, "vagrant")
    assert first.keys == (Path("/a b/key"),)
    assert first.known_hosts == (Path("/k"),)
    assert first.host_keys == "any"
    assert (second.name, second.port, second.password, second.host_keys) == (
        "10.0.0.12",
        22,
        "hush",
        "strict",
    )
    assert "hush" not in repr(second)
    assert (third.address, third.port, third.keys) == ("::1", 23, (Path("/a#b"),))


@pytest.mark.real
@pytest.mark.usefixtures("program")
def test_output_of_vagrant_ssh_config(tmp_path: Path) -> None:
    first, second = read_hosts(file_of(tmp_path, VAGRANT))
    assert (first.name, first.address, first.port, first.user) == ("n1", "127.0.0.1", 2222, "vagrant")
    assert first.keys == (Path("/home/me/my lab/private_key"),)
    assert first.host_keys == "any"
    assert first.only_named_keys
    assert (second.name, second.port, second.only_named_keys) == ("n2", 2200, False)


@pytest.mark.real
@pytest.mark.usefixtures("program")
def test_openssh_patterns_and_defaults(tmp_path: Path) -> None:
    text = "Host db-*\n  User ops\n\nHost web db-1\n  HostName %h.example.org\n\nHost *\n  Port 2022\n"
    hosts = read_hosts(file_of(tmp_path, text))
    assert [(host.name, host.address, host.port) for host in hosts] == [
        ("web", "web.example.org", 2022),
        ("db-1", "db-1.example.org", 2022),
    ]
    assert hosts[1].user == "ops"
    assert hosts[0].host_keys == "strict"


@pytest.mark.real
@pytest.mark.usefixtures("program")
def test_same_settings_as_openssh(tmp_path: Path) -> None:
    text = (
        'Host n1 "n2" # don\'t worry\n  HostName "%h.example.org"  # both\n  ProxyCommand none\n'
        f"  ProxyJump none\n  IdentityFile {tmp_path}/none\n  IdentityFile {tmp_path}/hosts\n"
        "Host n3\n  IdentityFile none\n  UserKnownHostsFile /a ~/b\n  StrictHostKeyChecking accept-new\n"
    )
    hosts = read_hosts(file_of(tmp_path, text))
    assert [host.address for host in hosts] == ["n1.example.org", "n2.example.org", "n3"]
    assert hosts[0].keys == (tmp_path / "hosts",)
    assert hosts[2].keys == ()
    assert [host.host_keys for host in hosts] == ["strict", "strict", "accept-new"]
    assert hosts[2].known_hosts[:3] == (Path("/a"), home() / "b", Path("/etc/ssh/ssh_known_hosts"))


@pytest.mark.real
@pytest.mark.usefixtures("program")
def test_host_key_alias_and_agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SOCKETS", "/run/me")
    text = (
        "Host n1\n  HostKeyAlias Store-1\n  IdentityAgent none\nHost n2\n  IdentityAgent ~/agent\n"
        "Host n3\n  IdentityAgent SSH_AUTH_SOCK\n  CertificateFile /c\n"
        "Host n4\n  IdentityAgent ${SOCKETS}/agent\nHost n5\n  IdentityAgent /a\n  IdentitiesOnly yes\n"
    )
    hosts = read_hosts(file_of(tmp_path, text))
    assert [host.known_as for host in hosts] == ["store-1", "", "", "", ""]  # small, as OpenSSH has it
    assert [host.agent for host in hosts] == [
        False,
        home() / "agent",
        True,
        Path("/run/me/agent"),
        Path("/a"),
    ]
    assert [host.certificates for host in hosts] == [(), (), (Path("/c"),), (), ()]


@pytest.mark.real
def test_home_ignores_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, program: str) -> None:
    """As with `sudo`, which may keep the variable of another user."""
    monkeypatch.setenv("HOME", str(tmp_path))
    user = Path(pwd.getpwuid(os.getuid()).pw_dir)
    settings = "IdentityFile ~/a\n  IdentityFile %d/b\n  UserKnownHostsFile ~/c\n"
    (host,) = read_hosts(file_of(tmp_path, f"Host n1\n  {settings}"))
    assert (host.keys, host.known_hosts[0]) == ((user / "a", user / "b"), user / "c")
    (host,) = read_hosts(file_of(tmp_path, "n1 key=~/a known_hosts=~/c\n"))
    assert (host.keys, host.known_hosts) == ((user / "a",), (user / "c",))


@pytest.mark.real
@pytest.mark.needs("ssh")
def test_include_and_match(tmp_path: Path) -> None:
    for name in ("a", "b"):
        (tmp_path / f"{name}.conf").write_text(f"Host {name}\n  Port 1\n")
    text = (
        f"Include {tmp_path}/*.conf {tmp_path}/none\nMatch host b exec true\n  HostName other\n"
        "Host c c.example.org\n  HostName c.example.org\nHost c *\n  Port 2\n"
    )
    hosts = read_hosts(file_of(tmp_path, text))
    assert [(host.name, host.address, host.port) for host in hosts] == [
        ("c", "c.example.org", 2),
    ]
    hosts = read_hosts(file_of(tmp_path, text.partition("Host c")[0]))
    assert [(host.name, host.address, host.port) for host in hosts] == [("a", "a", 1), ("b", "other", 1)]


@pytest.mark.real
@pytest.mark.usefixtures("program")
def test_jump_hosts(tmp_path: Path) -> None:
    text = (
        "Host gate\n  HostName 10.0.0.1\n  User ops\nHost n1\n  ProxyJump gate\n  HostName db\n"
        "Host n2\n  ProxyJump me@[::1]:23,ssh://gate:24\n  HostName db\n"
        "Host n3\n  ProxyJump other\n  HostName db\n"
    )
    hosts = read_hosts(file_of(tmp_path, text))
    assert [host.name for host in hosts] == [
        "n1",
        "n2",
        "n3",
    ]  # a fault on a jump host would cut off the others
    assert [[(gate.user, gate.address, gate.port) for gate in host.jump_hosts] for host in hosts[:2]] == [
        [("ops", "10.0.0.1", 22)],
        [("ops", "10.0.0.1", 24), ("me", "::1", 23)],
    ]


@pytest.mark.real
@pytest.mark.needs("ssh")
def test_output_of_ssh_g(tmp_path: Path, program: str) -> None:
    config = file_of(tmp_path, f"{VAGRANT}  ProxyJump gate\n")
    printed = [
        subprocess.run(
            ["ssh", "-G", "-F", str(config), name], capture_output=True, text=True, check=True
        ).stdout
        for name in ("n1", "n2")
    ]
    expected = read_hosts(config)
    assert read_hosts(file_of(tmp_path, "".join(printed))) == expected
    without_name = printed[0].partition("\n")[2]  # as older versions print it
    assert read_hosts(file_of(tmp_path, without_name))[0].address == expected[0].address


@pytest.mark.real
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("start", ["", "\ufeff"])
def test_file_with_bom_and_crlf(tmp_path: Path, start: str, end: str) -> None:
    for line in ("me@a name=n1 # \u2028n2", "Host n1 # \u2028\n HostName a\n User me"):
        path = tmp_path / "hosts"
        text = f"{start}{line}\n".replace("\n", end)
        for encoding in ("utf-8", "utf-16"):  # PowerShell's > writes the latter
            path.write_bytes(text.removeprefix("\ufeff" * (encoding == "utf-16")).encode(encoding))
            (host,) = read_hosts(path)
            assert (host.name, host.address, host.user) == ("n1", "a", "me")


@pytest.mark.real
def test_forms_of_keywords(tmp_path: Path) -> None:
    text = 'HOST = n1\n\tHOSTNAME="10.0.0.1"\r\n\tpOrT=23\n\xa0 User = "me"\n IdentityFile /k  \n'
    (host,) = read_hosts(file_of(tmp_path, text))
    assert (host.name, host.address, host.port, host.user) == ("n1", "10.0.0.1", 23, "me")
    assert host.keys == (Path("/k"),)


@pytest.mark.real
@pytest.mark.needs("ssh")
@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "names no host"),
        ("::1 name=n1\n", "line 1: '::1' is not of the form user@address:port (IPv6: user@[address]:port)"),
        ("[::1]:22\n", "line 1: '::1' is not a valid host name: add a name, as in name=n1"),
        ("ssh://me@a\n", "line 1: 'ssh://me' is not a valid user"),
        ("-oProxyCommand=x name=n1\n", "line 1: '-oProxyCommand=x' is not a valid address"),
        ("a:٢٢\n", "line 1: 'a:٢٢' is not of the form"),
        ("a key=~no-such-user/x\n", "line 1: ~no-such-user/x: unknown home directory"),
        ("Host n1\n  HostName 'a b'\n", "line 1: 'a b' is not a valid address"),
        ("Host n1\n  User me\n\nHost 'n2\n", "line 4: "),
        ("a name=n1\nb name=n1\n", "line 2: there is already a host n1"),
        ("a name=n1\n\nroot@a:22 name=n2\n", "line 3: n2 has the same address as n1: a"),
        ("a b\n", "line 1: 'b' is not a setting: name=, key=, known_hosts=, host_keys=, password_env="),
        ("a key=\n", "line 1: 'key=' is not a setting"),
        ("a key=x key=y\n", "line 1: key= is there twice"),
        ("a name='\n", "line 1: No closing quotation"),
        ("a name=../x\n", "line 1: '../x' is not a valid host name"),
        ("a:b\n", "line 1: 'a:b' is not of the form user@address:port"),
        ("a:99999\n", "line 1: 99999 is not a port"),
        ("a host_keys=all\n", "line 1: host_keys=all is not supported"),
        ("a password_env=NO_SUCH_VARIABLE\n", "line 1: the environment variable NO_SUCH_VARIABLE is not set"),
        ("Host n1\n  gibberish\n", "line 2: "),
        ("\nHost n1\n  Port x\n", "line 3: Bad port 'x'"),
        (
            "Host n1\n  ProxyJump n1\n",
            "line 1: ",
        ),
        ("Host n1\n  HostName a;b\n  ProxyCommand nc %h 22\n", "line 1: "),
        ("Host n1\n  ProxyCommand nc %x 22\n", "line 1: ProxyCommand has %x"),
        ("Host *\n  User me\n", "names no host"),
    ],
)
def test_invalid_line_is_named(tmp_path: Path, text: str, said: str) -> None:
    path = file_of(tmp_path, text)
    with pytest.raises(HostsFileError) as refused:
        read_hosts(path)
    assert str(refused.value).startswith(str(path))
    assert said in str(refused.value)
    assert "\n" not in str(refused.value)


def test_missing_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(HostsFileError, match="nowhere cannot be read: No such file"):
        read_hosts(tmp_path / "nowhere")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("Host n1\n\nInclude more\n", "line 3: Include needs the program ssh"),
        ("Host n1\nMatch host n1 exec false\n", "line 2: Match host n1 exec needs the program ssh"),
        ("CanonicalizeHostname yes\nHost n1\n", "line 1: CanonicalizeHostname needs the program ssh"),
        ("Host n1\n  ProxyCommand nc %h\n", "line 2: ProxyCommand needs the program ssh"),
        ("Host n1\n  gibberish\n", ": Unparsable line gibberish"),
        ("Host n1\n  Port x\n", "line 1: 'x' is not a port"),
        (
            "Host n1\n  ProxyJump n1\n",
            "line 1: n1 has more than 8 jump hosts, or ProxyJump leads in a circle",
        ),
    ],
)
def test_configuration_without_ssh(
    tmp_path: Path, text: str, said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(openssh_config.shutil, "which", lambda _: None)
    with pytest.raises(HostsFileError) as refused:
        read_hosts(file_of(tmp_path, text))
    assert said in str(refused.value)


@pytest.mark.parametrize(
    "inventory",
    [
        "[postgres]\ndb1\ndb2\n",
        "; staging\r\ndb1\r\n[all:vars]\r\nansible_user=deploy\r\n",
        "db1 ansible_host=10.0.0.11 ansible_password=hunter22\n",
        "db[1:3].example.com\n",
        "all:\n  hosts:\n    db1:\n",
        "---\nplugin: amazon.aws.aws_ec2\n",
        '{"all": {"hosts": {"db1": {}}}}\n',
    ],
)
def test_ansible_inventory_is_refused(tmp_path: Path, inventory: str) -> None:
    (tmp_path / "hosts").write_text(inventory)
    with pytest.raises(HostsFileError, match="inventory of Ansible") as refusal:
        read_hosts(tmp_path / "hosts")
    assert "hunter22" not in str(refusal.value)
