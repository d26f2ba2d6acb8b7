"""`Postgres` and `Redis`: the real servers that are installed on this machine, as nodes of a `Service`."""

from __future__ import annotations

import os
import re
import shutil
import socket
import struct
import sys
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from functools import cache, cached_property
from locale import LC_COLLATE, setlocale
from locale import Error as LocaleError
from pathlib import Path
from secrets import token_hex
from typing import Any, Final
from urllib.parse import quote

from stormcellar.harness.core.records.log_file import count_in
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.statements.datastores.base import DataStore, State
from stormcellar.harness.statements.datastores.patience import PATIENCE_S, SIMULATED_PATIENCE_S
from stormcellar.harness.statements.datastores.postgres import row_security
from stormcellar.harness.statements.datastores.postgres.client import Login
from stormcellar.harness.statements.datastores.postgres.state import PostgresState
from stormcellar.harness.statements.datastores.postgres.store import POSTGRES
from stormcellar.harness.statements.datastores.redis.state import RedisState
from stormcellar.harness.statements.datastores.redis.store import REDIS

Setting = str | int | float | bool

PROBE_S: Final = 1.0
SIMULATED_PASSWORD: Final = "only-in-the-simulator"
NOBODY: Final = "65534"
AS_NOBODY: Final = (
    *("setpriv", "--reuid", NOBODY, "--regid", NOBODY, "--clear-groups", "--pdeathsig", "KILL"),
    *("--securebits", "+no_setuid_fixup", "--inh-caps", "+dac_override", "--ambient-caps", "+dac_override"),
)
"""PostgreSQL refuses to run as root. It keeps the right to enter root's directories, because its programs and
the run directory often lie in /root."""
OLDEST_POSTGRES: Final = 14
OLDEST_SIMULATED_POSTGRES: Final = 15
POSTGRES_FOLDERS: Final = ("usr/lib/postgresql/*/bin", "usr/pgsql-*/bin", "opt/homebrew/opt/postgresql@*/bin")
POSTGRES_DEFAULTS: Final[Mapping[str, Setting]] = {
    "shared_buffers": "16MB",
    "max_wal_size": "64MB",
    "min_wal_size": "2MB",
    "dynamic_shared_memory_type": "mmap",  # in the data directory, so that nothing stays in /dev/shm
    "jit": False,
    "max_parallel_maintenance_workers": 0,  # it waits for them in a busy loop, which no simulation can end
    "log_connections": True,  # shows whether the application uses this server at all
    "tcp_keepalives_idle": 2,
    "tcp_keepalives_interval": 1,
    "tcp_keepalives_count": 5,
    **({"recovery_init_sync_method": "syncfs"} if sys.platform == "linux" else {}),
}
USUAL_LOCALE: Final = "en_US.UTF-8"
POSTGRES_LOGGING: Final = frozenset(
    {"log_connections", "log_destination", "logging_collector", "log_min_messages", "lc_messages"}
)
"""The settings with which logins may be missing from the log."""
REDIS_DEFAULTS: Final[Mapping[str, Setting]] = {"appendonly": True, "appendfsync": "always"}


class Server(ABC):
    """A database that a `Service` starts from the programs that are installed."""

    store: DataStore | None = None

    def __init__(self, settings: Mapping[str, Setting], reserved: Iterable[str]) -> None:
        for name, value in settings.items():
            if name in reserved:
                raise ValueError(f"{type(self).__name__}: the harness chooses {name}, so you cannot set it")
            if not isinstance(value, Setting):
                raise ValueError(
                    f"{type(self).__name__}: {name} is {value!r}; allowed: text, a number, True or False"
                )
        self.settings = dict(settings)

    @property
    def is_cache(self) -> bool:
        """As `DataStore.is_cache`."""
        return self.store is None or self.store.is_cache

    @abstractmethod
    def url(self, node: Node) -> str:
        """The URL at which drivers reach the server on this node."""

    @abstractmethod
    def command(self, node: Node) -> Sequence[str]: ...

    @abstractmethod
    def has_started(self, node: Node) -> bool:
        """Whether it has finished its recovery. Raises OSError."""

    def queries(self, node: Node, log: Path) -> int | None:
        """As `Database.queries`."""
        return None

    def state(self, node: Node) -> State[Any] | None:
        """What reads and restores its contents, or None if that is not possible."""
        return None

    def values(self, node: Node) -> dict[str, str]:
        """Its placeholders, without the node's name in front."""
        return {"url": self.url(node), "host": node.host, "port": str(node.port)}

    def test_values(self, node: Node) -> dict[str, str]:
        """The same for the test's own code, which may have more rights than the application."""
        return self.values(node)

    def restrict(self, node: Node) -> None:
        """Called once the application has started, to take the rights away that only its migrations need."""
        return

    def files(self, node: Node) -> Mapping[str, str]:
        return {}

    def prepare(self, node: Node) -> Sequence[Sequence[str]]:
        return ()

    def _patience_s(self, node: Node) -> float:
        return SIMULATED_PATIENCE_S if node.is_simulated else PATIENCE_S


class SqlServer(Server):
    """A server with one database, and a login for it. `scheme` begins its URL."""

    scheme: str
    reserved: Sequence[str]
    """The settings that the harness chooses."""

    def __init__(
        self, driver: str, database: str, user: str, password: str, settings: Mapping[str, Setting]
    ) -> None:
        super().__init__(settings, self.reserved)
        for option, name in (("database", database), ("user", user)):
            if not re.fullmatch(r"[\w-]{1,63}", name, re.ASCII):
                raise ValueError(
                    f"{type(self).__name__}: {option} is {name!r}; allowed: up to 63 letters, digits, _ and -"
                )
        if not password.isprintable():
            raise ValueError(f"{type(self).__name__}: the password must be one line of printable characters")
        self.driver, self.database, self.user = driver, database, user
        self.random_password = token_hex(16)
        if password:
            self.password = password

    @cached_property
    def password(self) -> str:
        """The password that you gave, or else a random one."""
        is_in_simulation = "stormcellar.harness.simulator.inside.start" in sys.modules
        return SIMULATED_PASSWORD if is_in_simulation else self.random_password

    def _password_at(self, node: Node) -> str:
        """A simulated server opens no port of the machine, and its prepared data can be kept only if the
        password stays the same. But once the test has read the random password, that one has to work."""
        if "password" in vars(self):
            return self.password
        return SIMULATED_PASSWORD if node.is_simulated else self.random_password

    def url(self, node: Node) -> str:
        scheme = f"{self.scheme}+{self.driver}" if self.driver else self.scheme
        return (
            f"{scheme}://{self.user}:{quote(self._password_at(node), safe='')}@{node.address}/{self.database}"
        )

    def values(self, node: Node) -> dict[str, str]:
        return super().values(node) | {
            "user": self.user,
            "password": self._password_at(node),
            "name": self.database,
        }

    def _login(self, node: Node) -> Login:
        return Login(node.host, node.port, self.user, self._password_at(node), self.database)


class Postgres(SqlServer):
    """A PostgreSQL server with one empty database. For a node called `db`, other nodes get the placeholders
    `{db_url}`, `{db_host}`, `{db_port}`, `{db_user}`, `{db_password}` and `{db_name}`.

    `driver` goes into the URL as SQLAlchemy expects it: `postgresql+asyncpg://...`. `programs` is the
    directory of `initdb` and `postgres`, if you want others than the ones on `PATH` or else the newest
    installed ones. The password is random unless you give one. `locale` is that of `initdb`, such as `C` or
    `de_DE.UTF-8`. By default text is sorted and compared as in American English, like in the official image.
    With `superuser`, the application stays a superuser even if that bypasses its row-level security.
    Any other keyword is a setting of the server, for example `Postgres(synchronous_commit="off")`.

    A search restores the tables, materialized views, large objects and sequences of all its databases, but
    not roles or comments, and it cannot recreate your own range types or aggregates. A table with more
    than 500 rows cannot be restored once a request has altered its columns or dropped it, and its rows may
    come back in another order. Materialized views and unlogged tables are read as a whole, so keep them
    small.

    Raises ValueError, for example if PostgreSQL is not installed."""

    store = POSTGRES
    scheme = "postgresql"
    reserved = ("port", "listen_addresses", "data_directory", "unix_socket_directories")

    def __init__(
        self,
        *,
        driver: str = "",
        database: str = "postgres",
        user: str = "postgres",
        password: str = "",
        programs: str | os.PathLike[str] | None = None,
        locale: str | None = None,
        superuser: bool = False,
        **settings: Setting,
    ) -> None:
        super().__init__(driver, database, user, password, settings)
        self._folder = _postgres_folder(programs)
        self._version = _postgres_version(self._folder)
        if sys.platform == "linux":
            self._require(OLDEST_POSTGRES)
        if not isinstance(superuser, bool):
            raise ValueError(f"Postgres: superuser is {superuser!r}; allowed: True or False")
        self._stays_superuser = superuser
        if locale is not None and not (isinstance(locale, str) and locale and _has_locale(locale)):
            raise ValueError(f"Postgres: locale is {locale!r}; allowed: one of those that `locale -a` lists")
        self._locale = (f"--locale={locale}",) if locale else _usual_locale(self._folder)

    @property
    def programs(self) -> Path:
        """The directory of `initdb` and `postgres`."""
        return self._folder

    def _require(self, oldest: int) -> None:
        if self._version is not None and self._version < oldest:
            raise ValueError(
                f"Postgres: {self._folder} has PostgreSQL {self._version}, which is too old. The simulator "
                f"needs version {OLDEST_SIMULATED_POSTGRES} or later, and real processes need "
                f"{OLDEST_POSTGRES} or later. Install a newer one, for example with "
                "`conda install -c conda-forge postgresql`, or say where it is: Postgres(programs=...)"
            )

    def test_values(self, node: Node) -> dict[str, str]:
        user = self._superuser(node).user
        url = self.url(node).replace(f"//{self.user}:", f"//{user}:", 1)
        return self.values(node) | {"user": user, "url": url}

    def restrict(self, node: Node) -> None:
        if (login := self._superuser(node)).user != self.user:
            row_security.enforce(login, self.user)

    def _superuser(self, node: Node) -> Login:
        is_restricted = not self._stays_superuser and node.home and row_security.has_policies(node.data)
        user = row_security.ADMIN if is_restricted else self.user
        return self._login(node)._replace(user=user)

    def files(self, node: Node) -> Mapping[str, str]:
        statements = [row_security.creation(self._password_at(node))]
        if self.database != "postgres":
            statements.append(f'CREATE DATABASE "{self.database}"')
        return {"password": self._password_at(node), "first.sql": "\n".join(statements) + "\n"}

    def prepare(self, node: Node) -> Sequence[Sequence[str]]:
        """Small log segments make the data cheap to copy, and md5 is the cheapest login that every driver
        has. The messages stay in English, because the harness reads the log."""
        if node.is_simulated:
            self._require(OLDEST_SIMULATED_POSTGRES)
        language = (*self._locale, "--lc-messages=C")
        options = ("--no-sync", "--wal-segsize=1", "--encoding=UTF8", *language, "--auth=md5")
        login = (f"--username={self.user}", f"--pwfile={node.home}/password")
        steps = [self._run("initdb", "-D", node.data, *options, *login)]
        if os.geteuid() == 0:
            steps.insert(0, ("chown", f"{NOBODY}:{NOBODY}", node.data))
        alone = self._run("postgres", "--single", "-F", "-D", node.data, "-c", "exit_on_error=on", "postgres")
        return [*steps, ("sh", "-c", '"$@" < "$0"', f"{node.home}/first.sql", *alone)]

    def command(self, node: Node) -> Sequence[str]:
        settings = {**POSTGRES_DEFAULTS, **self.settings}
        options = [f"--{name}={setting_text(value, 'on', 'off')}" for name, value in settings.items()]
        place = ("-D", node.data, "-h", node.listen or node.host, "-p", str(node.port), "-k", "")
        return self._run("postgres", *place, *options)

    def has_started(self, node: Node) -> bool:
        """The server then asks for the password instead of sending an error."""
        login = f"user\0{self.user}\0database\0{self.database}\0\0".encode()
        return _first_byte(node, struct.pack("!IHH", 8 + len(login), 3, 0) + login) == b"R"

    def state(self, node: Node) -> State[Any]:
        login = self._superuser(node)
        return PostgresState(login, self._patience_s(node))

    def queries(self, node: Node, log: Path) -> int | None:
        """Counts logins, which `has_started` never completes."""
        if not POSTGRES_LOGGING.isdisjoint(self.settings):
            return None
        return count_in(log, "connection authorized: ")

    def _run(self, program: str, *arguments: str) -> tuple[str, ...]:
        return (*(AS_NOBODY if os.geteuid() == 0 else ()), str(self._folder / program), *arguments)


class Redis(Server):
    """A Redis or Valkey server. For a node called `cache`, other nodes get the placeholders `{cache_url}`,
    `{cache_host}` and `{cache_port}`.

    It syncs every write, so that a failure points at your service. Give it your own settings as keywords to
    see what they lose, for example `Redis(appendfsync="everysec")` or `Redis(appendonly=False)`. `program` is
    the server, if you want another than `redis-server` or `valkey-server` on `PATH`.

    Raises ValueError, for example if neither is installed."""

    store = REDIS

    def __init__(self, *, program: str | os.PathLike[str] | None = None, **settings: Setting) -> None:
        super().__init__(settings, ("port", "bind", "dir", "daemonize", "requirepass"))
        names = ["redis-server", "valkey-server"] if program is None else [os.fspath(program)]
        if (found := next(filter(None, map(installed, names)), None)) is None:
            raise ValueError(_missing("Redis", " or ".join(names), "redis-server", "program"))
        self._program = found

    def url(self, node: Node) -> str:
        return f"redis://{node.address}/0"

    def command(self, node: Node) -> Sequence[str]:
        words = [
            self._program,
            "--bind",
            node.listen or node.host,
            "--port",
            str(node.port),
            "--dir",
            node.data,
        ]
        for name, value in {**REDIS_DEFAULTS, **self.settings}.items():
            words += [f"--{name.replace('_', '-')}", setting_text(value, "yes", "no")]
        return words

    def has_started(self, node: Node) -> bool:
        return _first_byte(node, b"PING\r\n") == b"+"

    def state(self, node: Node) -> State[Any]:
        return RedisState(node.host, node.port, node.name)

    def queries(self, node: Node, log: Path) -> int | None:
        """Counts all commands but the two that the harness sends."""
        with socket.create_connection((node.host, node.port), PROBE_S) as connection:
            connection.sendall(b"INFO commandstats\r\n")
            with connection.makefile("rb") as response:
                size = re.fullmatch(rb"\$(\d+)\r\n", response.readline())
                if size is None:
                    return None
                counts = re.findall(rb"cmdstat_(\S+?):calls=(\d+)", response.read(int(size[1])))
        return sum(int(calls) for command, calls in counts if command not in (b"ping", b"info"))


def setting_text(value: Setting, true: str, false: str) -> str:
    return (true if value else false) if isinstance(value, bool) else str(value)


def _first_byte(node: Node, request: bytes) -> bytes:
    with socket.create_connection((node.host, node.port), PROBE_S) as connection:
        connection.sendall(request)
        return connection.recv(1_024)[:1]


def installed(program: str) -> str | None:
    """Also looks beside the interpreter, for a conda environment that is not activated."""
    found = shutil.which(program) or shutil.which(program, path=Path(sys.executable).parent)
    return found and os.path.abspath(found)


def _postgres_folder(given: str | os.PathLike[str] | None) -> Path:
    if given is not None:
        folders = [Path(given).absolute()]
    else:
        packaged = [folder for pattern in POSTGRES_FOLDERS for folder in Path("/").glob(pattern)]
        folders = sorted(packaged, key=lambda folder: [-int(n) for n in re.findall(r"\d+", str(folder))])
        if found := installed("initdb"):
            folders.insert(0, Path(found).resolve().parent)
    for folder in folders:
        if (folder / "initdb").exists() and (folder / "postgres").exists():
            return folder
    raise ValueError(_missing("Postgres", f"{given}/initdb" if given else "initdb", "postgresql", "programs"))


@cache
def _postgres_version(folder: Path) -> int | None:
    """Reads the program, because a simulated test cannot run it. A wrapper script shows no version."""
    found = re.search(rb"\(PostgreSQL\) (\d+)", (folder / "initdb").read_bytes())
    return int(found[1]) if found else None


@cache
def _usual_locale(folder: Path) -> tuple[str, ...]:
    """The options of `initdb` for `USUAL_LOCALE`. Small images lack it, but ICU has nearly the same rules."""
    if _has_locale(USUAL_LOCALE):
        return (f"--locale={USUAL_LOCALE}",)
    has_icu = (
        b"libicu" in (folder / "postgres").read_bytes() and b"icu-locale" in (folder / "initdb").read_bytes()
    )
    plain = "C.UTF-8" if _has_locale("C.UTF-8") else "C"
    return (f"--locale={plain}", *(("--locale-provider=icu", "--icu-locale=en-US") if has_icu else ()))


def _has_locale(name: str) -> bool:
    before = setlocale(LC_COLLATE)
    try:
        setlocale(LC_COLLATE, name)
    except (LocaleError, ValueError):
        return False
    setlocale(LC_COLLATE, before)
    return True


def _missing(kind: str, program: str, package: str, option: str) -> str:
    return (
        f"{kind}: {program} was not found. Install it with `apt install {package}` or "
        f"`conda install -c conda-forge {package}`, or say where it is: {kind}({option}=...)"
    )
