"""Starts the recorded nodes in a shell, with folders and addresses that exist on the reader's machine."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Mapping
from shlex import quote
from typing import Final

from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.definitions.database.node import Node

ROOT: Final = "/tmp/finding"
LOCALHOST: Final = "127.0.0.1"
WAIT: Final = "sleep 2  # or until it serves"


class ShellNodes:
    """The recorded nodes as commands for a shell. Nodes that `are_apart` need a machine each, because
    loopback cannot be partitioned. Containers have no home, so they are not `is_scripted`."""

    def __init__(self, names: Iterable[str], setups: Mapping[str, ServerSetup], are_apart: bool) -> None:
        self.setups = setups
        self.are_apart = are_apart
        self.is_scripted = bool(setups) and all(setup.home for setup in setups.values())
        self.by_name: dict[str, Node] = {}
        self._new: dict[str, str] = {}
        for number, name in enumerate(names, 1):
            host, port, home = f"{'10.0.0' if are_apart else '127.77.0'}.{number}", "0", f"{ROOT}/{name}"
            if self.is_scripted and (setup := setups.get(name)):
                listen, _, port = setup.listens_at.rpartition(":")
                if listen == LOCALHOST and not are_apart:  # such nodes differ in their ports
                    host = listen
                host = self._new.setdefault(setup.address.rpartition(":")[0], host)
                self._new |= {listen: host, setup.home: home, setup.address: f"{host}:{port}"}
            self.by_name[name] = Node(name, host, int(port), home, host)

    def moved(self, text: str) -> str:
        """The text with the new folders and addresses."""
        if not self._new:
            return text
        olds = "|".join(map(re.escape, sorted(self._new, key=len, reverse=True)))
        return re.sub(rf"(?<![\d.])(?:{olds})(?!\w)", lambda old: self._new[old[0]], text)

    def set_up(self, name: str) -> list[str]:
        """Writes the node's files, and defines the function that starts it. That function's arguments come
        before each command, for tools such as strace."""
        setup, home, pids = self.setups[name], self.by_name[name].home, variable(name)
        files = {posixpath.join(home, self.moved(path)): text for path, text in setup.files.items()}
        folders = dict.fromkeys([f"{home}/data", *map(posixpath.dirname, files)])
        lines = [f"mkdir -p {' '.join(quote(each) for each in folders if each != home)}"]
        for path, text in files.items():
            lines.append(_written(path, self.moved(text)))
        variables = [quote(self.moved(f"{key}={value}")) for key, value in setup.environment.items()]
        there = " ".join(["env", "-C", home, *variables])
        lines += [f"{there} {self.moved(command)}" for command in setup.prepare]
        lines += [f"start_{pids}() {{", f"  {pids}="]
        for command in setup.commands.values():
            lines.append(f'  {there} "$@" {self.moved(command)} >>{home}.log 2>&1 & {pids}+=" $!"')
        return [*lines, "}"]

    def start(self, names: Iterable[str], wrapper: str = "") -> list[str]:
        if not self.is_scripted:
            return []
        return [*[f"start_{variable(name)} {wrapper}".rstrip() for name in names], WAIT]

    def signal(self, names: Iterable[str], signal: str) -> list[str]:
        pids = " ".join(f"${variable(name)}" for name in names)
        if not (self.is_scripted and pids):
            return []
        return [
            f"kill -{signal} {pids}; wait {pids}" if signal in ("9", "TERM") else f"kill -{signal} {pids}"
        ]


def variable(node: str) -> str:
    """The shell variable with the ids of a node's processes."""
    return re.sub(r"\W|^(?=[^a-z])", "_", node)


def _written(path: str, text: str) -> str:
    if not text.endswith("\n") and "\n" not in text:
        return f"printf %s {quote(text)} >{quote(path)}"
    end = "EOF"
    while end in text:
        end += "_"
    return "\n".join([f"cat >{quote(path)} <<'{end}'", text.removesuffix("\n"), end])
