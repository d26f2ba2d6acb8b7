"""Reads the commands and their replies from Redis' protocol, RESP 2 and 3.

Each command has one reply, in order, with three exceptions: a subscription is confirmed once for each
channel, published messages answer no command, and `CLIENT REPLY` switches replies off.
"""

from __future__ import annotations

import re
from ast import literal_eval
from collections import deque
from collections.abc import Iterator, Sequence
from functools import cached_property
from hashlib import sha1
from typing import Final

from stormcellar import passwords
from stormcellar.harness.statements.wire import Content, Wire

STARTUP: Final = re.compile(rb"\*\d+\r\n\$\d+\r\n")
CHATTER: Final = frozenset({"AUTH", "CLIENT", "COMMAND", "HELLO", "PING", "QUIT", "SCRIPT", "SELECT"})
WITH_SUBCOMMAND: Final = frozenset({"ACL", "CLIENT", "CONFIG", "FUNCTION", "SCRIPT", "XGROUP", "XINFO"})
_OPTIONS: Final = frozenset({"NX", "XX", "EX", "PX", "EXAT", "PXAT", "KEEPTTL", "GET"})
_PUBLISHED: Final = (b"message", b"pmessage", b"smessage")
_BARE: Final = re.compile(r"""[^\s'"]\S*""")
_WORD: Final = re.compile(r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|\S+""")


class Incomplete(Exception):
    """The rest of a value has not arrived yet."""


class Error(bytes):
    """An error reply."""


class Push(list["Value"]):
    """Data that the server sends by itself in RESP 3."""


Value = bytes | None | list["Value"]


class Command(Content):
    def __init__(self, arguments: Sequence[bytes]) -> None:
        self.arguments = arguments
        self.name = arguments[0].decode(errors="replace").upper()
        self.replies: list[Value] = []

    @cached_property
    def text(self) -> str:
        words = [_text(argument) for argument in self.arguments]
        return " ".join(
            passwords.MASK if self._is_secret(words, place) else _quoted(passwords.masked(word))
            for place, word in enumerate(words)
        )

    def _is_secret(self, words: Sequence[str], place: int) -> bool:
        if self.name in ("AUTH", "HELLO", "MIGRATE"):
            return any(word.upper() in ("AUTH", "AUTH2") for word in words[:place])
        if self.name == "ACL":
            return words[place].startswith((">", "<", "#", "!"))
        return (
            place > 1
            and "SET" in f"{self.name} {words[1].upper()}"
            and passwords.is_password(words[place - 1])
        )

    @cached_property
    def shape(self) -> str:
        name, rest = self.name, self.arguments[1:]
        if name in ("EVAL", "EVALSHA") and rest:  # a client sends the script itself only if it has to
            digest = sha1(rest[0], usedforsecurity=False).hexdigest() if name == "EVAL" else _text(rest[0])
            name, rest = f"EVALSHA {digest[:8].lower()}", rest[1:]
        elif (name in WITH_SUBCOMMAND or name == "FCALL") and rest:
            name, rest = f"{name} {_text(rest[0]).upper()}", rest[1:]
        options = [_text(word).upper() for word in rest[2:]] if name == "SET" else []
        return " ".join([name, *(["?"] if rest else []), *filter(_OPTIONS.__contains__, options)])

    @property
    def is_chatter(self) -> bool:
        return self.name in CHATTER

    @property
    def result(self) -> str:
        is_secret = self.name in ("GET", "HGET") and passwords.is_password(_text(self.arguments[-1]))
        return "; ".join(passwords.MASK if is_secret and reply else _shown(reply) for reply in self.replies)

    @property
    def is_empty(self) -> bool:
        return self.replies in ([None], [[]])

    def answer(self, reply: Value) -> None:
        self.replies.append(reply)
        self.error = _text(reply).partition(" ")[0] if isinstance(reply, Error) else ""


class RedisWire(Wire):
    protocol = "redis"

    def __init__(self) -> None:
        self._requests = bytearray()
        self._responses = bytearray()
        self._awaited: deque[Command] = deque()
        self._queued: list[Command] | None = None
        """The commands since `MULTI`, or None outside of a transaction."""
        self._channels: dict[str, set[bytes]] = {"": set(), "P": set(), "S": set()}
        """The subscriptions, by the letter before `SUBSCRIBE`."""
        self._replying = b"ON"

    def request(self, data: bytes) -> list[Content]:
        self._requests += data
        commands: list[Content] = []
        for value in _values(self._requests):
            words = [word for word in value if isinstance(word, bytes)] if isinstance(value, list) else []
            if not words:
                raise ValueError("this is no command")
            commands.append(command := Command(words))
            if self._gets_reply(command):
                self._awaited.append(command)
        return commands

    def _gets_reply(self, command: Command) -> bool:
        before = self._replying
        if command.name == "CLIENT" and command.shape == "CLIENT REPLY ?":
            self._replying = command.arguments[2].upper()
            return self._replying not in (b"OFF", b"SKIP")
        self._replying = b"OFF" if before == b"OFF" else b"ON"
        return before not in (b"OFF", b"SKIP")

    def response(self, data: bytes) -> list[Content]:
        self._responses += data
        answered: list[Content] = []
        for reply in _values(self._responses):
            if self._awaited and not self._is_unsolicited(reply) and self._answer(self._awaited[0], reply):
                answered.append(self._awaited.popleft())
        return answered

    def _is_unsolicited(self, reply: Value) -> bool:
        if not isinstance(reply, list) or not reply:
            return False
        if isinstance(reply, Push):
            return reply[0] != self._awaited[0].name.lower().encode()
        return reply[0] in _PUBLISHED and any(self._channels.values())

    def _answer(self, command: Command, reply: Value) -> bool:
        """Returns whether the command has all its replies."""
        command.answer(reply)
        if command.name.endswith("SUBSCRIBE") and isinstance(reply, list):
            return self._confirm(command, reply)
        if command.name == "MULTI" and not command.error:
            self._queued = []
        elif command.name in ("EXEC", "DISCARD", "RESET"):
            self._execute(self._queued or [], reply)
            self._queued = None
        elif self._queued is not None and not command.error:
            self._queued.append(command)
        command.is_in_transaction = self._queued is not None
        return True

    def _confirm(self, command: Command, reply: list[Value]) -> bool:
        kind = command.name.removesuffix("SUBSCRIBE")
        channels = self._channels.get(kind.removesuffix("UN"), set())
        if len(reply) > 1 and isinstance(reply[1], bytes):
            (channels.discard if kind.endswith("UN") else channels.add)(reply[1])
        named = len(command.arguments) - 1
        return len(command.replies) >= named if named else not channels

    def _execute(self, queued: Sequence[Command], reply: Value) -> None:
        """Replaces the reply `QUEUED` of each command with what became of it."""
        results = reply if isinstance(reply, list) else [b"not executed"] * len(queued)
        for command, result in zip(queued, results, strict=False):
            command.replies.clear()
            command.answer(result)


def words_of(text: str) -> list[str]:
    """The name and the arguments of a command, from its `text`."""
    return [literal_eval(word) if word[0] in "'\"" else word for word in _WORD.findall(text)]


def _values(buffer: bytearray) -> Iterator[Value]:
    """Takes the complete values out of the buffer. Raises ValueError for another protocol."""
    while buffer:
        try:
            value, end = _parse(buffer, 0)
        except Incomplete:
            return
        del buffer[:end]
        yield value


def _parse(buffer: bytearray, start: int) -> tuple[Value, int]:
    """The value that begins at `start`, and where the next one begins."""
    if (end := buffer.find(b"\r\n", start)) < 0:
        raise Incomplete
    kind, line, end = chr(buffer[start]), bytes(buffer[start + 1 : end]), end + 2
    if kind == "_" or (kind in "$*" and line == b"-1"):
        return None, end
    if kind in "$=!":
        if (size := int(line)) < 0:
            raise ValueError("a string has a negative length")
        if len(buffer) < end + size + 2:
            raise Incomplete
        start = end + 4 if kind == "=" else end  # a verbatim string begins with its format
        line, end = bytes(buffer[start : end + size]), end + size + 2
    if kind not in "*%~>|":
        return Error(line) if kind in "-!" else line, end
    items: list[Value] = Push() if kind == ">" else []
    for _ in range(int(line) * (2 if kind in "%|" else 1)):
        item, end = _parse(buffer, end)
        items.append(item)
    return _parse(buffer, end) if kind == "|" else (items, end)  # attributes only precede a reply


def _text(value: bytes) -> str:
    return value.decode(errors="backslashreplace")


def _quoted(word: str) -> str:
    """Quotes a word as Python does, if it could not be told from its neighbors otherwise."""
    return word if word.isprintable() and _BARE.fullmatch(word) else repr(word)


def _shown(value: Value) -> str:
    if isinstance(value, list):
        return f"[{', '.join(map(_shown, value))}]"
    if value is None:
        return "nil"
    text = passwords.masked(_text(value))
    return text if text.isprintable() and text not in ("", "nil") else repr(text)
