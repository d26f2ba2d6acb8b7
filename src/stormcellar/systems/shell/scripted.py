"""The base class of the descriptions whose requests one of these modules knows."""

import json
import shlex
from collections.abc import Sequence
from typing import Any

from stormcellar.systems import Database, Namespace, Node
from stormcellar.systems.clients.overrides import is_overridden


class ScriptedDatabase(Database):
    """Gives no command for a method that a user's subclass has changed, because ours would differ."""

    def request_in_shell(
        self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]
    ) -> str:
        bundled: Any = next(kind for kind in type(self).__mro__ if "_in_shell" in vars(kind))
        is_changed = getattr(self.client, method, None) is not getattr(bundled.client, method, None)
        if method != "open" and (is_changed or is_overridden(self, bundled, method)):
            return ""
        return self._in_shell(method, arguments, node, nodes)

    def dump_in_shell(self, space: Namespace, path: Sequence[str], node: Node, nodes: Sequence[Node]) -> str:
        whole = self.request_in_shell("dump", (space,), node, nodes)
        if whole != self._in_shell("dump", (space,), node, nodes):
            return whole
        return self._in_shell("dump", (space, *path), node, nodes)

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        raise NotImplementedError


def readable(text: str) -> str:
    """Quotes a text for the shell. Double quotes keep the literals of SQL readable."""
    return f'"{text}"' if set(text).isdisjoint('"$`\\!') else shlex.quote(text)


def compact_json(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))


def part_at(path: Sequence[str]) -> str:
    """A filter for a pipeline, which prints the part of a JSON value at this path, but never less than a
    whole list."""
    descend = f'reduce {compact_json(path)}[] as $key (.; if type == "object" then .[$key] else . end)'
    return shlex.join(["jq", "-cS", descend if path else "."])
