"""Starts the recorded nodes in a shell, with folders and addresses that exist on the reader's machine."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Mapping
from shlex import join, quote
from typing import Final

from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.definitions.database.node import Node
from stormcellar.old_names import keep_attributes
from stormcellar.passwords import MASK

keep_attributes(__name__)

ROOT: Final = "/tmp/finding"
LOCALHOST: Final = "127.0.0.1"
PASSWORD: Final = "THE_PASSWORD"
"""The script replaces this word, the `ROOT` and the addresses each time it runs."""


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

    def files(self, name: str) -> dict[str, str]:
        """The contents of the node's configuration by absolute path."""
        home, files = self.by_name[name].home, self.setups[name].files
        return {posixpath.join(home, self.moved(path)): self.moved(text) for path, text in files.items()}

    def functions(self) -> list[str]:
        """Defines `write_files`, `prepare` and `run_node` for the script."""
        writes, preparations, launches = [], [], {}
        for name, setup in self.setups.items():
            node, files = self.by_name[name], self.files(name)
            folders = dict.fromkeys([node.data, *map(posixpath.dirname, files)])
            writes.append(join(["mkdir", "-p", *folders]))
            writes += [_written(path, text) for path, text in files.items()]
            variables = [self.moved(f"{key}={value}") for key, value in setup.environment.items()]
            there = join(["env", "-C", node.home, *variables])
            preparations += [f"as_server {there} {self.moved(each)} || return" for each in setup.prepare]
            launches[name] = "\n    ".join(
                f"launch {quote(name)} {there} {self.moved(each)}" for each in setup.commands.values()
            )
        lines = [*defined("write_files", writes), *defined("prepare", preparations)]
        return [line.replace(MASK, PASSWORD) for line in (*lines, *by_node("run_node", launches))]


def by_node(function: str, bodies: Mapping[str, str]) -> list[str]:
    """Defines a function whose argument is the name of a node."""
    if len(set(bodies.values())) == 1:
        return defined(function, list(bodies.values())[:1])
    cases = [f"{quote(name)}) {body}\n    ;;" for name, body in bodies.items()]
    return defined(function, ["case $1 in", *cases, "esac"])


def defined(function: str, commands: Iterable[str]) -> list[str]:
    """Defines a function. Only the first line of a command is indented, because others may be quoted text."""
    return [f"{function}() {{", *([f"  {command}" for command in commands if command] or ["  :"]), "}"]


def _written(path: str, text: str) -> str:
    if not text.endswith("\n"):
        return f"printf %s {quote(text)} >{quote(path)}"
    end = "EOF"
    while end in text:
        end += "_"
    return "\n".join([f"cat >{quote(path)} <<'{end}'", text.removesuffix("\n"), end])
