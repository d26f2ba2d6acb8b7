"""Scripts from the commands that a server documents itself. They reach the options that `redis.py` lacks.

`COMMAND DOCS` has the grammar of a command, but for a value only a name and a rough type. So the values come
from two tables: by name where we know what the server accepts, and otherwise by type. Three rules keep a
script from raising a false alarm, also with a command that we have never seen:

- It stays in its namespace, so a command needs a key, and must not name a host, a file or a pattern.
- Nothing expires during a run, so a time is either past or distant, whatever its unit.
- Nothing waits, so a blocking command needs a timeout, which is short.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache, cached_property
from random import Random

from stormcellar.systems import Templates, Unsupported
from stormcellar.systems.commands import redis as templates
from stormcellar.systems.commands.redis import VALUES

SHARE = 0.2
"""Of all scripts."""
LENGTH = 30
GENERIC = "generic"
"""The group of the commands for any type of value."""
GENERIC_SHARE = 0.1
ODD_SHARE = 0.05
"""Of the values that have a known name, and are chosen by their type all the same."""
SHARES_OF_OPTIONS = (0.15, 0.5)

KNOWN_TYPES = ("key", "string", "integer", "double", "unix-time", "pure-token", "oneof", "block")
"""Any other type of argument, such as `pattern`, could select data outside the namespace."""
OUTSIDE = re.compile(r"\b(host(name)?|port|address|url|file(name)?|dir(ectory)?)\b")
"""We have no useful value for these. One that is missing here only gets a word from the tables below, and
none of those names a real server or file."""
DATABASE = re.compile(r"\b(db|database)\b")
TIME = re.compile(
    r"time|second|milli|ttl|expir|deadline|duration|idle|delay|period|interval|retention|window"
    r"|\b(ms|secs?|age|[ep]x(at)?)\b"
)
COUNTER = re.compile(r"num-?(keys|fields|ids|members)")
"""Such an argument announces the length of the command's lists."""
DISTANT = "4100000000001"
"""It is decades away as seconds or milliseconds, and both from now and from 1970."""

BY_TYPE = {
    "key": "k1 k1 k1 k1 k1 k1 k2 k2 k3",
    "integer": "0 1 1 1 2 2 3 100 -1",
    "double": "<float>",
    "string": ["<member>", "<value>", "0", "1", "2", "$", "*"],
}
BY_NAME = {
    "field|member|element|pivot": "<member>",
    "value|if(eq|ne)-value": "<value>",
    ".*digest": "0123456789abcdef",
    "increment|decrement": "1 2 -1 <integer>",
    "offset": "<offset>",
    "index|stop": "<index>",
    "operation": "AND OR XOR NOT",
    "numlinks": "4 16",
    "encoding": "u1 u4 i8 u63 i64",
    "min|max": "- + -inf inf 0 1 -1",  # any other range of texts is unspecified unless all scores are equal
    "longitude|latitude": "0 13.4 13.5 85",
    "radius|width|height": "0 500 20000000",
    "group": "g1 g1 g1 g2",
    "consumer|pid|iid": "c1 c1 c2",
    "(last-?|max-deleted-)?id": "0 1 2 3 4 5-1 9 5-* >",
    "start|threshold": "0 0 1 2 3",
    "vector": ["2 <0|1|-1|0.1> <1|-2|1000>", "abcdefgh"],
    "attributes|json": ["""'{"a":<count>}'""", '""'],
}
OPENINGS = {
    "bitmap": "SETBIT k1 <offset> 1",
    "geo": "GEOADD k1 0 0 m1 13.4 13.5 m2 13.5 13.4 m3",
    "hash": "HSET k1 m1 1 m2 <value>",
    "list": "RPUSH k1 m1 m2 <value> <value>",
    "set": "SADD k1 1 m1 m2 <member>",
    "sorted-set": "ZADD k1 <float> m1 <float> m2 <float> <member>",
    "stream": "XADD k1 1 m1 v1\nXADD k1 2 m1 <value>\nXGROUP CREATE k1 g1 0\n"
    "XREADGROUP GROUP g1 c1 COUNT <1|2> STREAMS k1 >",
    "string": "SET k1 <value>",
}
"""By group. Most commands do nothing without data. Any other group has to create its own."""


@dataclass(frozen=True)
class Argument:
    """A value, a `token` with or without a value, or a `block` or `oneof` of its `parts`."""

    name: str
    type: str
    token: str = ""
    parts: tuple["Argument", ...] = ()
    is_optional: bool = False
    is_multiple: bool = False
    repeats_token: bool = False

    def with_parts(self) -> Iterator["Argument"]:
        yield self
        for part in self.parts:
            yield from part.with_parts()

    @property
    def is_timeout(self) -> bool:
        return self.name == "timeout" or self.token == "BLOCK"


@dataclass(frozen=True)
class DocumentedCommand:
    """Its `group` is a type of value, or a module."""

    name: str
    group: str
    arguments: tuple[Argument, ...]
    blocks: bool = False
    is_administrative: bool = False

    @cached_property
    def all_arguments(self) -> list[Argument]:
        return [part for argument in self.arguments for part in argument.with_parts()]

    @property
    def is_harmless(self) -> bool:
        if self.is_administrative:
            return False
        arguments = self.all_arguments
        if any(argument.type not in KNOWN_TYPES for argument in arguments):
            return False
        if any(OUTSIDE.search(_spaced(argument)) for argument in arguments):
            return False
        if self.blocks and not any(argument.is_timeout for argument in arguments):
            return False
        return any(argument.type == "key" for argument in arguments)


class Documented:
    """A server's writes. Scripts only use the harmless ones, which are the `commands`. But `options` has the
    keywords of all, so that a report also shows what was left out."""

    def __init__(self, writes: Iterable[DocumentedCommand]) -> None:
        writes = sorted(writes, key=lambda command: command.name)  # a server's order is random
        self.commands = [command for command in writes if command.is_harmless]
        self.options = {
            command.name: sorted({argument.token for argument in command.all_arguments} - {""})
            for command in writes
        }
        self._groups = defaultdict[str, list[DocumentedCommand]](list)
        for command in self.commands:
            self._groups[command.group].append(command)

    def script(self, random: Random, without_groups: Collection[str] = ()) -> list[str]:
        """It keeps to one group, because most commands would fail on another type of value."""
        allowed = [command for command in self.commands if command.group not in without_groups]
        if not allowed:
            return []
        chosen = _one_of(allowed, random)
        opening = OPENINGS.get(chosen.group) or (OPENINGS["string"] if chosen.group == GENERIC else "")
        script = [_filled(line, random) for line in opening.splitlines()]
        for _ in range(random.randint(LENGTH // 4, LENGTH)):
            is_generic = random.random() < GENERIC_SHARE and GENERIC in self._groups
            command = _one_of(self._groups[GENERIC if is_generic else chosen.group], random)
            script.append(_Writer(command, random).text())
        return script


def script(
    random: Random, documented: Documented | Unsupported | None, vector_sets: bool = True
) -> list[str]:
    """A script from the server's documentation or, more often, from the templates."""
    if isinstance(documented, Documented) and random.random() < SHARE:
        return documented.script(random, () if vector_sets else ("vectorset",))
    return templates.script(random, vector_sets)


def options_of(documented: Documented | Unsupported) -> dict[str, list[str]] | Unsupported:
    return documented.options if isinstance(documented, Documented) else documented


class _Writer:
    """Writes one command. All its lists have the same length, as keys and their weights must."""

    def __init__(self, command: DocumentedCommand, random: Random) -> None:
        self._command, self._random = command, random
        self._length = random.choice((1, 1, 2))
        self._share_of_options = random.choice(SHARES_OF_OPTIONS)

    def text(self) -> str:
        return " ".join([self._command.name, *self._words(self._command.arguments)])

    def _words(self, arguments: Sequence[Argument]) -> Iterator[str]:
        for argument in arguments:
            if argument.is_optional and self._random.random() >= self._share_of_options:
                continue
            for turn in range(self._length if argument.is_multiple else 1):
                if argument.token and (turn == 0 or argument.repeats_token):
                    yield argument.token
                if argument.type == "block":
                    yield from self._words(argument.parts)
                elif argument.type == "oneof" and argument.parts:
                    yield from self._words([self._random.choice(argument.parts)])
                elif argument.type != "pure-token":
                    yield self._value(argument)

    def _value(self, argument: Argument) -> str:
        if COUNTER.fullmatch(argument.name):
            return str(self._length)
        if argument.is_timeout and (self._command.blocks or argument.token == "BLOCK"):
            return "0.002" if argument.type == "double" else "1"
        values = self._values(argument)
        return _filled(
            self._random.choice(values.split() if isinstance(values, str) else values), self._random
        )

    def _values(self, argument: Argument) -> str | Sequence[str]:
        if argument.type == "key":
            return BY_TYPE["key"]
        if DATABASE.search(_spaced(argument)):
            return "DB1"
        if argument.type == "unix-time" or TIME.search(_spaced(argument)):
            return _times(argument)
        known = next((BY_NAME[name] for name in BY_NAME if re.fullmatch(name, argument.name)), None)
        if known and self._random.random() >= ODD_SHARE:
            return known
        return BY_TYPE.get(argument.type, BY_TYPE["string"])


def _one_of(commands: Sequence[DocumentedCommand], random: Random) -> DocumentedCommand:
    """A command with many arguments has more cases, so it is chosen more often."""
    (chosen,) = random.choices(commands, [len(command.all_arguments) for command in commands])
    return chosen


def _times(argument: Argument) -> list[str]:
    """`DISTANT` is too much for an expiry of a hash's field in seconds."""
    is_in_seconds = re.search(r"\bseconds\b", _spaced(argument))
    distant = "4100000000" if is_in_seconds else DISTANT
    return ["0", "0", "-1", distant, distant, distant]


def _spaced(argument: Argument) -> str:
    return re.sub(r"[-_]", " ", f"{argument.name} {argument.token}".lower())


def _filled(text: str, random: Random) -> str:
    (filled,) = _template(text)(random)
    return str(filled)


@cache
def _template(text: str) -> Templates:
    return Templates(text, length=1, **VALUES)
