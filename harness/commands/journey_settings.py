"""The settings of `harness journey`, and the service that they describe."""

from __future__ import annotations

import re
import shlex
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

import stormcellar
from stormcellar.duration import positive_seconds
from stormcellar.harness.commands import php_sessions
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.definitions.journey.declaration import JourneyOptions
from stormcellar.harness.definitions.service.description import READY_S, Service

APP: Final = "app"
ACCEPTED_FILE: Final = "accepted-findings.txt"
SHELL_WORDS: Final = frozenset({"&&", "||", "|", ";", "<", ">", ">>", "&"})
QUOTED: Final = re.compile(r"""\\.|"(?:[^"\\]|\\.)*"|'[^']*\'""", re.DOTALL)
SCRIPT_OPTION: Final = re.compile(r"\b(?:\w*sh -\w*c|php -r|node -e|ruby -e|perl -e) ")
"""What follows it is a program, which has variables of its own."""
PHP_WORKERS: Final = 4
"""PHP's own server would otherwise serve one request at a time."""


class Database(NamedTuple):
    """`server` is a public name of the package. The `variable` gets the URL of the `node`."""

    server: str
    node: str
    variable: str


DATABASES: Final = {
    "postgres": Database("Postgres", "db", "DATABASE_URL"),
    "mysql": Database("MySQL", "db", "DATABASE_URL"),
    "sqlite": Database("SQLite", "db", "DATABASE_URL"),
    "redis": Database("Redis", "redis", "REDIS_URL"),
}


class Settings(msgspec.Struct, forbid_unknown_fields=True, rename="kebab"):
    """The fields of the TOML file. Each is the option of the same name, and `start` is what follows `--`."""

    start: str = ""
    script: str = ""
    set_up: str = ""
    db: list[str] = []
    prepare: list[str] = []
    worker: list[str] = []
    env: list[str] = []
    ready: str | None = None
    ready_timeout: str | float = READY_S
    outside: list[str | int] = []
    ignore: list[str] = []
    compare: list[str] = []
    accepted: str = ACCEPTED_FILE
    settle: str | float | None = None
    strict: bool = False

    @property
    def urls(self) -> dict[str, str]:
        """The placeholder of each database's URL, by its variable."""
        return {DATABASES[name].variable: f"{DATABASES[name].node}_url" for name in self.db}

    def service(self, cwd: Path) -> Service:
        """Raises ValueError."""
        env = {"HOST": "{host}", "PORT": "{port}"}
        env |= {variable: f"{{{placeholder}}}" for variable, placeholder in self.urls.items()}
        for assignment in self.env:
            variable, equals, value = assignment.partition("=")
            if not (variable and equals):
                raise ValueError(f"--env is {assignment!r}; allowed: NAME=VALUE")
            env[variable] = value
        programs: dict[str, Any] = {APP: _words("start", self.start, env)}
        for number, worker in enumerate(self.worker, 1):
            programs[f"worker{number}"] = _words("--worker", worker, env)
        for name in self.db:
            programs[DATABASES[name].node] = getattr(stormcellar, DATABASES[name].server)()
        prepare = [_words("--prepare", command, env) for command in self.prepare]
        may_be_php = php_sessions.may_be_php([self.start, *self.prepare, *self.worker], cwd)
        of_sessions = php_sessions.variables(self.start) if may_be_php else {}
        return Service(
            programs,
            clients=[APP],
            env={"PHP_CLI_SERVER_WORKERS": PHP_WORKERS, **of_sessions, **env},
            files=php_sessions.FILES if of_sessions else {},
            prepare={APP: prepare} if prepare else (),
            cwd=cwd,
            ready=self.ready,
            ready_s=positive_seconds("--ready-timeout", self.ready_timeout),
            outside=[int(name) if str(name).isdecimal() else name for name in self.outside],
        )

    def options(self, cwd: Path) -> JourneyOptions:
        """Raises ValueError."""
        settle_s = None if self.settle is None else positive_seconds("--settle", self.settle)
        return JourneyOptions(
            tuple(self.ignore), tuple(self.compare), cwd / self.accepted, settle_s, self.strict
        )


FIELDS: Final = Settings.__struct_encode_fields__
LISTS: Final = frozenset({"db", "prepare", "worker", "env", "outside", "ignore", "compare"})
"""The fields that take one value or a list."""


def read_settings(file: Path | None, given: Mapping[str, Any]) -> Settings:
    """What the command line has `given` replaces the field of the file. Raises `PlanError`."""
    try:
        fields = tomllib.loads(file.read_text("utf-8-sig")) if file else {}
        if unknown := [name for name in fields if name not in FIELDS]:
            raise ValueError(f"it has the unknown field `{unknown[0]}`; allowed: {', '.join(FIELDS)}")
        for name in LISTS.intersection(fields):
            fields[name] = fields[name] if isinstance(fields[name], list) else [fields[name]]
        settings = msgspec.structs.replace(msgspec.convert(fields, Settings), **given)
    except (OSError, ValueError) as error:
        raise PlanError(f"--config: {file} cannot be read: {getattr(error, 'strerror', error)}") from None
    if not settings.start.strip():
        raise PlanError("the command that starts your application is missing; add it after --")
    if not settings.script.strip():
        raise PlanError("--script is missing; it is a shell command that sends requests to $BASE_URL")
    if not settings.db or not set(settings.db) <= DATABASES.keys():
        raise PlanError(f"--db is {', '.join(settings.db) or 'missing'}; allowed: {', '.join(DATABASES)}")
    if len(settings.urls) < len(settings.db):
        raise PlanError("--db allows one SQL database and one Redis; a test in Python can have more")
    return settings


def _words(option: str, command: str, env: Mapping[str, str]) -> list[str]:
    """Refuses what only a shell understands, because the program would take it for its own arguments."""
    try:
        words = shlex.split(command)
    except ValueError as error:
        raise ValueError(f"{option} is {command!r}: {error}") from None
    has_operator = re.search(r"[;|<>`]|&&|\$\(|\S\s*\n\s*\S", QUOTED.sub("_", command))
    if has_operator or not SHELL_WORDS.isdisjoint(words) or re.match(r"\s*\w+=", command):
        raise ValueError(f"{option} runs without a shell, so write: sh -c {shlex.quote(command)}")
    for word in words if SCRIPT_OPTION.search(command) is None else ():
        for name in re.findall(r"\$\{?(\w+)", word):
            if name in env:
                raise ValueError(f"{option} runs without a shell, so write {env[name]} instead of ${name}")
    return words
