"""Reads hosts from an OpenSSH client configuration.

Each `Host` without a pattern is a host, except for jump hosts. Those of included files count only if the file
itself has none, so a list of names may take its settings from the user's own configuration:

    Host db1 db2 db3
    Include ~/.ssh/config

The program `ssh` resolves the settings (`ssh -G`). Where it is not installed, paramiko's parser does, without
`Include`, `Match exec`, `CanonicalizeHostname` and `ProxyCommand`.
"""

from __future__ import annotations

import getpass
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from glob import glob
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final, Protocol

import paramiko

from stormcellar.harness.hosts.ssh.errors import HostsFileError, reason
from stormcellar.harness.hosts.ssh.home import home, without_tilde
from stormcellar.harness.hosts.ssh.host import NAME, PLACE, Host, HostKeys
from stormcellar.harness.hosts.ssh.proxy_command import expanded

Settings = dict[str, list[str]]
"""The values of each keyword, which is in lower case."""

_LINE: Final = re.compile(r"\s*(?P<word>host|include|hostname)(?:\s*=\s*|\s+)(?P<values>\S.*)", re.IGNORECASE)
_NEEDS_SSH: Final = re.compile(
    r"\s*(?P<word>include|match\b.*\bexec|canonicalizehostname(?!\W+(?:no|false)\b)|proxycommand(?!\W+none\b))\b",
    re.IGNORECASE,
)
_COMPLAINT: Final = re.compile(r"^(?P<file>.+?):? line (?P<number>[0-9]+): (?P<sentence>.+)$", re.MULTILINE)
_ONE_FILE: Final = re.compile(
    r"""(\s*(?:identityfile|certificatefile|identityagent)(?:\s*=\s*|\s+))([^\s"'][^"']*\s[^"']*[^\s"'])\s*\Z""",
    re.IGNORECASE,
)
"""A file name with spaces and without quotes, which `ssh -G` prints, but does not read."""
_INCLUDES_MAX: Final = 16
_JUMPS_MAX: Final = 8
_RESOLVE_LIMIT_S: Final = 30.0
"""For `ssh -G`, which runs the programs of `Match exec`."""
_DEFAULT_FILES: Final = tuple(
    f"~/.ssh/id_{kind}" for kind in ("rsa", "ecdsa", "ecdsa_sk", "ed25519", "ed25519_sk", "xmss", "dsa")
)
_HOST_KEYS: Final[dict[str, HostKeys]] = {
    "no": "any",
    "off": "any",
    "false": "any",
    "accept-new": "accept-new",
}


class Resolve(Protocol):
    def __call__(self, name: str, user: str = "", port: str = "") -> Settings:
        """The settings for a host, as if `ssh` were called with this user and port."""


def is_openssh(lines: Sequence[str]) -> bool:
    return any(_LINE.match(line) for line in lines)


def openssh_hosts(path: Path, lines: Sequence[str]) -> tuple[Host, ...]:
    """Raises `HostsFileError`."""
    lines = [_ONE_FILE.sub(r'\1"\2"', line) for line in lines]
    found: dict[str, tuple[int, Host]] = {}
    with _resolver(path, lines) as resolve:
        for number, name in _names(path, lines) or _only_address(lines):
            try:
                host = _host(resolve, name)
            except ValueError as error:
                raise HostsFileError(f"{path}, line {number}: {error}") from None
            if not any(line == number and host.place == other.place for line, other in found.values()):
                found.setdefault(name, (number, host))  # otherwise it is an alias
    jump_hosts = {jump.name for _, host in found.values() for jump in host.jump_hosts}
    return tuple([host for _, host in found.values() if host.name not in jump_hosts])


def _names(path: Path, lines: Sequence[str], depth: int = 0) -> list[tuple[int, str]]:
    """The names in `Host` lines; those from included files with the line of the `Include`."""
    names, included = [], []
    for number, line in enumerate(lines, 1):
        match = _LINE.match(line)
        if match is None:
            continue
        try:
            values = shlex.split(match["values"], comments=True)
        except ValueError as error:
            raise HostsFileError(f"{path}, line {number}: {error}") from None
        if match["word"].lower() == "host":
            names += [(number, name) for name in values if not set(name) & set("*?!")]
        elif match["word"].lower() == "include":
            included += [(number, pattern) for pattern in values]
    if names or depth == _INCLUDES_MAX:
        return names
    return [(number, name) for number, pattern in included for name in _included_names(pattern, depth + 1)]


def _included_names(pattern: str, depth: int) -> Iterator[str]:
    for file in sorted(glob(str(home() / ".ssh" / file_named(os.path.expandvars(pattern))))):
        try:
            lines = Path(file).read_text("utf-8-sig", "replace").splitlines()
        except OSError as error:
            raise HostsFileError(f"{file} cannot be read: {reason(error)}") from None
        yield from (name for _, name in _names(Path(file), lines, depth))


def _only_address(lines: Sequence[str]) -> list[tuple[int, str]]:
    """Older versions of `ssh -G` do not print the host's name."""
    for number, line in enumerate(lines, 1):
        if line.startswith("hostname "):
            return [(number, line.split()[1])]
    return []


@contextmanager
def _resolver(path: Path, lines: Sequence[str]) -> Iterator[Resolve]:
    program = shutil.which("ssh")
    if program is None:
        yield _by_paramiko(path, lines)
        return
    with NamedTemporaryFile("w", encoding="utf-8", prefix="stormcellar-", suffix=".ssh-config") as copy:
        copy.write("\n".join(lines) + "\n")  # without what ssh refuses, such as a byte-order mark
        copy.flush()

        def resolve(name: str, user: str = "", port: str = "") -> Settings:
            if name.startswith("-"):
                raise ValueError(f"{name!r} is not a valid host name")
            words = [program, "-G", "-F", copy.name, "-o", "IgnoreUnknown=*"]
            words += [*(["-l", user] if user else []), *(["-p", port] if port else []), "--", name]
            try:
                done = subprocess.run(
                    words, stdin=subprocess.DEVNULL, capture_output=True, timeout=_RESOLVE_LIMIT_S
                )
            except (OSError, subprocess.TimeoutExpired) as error:
                raise ValueError(f"ssh -G {name} failed: {reason(error)}") from None
            if done.returncode != 0:
                raise _refusal(path, copy.name, name, done.stderr.decode("utf-8", "replace"))
            settings: Settings = {}
            for line in done.stdout.decode("utf-8", "surrogateescape").splitlines():
                keyword, _, value = line.partition(" ")
                settings.setdefault(keyword.lower(), []).append(value)
            return settings

        yield resolve


def _refusal(path: Path, copy: str, name: str, stderr: str) -> Exception:
    match = _COMPLAINT.search(stderr)
    if match is None:
        return ValueError(f"ssh -G {name} failed: {' '.join(stderr.split())}")
    file = str(path) if match["file"] == copy else match["file"]
    return HostsFileError(f"{file}, line {match['number']}: {match['sentence'].strip()}")


def _by_paramiko(path: Path, lines: Sequence[str]) -> Resolve:
    for number, line in enumerate(lines, 1):
        if match := _NEEDS_SSH.match(line):
            raise HostsFileError(f"{path}, line {number}: {match['word']} needs the program ssh: install it")
    text = re.sub(
        r"(?<![^\s=\"])~(?=/)|(?<!%)%d", lambda _: str(home()), "\n".join(lines)
    )  # paramiko uses $HOME
    try:
        config = paramiko.SSHConfig.from_text(text)
    except paramiko.ConfigParseError as error:
        raise HostsFileError(f"{path}: {error}") from None

    def resolve(name: str, user: str = "", port: str = "") -> Settings:
        found = {word: value for word, value in config.lookup(name).items() if value}
        settings = {word: value if isinstance(value, list) else [value] for word, value in found.items()}
        return settings | ({"user": [user]} if user else {}) | ({"port": [port]} if port else {})

    return resolve


def _host(
    resolve: Resolve, name: str, user: str = "", port: str = "", jumps: str = "", depth: int = 0
) -> Host:
    """`jumps` replaces the host's own proxy. `depth` is not 0 for a jump host."""
    if depth > _JUMPS_MAX:
        raise ValueError(f"{name} has more than {_JUMPS_MAX} jump hosts, or ProxyJump leads in a circle")
    settings = resolve(name, user, port)

    def setting(keyword: str, default: str = "") -> str:
        return settings.get(keyword, [default])[0]

    port = setting("port", "22")
    if not re.fullmatch("[0-9]{1,5}", port):
        raise ValueError(f"{port!r} is not a port")
    host = Host(
        name=name if NAME.match(name) or not depth else "jump-host",
        address=setting("hostname", name),
        port=int(port),
        user=setting("user") or getpass.getuser(),
        host_keys=_HOST_KEYS.get(setting("stricthostkeychecking").lower(), "strict"),
        hash_names=setting("hashknownhosts").lower() == "yes",
        known_as=setting("hostkeyalias").lower(),
        only_named_keys=setting("identitiesonly").lower() == "yes",
    )
    tokens = {"%%": "%", "%h": host.address, "%n": name, "%p": port, "%r": host.user, "%u": getpass.getuser()}
    host = _with_files(host, settings, tokens)
    proxies = jumps or setting("proxyjump", "none")
    if proxies.lower() != "none":
        return replace(host, via=_jump_host(resolve, proxies, depth + 1))
    command = setting("proxycommand", "none")
    return host if command.lower() == "none" else replace(host, proxy_command=expanded(command, tokens))


def _jump_host(resolve: Resolve, proxies: str, depth: int) -> Host:
    """The last of `proxies`, which is reached through the others."""
    others, _, last = proxies.rpartition(",")
    match = PLACE.match(last.strip().removeprefix("ssh://").rstrip("/"))
    if match is None:
        raise ValueError(f"ProxyJump {last!r} is not of the form user@address:port")
    name = match["v6"] or match["address"]
    return _host(resolve, name, match["user"] or "", match["port"] or "", others, depth)


def _with_files(host: Host, settings: Settings, tokens: dict[str, str]) -> Host:
    def file(name: str) -> Path:
        text = re.sub("%.", lambda token: tokens.get(token[0], token[0]), name.strip('"'))
        return file_named(os.path.expandvars(text.replace("%d", str(home()))))

    def files(names: Iterable[str]) -> tuple[Path, ...]:
        return tuple(file(name) for name in names if name.lower() != "none")

    def on_line(keyword: str, default: str) -> tuple[Path, ...]:
        """`ssh -G` prints several names on a line, and does not quote spaces in them."""
        text = settings.get(keyword, [default])[0]
        return files([text] if os.path.exists(file(text)) else shlex.split(text))

    agent = settings.get("identityagent", ["SSH_AUTH_SOCK"])[0]
    return replace(
        host,
        keys=_present(files(settings.get("identityfile", _DEFAULT_FILES))),
        certificates=files(settings.get("certificatefile", ())),
        agent=agent == "SSH_AUTH_SOCK" or (agent.lower() != "none" and file(agent)),
        revoked_keys=next(iter(files(settings.get("revokedhostkeys", ()))), None),
        known_hosts=(
            *(on_line("userknownhostsfile", "~/.ssh/known_hosts ~/.ssh/known_hosts2") or [Path(os.devnull)]),
            *on_line("globalknownhostsfile", "/etc/ssh/ssh_known_hosts /etc/ssh/ssh_known_hosts2"),
        ),
    )


def _present(keys: Sequence[Path]) -> tuple[Path, ...]:
    """The key files that exist, if only as a public key; if none does, those that the user named."""
    present = tuple(key for key in keys if os.path.exists(key) or os.path.exists(f"{key}.pub"))
    defaults = {file_named(name) for name in _DEFAULT_FILES}
    return present or tuple(key for key in keys if key not in defaults)


def file_named(name: str) -> Path:
    """Raises `ValueError` for an unknown user's home directory."""
    try:
        return without_tilde(Path(name))
    except RuntimeError:
        raise ValueError(f"{name}: unknown home directory") from None
