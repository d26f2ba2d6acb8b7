"""A service under test that is given by its command line, with placeholders."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Any, Final

from stormcellar.harness.definitions.database.database import Database, parameter_name
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.traits import Traits

_PLACEHOLDER: Final = re.compile(r"(\{+)([a-z][a-z0-9_]*)(\}+)")


class PlaceholderError(ValueError):
    """An unknown placeholder in a command line or an environment."""


class CommandLine(Database):
    """Implements `Database`. `argv` and `env` may have placeholders. `argv` may also be a command line for
    each node, by its name."""

    every_node_serves = True
    traits = Traits(keeps_files=True)
    _by_node: Mapping[str, Sequence[str]] = {}

    def __init__(
        self, argv: Sequence[str] | Mapping[str, Sequence[str]], env: Mapping[str, str] = {}
    ) -> None:
        """Raises ValueError."""
        if isinstance(argv, Mapping):
            self._by_node = {name: words_of(own) for name, own in argv.items()}
            argv = next(iter(argv.values()), ())
        self._argv = words_of(argv)
        self._env = {name: str(value) for name, value in env.items()}
        self.name = shlex.join(self._argv)  # type: ignore[misc]

    def check(self, names: Sequence[str]) -> None:
        """Raises `PlaceholderError` if nodes of these names lack a placeholder."""
        nodes = [Node(name, "", 0) for name in names]
        for node in nodes if self._by_node else nodes[:1]:
            self.commands(node, nodes)
            self.environment(node, nodes)

    def placeholders(self, node: Node, nodes: Sequence[Node]) -> dict[str, str]:
        return placeholders(node, nodes)

    def scenario_values(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Any]:
        values = {parameter_name(name): value for name, value in self.placeholders(node, nodes).items()}
        return {**values, **super().scenario_values(node, nodes)}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        """Raises `PlaceholderError`."""
        values = self.placeholders(node, nodes)
        return {"service": [filled(word, values) for word in self._by_node.get(node.name, self._argv)]}

    def environment(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """Raises `PlaceholderError`."""
        values = self.placeholders(node, nodes)
        return {name: filled(value, values) for name, value in self._env.items()}


def words_of(argv: Sequence[object], option: str = "argv") -> tuple[str, ...]:
    """Raises ValueError, whose message calls the command line `option`."""
    if isinstance(argv, str):
        raise ValueError(f"{option} is {argv!r}; it is a list of words: {argv.split()}")
    if isinstance(argv, bytes) or not isinstance(argv, Sequence):
        raise ValueError(f"{option} is {argv!r}; it is a list of words, such as ['python', 'app.py']")
    if not argv:
        raise ValueError(f"{option} is empty; it is the command line of a node")
    for word in argv:
        if word is None or isinstance(word, bytes | list | tuple | Mapping):
            raise ValueError(f"{option} has the word {word!r}; allowed: text, a number or a path")
    return tuple([str(word) for word in argv])


def placeholders(node: Node, nodes: Sequence[Node]) -> dict[str, str]:
    """The values of the placeholders for `node`, which has the address of its own program."""
    reached = {other.name: other.address for other in nodes if other.name != node.name}
    return {
        "name": node.name,
        "host": node.host,
        "port": str(node.port),
        "address": node.address,
        "data": node.data,
        "peers": ",".join(reached.values()),
        **reached,
        node.name: node.address,
    }


def filled(text: str, values: Mapping[str, str]) -> str:
    """Replaces every `{word}` in `text`, `{{word}}` by `{word}`, and `{{{word}}}` by the value in braces, but
    no other braces. Raises `PlaceholderError`."""

    def value(found: re.Match[str]) -> str:
        before, word, after = found.groups()
        braces = min(len(before), len(after), 3)
        if braces == 2:
            word = f"{{{word}}}"
        elif word in values:
            word = values[word] if braces == 1 else f"{{{values[word]}}}"
        else:
            allowed = ", ".join(f"{{{name}}}" for name in values)
            raise PlaceholderError(f"{text!r} has {{{word}}}; there are {allowed}")
        return before[braces:] + word + after[braces:]

    return _PLACEHOLDER.sub(value, text)
