"""Keeps secrets out of everything that a run prints or reports.

Text from a server enters a run in two ways: it is recorded, as an error, a crash or a failure, or it is read
from a log afterwards. Both pass through the run's `Masking`, which recognizes a secret by the name beside it.
But a log is matched against patterns first, because masking also hides harmless words, as in "fencing token
expired".

A secret can also come without a name, as in a dump. So those of a database are handed to `known_secrets.py`,
which masks them in every report and in all output.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, TypeVar

import msgspec
from msgspec.structs import replace

from stormcellar import known_secrets, passwords
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.passwords import MASK

KNOWN_CHARS_MIN: Final = 6
"""A shorter secret is only masked beside its name, because it may be any word."""
_NEXT_PARAMETER: Final = re.compile(r"&[\w.-]+=")

T = TypeVar("T")


def passwords_of(description: object) -> tuple[str, ...]:
    """Those in its attributes `password` and `login`. One that is also the name of the user or the database,
    as in postgres:postgres, is no secret."""
    login = _attribute(description, "login")
    values = [("password", _attribute(description, "password"))]
    values += login.items() if isinstance(login, Mapping) else [("login", login)]
    secrets, names = set(), set()
    for name, value in values:
        text = value.decode(errors="replace") if isinstance(value, bytes) else value
        if isinstance(text, str) and passwords.is_secret_option(str(name), text):
            secrets.add(text)
        elif isinstance(text, str):
            secrets.update(passwords.secrets_in(text))
            names.add(text)
    return tuple(sorted(secrets - names))


def _attribute(description: object, name: str) -> object:
    try:
        return getattr(description, name)
    except Exception:  # a user's property may only work once the nodes run
        return None


def remember_secrets(description: object, settings: Iterable[str]) -> None:
    """Called whenever a description is created, so that each process of a search knows its secrets."""
    known_secrets.remember([*passwords_of(description), *Masking(settings).known])


class Masking:
    """Masks the values of options such as `password`, and the secrets that it knows wherever they appear.
    `settings` are those of `--set`. `secret` returns the random password of the run, which is empty unless
    the description has used it. The logs of a described database (`is_database`) are masked more eagerly than
    those of an application, whose assertions may well speak of a token."""

    def __init__(
        self, settings: Iterable[str] = (), secret: Callable[[], str] = str, is_database: bool = False
    ) -> None:
        self.known: set[str] = set()
        self._secret = secret
        self.is_database = is_database
        self._pattern: re.Pattern[str] | None = None
        for setting in settings:
            name, _, value = setting.partition("=")
            self._learn_variable(name, value)

    def learn(self, secrets: Iterable[str]) -> None:
        """Leaves out numbers, paths and references to variables, which only lead to a secret."""
        for secret in secrets:
            if len(secret) >= KNOWN_CHARS_MIN and not secret.isdecimal() and secret[0] not in "/.${*":
                self.known.add(secret)
        if self.is_database:
            known_secrets.remember([*self.known, self._secret()])
        if self.known:
            spellings = {each for secret in self.known for each in known_secrets.spellings_of(secret)}
            alternatives = "|".join(map(re.escape, sorted(spellings, key=len, reverse=True)))
            self._pattern = re.compile(rf"(?<![A-Za-z0-9])(?:{alternatives})(?![A-Za-z0-9])")

    def learn_from(self, setup: ServerSetup) -> None:
        """A plain word in a file is not learned, because it may come from a comment or from code."""
        self.learn(setup.passwords)
        for name, value in setup.environment.items():
            self._learn_variable(name, value)
        for command in (*setup.commands.values(), *setup.prepare):
            self.learn(passwords.secrets_in(command))
        for contents in setup.files.values():
            self.learn(filter(re.compile(r"\d").search, passwords.secrets_in(contents)))

    def learn_from_request(self, command: str, data: str) -> None:
        """Learns the secrets that only a client gets, from its `command` in a shell. What is part of the
        `data` of the request is not one, whatever name it follows."""
        values = {_NEXT_PARAMETER.split(value)[0] for value in passwords.secrets_in(command)}
        if new := [value for value in values - self.known if value not in data]:
            self.learn(new)

    def message(self, text: str) -> str:
        """For a sentence, which may quote a server."""
        return passwords.masked_message(self.without_known(text))

    def configuration(self, text: str) -> str:
        """For a command line or a file of settings."""
        return passwords.masked_configuration(self.without_known(text))

    def log_line(self, text: str) -> str:
        return self.configuration(text) if self.is_database else self.message(text)

    def setup(self, setup: ServerSetup) -> ServerSetup:
        def by_name(texts: dict[str, str]) -> dict[str, str]:
            return {
                name: MASK if passwords.is_secret_option(name, text) else self.configuration(text)
                for name, text in texts.items()
            }

        commands = {name: self.configuration(command) for name, command in setup.commands.items()}
        return replace(
            setup,
            version=self.configuration(setup.version),
            commands=commands,
            passwords=(),
            environment=by_name(setup.environment),
            files=by_name(setup.files),
            prepare=tuple(map(self.configuration, setup.prepare)),
        )

    def event(self, op: Op) -> Op:
        """Masks what a database has said in an error, or to a fault. The values of the clients stay, because
        they are what is checked, and so does the text of a user's own assertion."""
        if not self.is_database or op.incidents:
            return op
        if op.process == NEMESIS:
            return replace(op, value=self.within(op.value), error=self.within(op.error))
        return op if op.error is None else replace(op, error=self.within(op.error))

    def within(self, value: T) -> T:
        """A copy of plain data or of a struct, in which each text is masked as a `message`."""
        copy: Any = value
        if type(value) is str:
            copy = self.message(copy)
        elif isinstance(value, msgspec.Struct):
            copy = replace(value, **self.within(msgspec.structs.asdict(value)))
        elif isinstance(value, dict):
            copy = {name: self.within(item) for name, item in value.items()}
        elif type(value) in (list, tuple):
            copy = type(copy)(map(self.within, copy))
        return copy  # type: ignore[no-any-return]

    def _learn_variable(self, name: str, value: str) -> None:
        self.learn([value] if passwords.is_secret_option(name, value) else passwords.secrets_in(value))

    def without_known(self, text: str) -> str:
        text = known_secrets.without_secrets(text)
        if secret := self._secret():
            text = text.replace(secret, MASK)
        return self._pattern.sub(MASK, text) if self._pattern else text
