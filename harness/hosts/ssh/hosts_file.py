"""Reads hosts from a file, in one of two formats.

Our own format has one host a line, with `#` for comments:

    vagrant@10.77.0.11:22 name=n1 key=~/.ssh/lab    # only the address is needed

`name` defaults to the address, the user to the current one, the port to 22. Settings: `name=`, `key=FILE`,
`known_hosts=FILE`, `host_keys=accept-new` (trust the first host key, and add it to that file),
`host_keys=any` (trust every host key) and `password_env=VARIABLE` (an environment variable with the
password). An IPv6 address with a port is written `[::1]:22`, and needs a name.

The other format is OpenSSH's (`openssh_config.py`), which `vagrant ssh-config` and `ssh -G` print, too. A
file with a line that starts with `Host` or `Include` has this format.

An inventory of Ansible is refused, because its logins may come from files and plugins that only Ansible
knows.

Without a named key, OpenSSH's default keys are tried.
"""

from __future__ import annotations

import getpass
import os
import re
import shlex
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final

from stormcellar.encoding import encoding_of
from stormcellar.harness.hosts.ssh.errors import HostsFileError, reason
from stormcellar.harness.hosts.ssh.home import without_tilde
from stormcellar.harness.hosts.ssh.host import NAME, PLACE, Host
from stormcellar.harness.hosts.ssh.openssh_config import file_named, is_openssh, openssh_hosts

SETTINGS: Final = ("name", "key", "known_hosts", "host_keys", "password_env")
_BEFORE_COMMENT: Final = re.compile(r"""(?:"[^"]*"|'[^']*'|[^"'#]|(?<=\S)#)*(?=(?<!\S)#)""")
_OF_ANSIBLE: Final = re.compile(
    r"""\s*(?:
        \[[A-Za-z_][\w.-]*(?::vars|:children)?\]\s*(?:;.*)?$  # a group
        | .*\sansible_\w+= | [\w.-]+\[\w+:\w+\]  # a variable, or a range of hosts
        | ---\s*$ | [\w.-]+:\s*$ | plugin:\s | \{  # YAML or JSON
    )""",
    re.VERBOSE,
)
_DEFAULT_KEYS: Final = ("id_ed25519", "id_ecdsa", "id_rsa")


def read_hosts(path: Path) -> tuple[Host, ...]:
    """Raises `HostsFileError` with the file and, if possible, the line."""
    try:
        data = path.read_bytes()
        text = data.decode(encoding_of(data))
    except (OSError, UnicodeDecodeError) as error:
        raise HostsFileError(f"{path} cannot be read: {reason(error)}") from None
    lines = [_without_comment(line) for line in re.split("\r\n?|\n", text.replace("\xa0", " "))]
    hosts = openssh_hosts(path, lines) if is_openssh(lines) else _ours(path, lines)
    if not hosts:
        raise HostsFileError(f"{path} names no host")
    return hosts


def _ours(path: Path, lines: list[str]) -> tuple[Host, ...]:
    hosts: list[Host] = []
    for number, line in enumerate(lines, 1):
        if _OF_ANSIBLE.match(line):
            raise HostsFileError(
                f"{path}, line {number}: this is an inventory of Ansible, whose groups and variables only "
                "Ansible can resolve; write a file with a line for each host, such as "
                "deploy@10.0.0.11 name=db1 key=~/.ssh/staging"
            )
    for number, line in enumerate(lines, 1):
        try:
            if words := shlex.split(line):
                hosts.append(_of_words(words[0], words[1:]))
                _check_last(hosts)
        except ValueError as error:
            raise HostsFileError(f"{path}, line {number}: {error}") from None
    return tuple(hosts)


def _check_last(hosts: list[Host]) -> None:
    """Raises `ValueError` if the last host is one of the others."""
    *others, host = hosts
    for other in others:
        if host.name == other.name:
            raise ValueError(f"there is already a host {host.name}")
        if host.place == other.place:
            raise ValueError(f"{host.name} has the same address as {other.name}: {host.address}")


def _of_words(place: str, words: list[str]) -> Host:
    match = PLACE.match(place)
    if match is None:
        raise ValueError(f"{place!r} is not of the form user@address:port (IPv6: user@[address]:port)")
    settings = {}
    for word in words:
        key, is_setting, value = word.partition("=")
        if not (is_setting and value and key in SETTINGS):
            raise ValueError(f"{word!r} is not a setting: {', '.join(f'{name}=' for name in SETTINGS)}")
        if key in settings:
            raise ValueError(f"{key}= is there twice")
        settings[key] = value
    address = match["v6"] or match["address"]
    if "name" not in settings and not NAME.match(address):
        raise ValueError(f"{address!r} is not a valid host name: add a name, as in name=n1")
    host = Host(
        name=settings.get("name", address),
        address=address,
        port=int(match["port"] or 22),
        user=match["user"] or getpass.getuser(),
        keys=(file_named(settings["key"]),) if "key" in settings else _default_keys(),
    )
    return _with_settings(host, settings)


def _with_settings(host: Host, settings: Mapping[str, str]) -> Host:
    if "known_hosts" in settings:
        host = replace(host, known_hosts=(file_named(settings["known_hosts"]),))
    match settings.get("host_keys"):
        case None:
            pass
        case "any" | "accept-new" as accepted:
            host = replace(host, host_keys=accepted)
        case other:
            raise ValueError(f"host_keys={other} is not supported: use accept-new or any")
    if "password_env" in settings:
        variable = settings["password_env"]
        if variable not in os.environ:
            raise ValueError(f"the environment variable {variable} is not set")
        host = replace(host, password=os.environ[variable])
    return host


def _without_comment(line: str) -> str:
    """As in OpenSSH, a comment starts with a # at the start of a word."""
    before = _BEFORE_COMMENT.match(line)
    return line if before is None else before[0].rstrip()


def _default_keys() -> tuple[Path, ...]:
    return tuple(path for name in _DEFAULT_KEYS if without_tilde(path := Path("~/.ssh", name)).exists())
