"""Real databases as systems for `--system`, with safe settings and with ones that lose acknowledged data.
Each is one server, which the clients of all nodes ask."""

from __future__ import annotations

import glob
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import ClassVar

import trio

from stormcellar.harness.core.interfaces.cluster import Lost, NotSent, Session
from stormcellar.harness.definitions.database.base import Daemon, Site
from stormcellar.store.core.messages import Body, Cas, Done, Failed, Found, Get, Put, Response

POSTGRES = max(glob.glob("/usr/lib/postgresql/*/bin"), default="/usr/lib/postgresql/bin")
"""The programs of Debian's newest one."""


class Database(ABC):
    """A `System` with one daemon."""

    name: ClassVar[str]
    port: ClassVar[int]
    role_names = ("server",)
    begins_anew = False
    session: ClassVar[type[Wire]]

    async def setup(self, site: Site, sites: Sequence[Site]) -> None:
        self.server = sites[0]
        await site.run(["mkdir", "-p", self.data(site)])

    @abstractmethod
    def argv(self, site: Site) -> tuple[str, ...]: ...

    def daemons(self, site: Site) -> tuple[Daemon, ...]:
        return (Daemon(self.name, self.argv(site), self.logs(site)[0]),)

    def data(self, site: Site) -> str:
        return f"{site.home}/data"

    async def connect(self, site: Site) -> Session:
        session = self.session(await self.server.dial(self.port))
        try:
            with trio.fail_after(5):
                await session.begin()
        except (trio.TooSlowError, trio.BrokenResourceError, Lost) as error:
            await session.close()
            raise NotSent(f"{self.name} lets nobody in: {error}") from None
        return session

    async def serves(self, site: Site) -> bool:
        try:
            session = await self.connect(site)
            answer = await session.request(Get("any", "linearizable"), 2)
            await session.close()
        except (NotSent, Lost):
            return False
        return isinstance(answer, Found)

    async def roles(self, sites: Sequence[Site], running: Sequence[str]) -> Mapping[str, tuple[str, ...]]:
        return {"server": (self.server.node,)}

    def logs(self, site: Site) -> tuple[str, ...]:
        return (f"{site.home}/{self.name}.log",)

    async def teardown(self, site: Site) -> None:  # noqa: B027 (nothing is outside of `home`)
        pass


class Wire(ABC):
    """A client's connection; implements `Session`."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.stream = stream
        self._unread = b""

    async def begin(self) -> None:  # noqa: B027 (some databases want no login)
        """Logs in."""

    @abstractmethod
    async def answer(self, body: Body) -> Response: ...

    async def request(self, body: Body, timeout_s: float) -> Response:
        try:
            with trio.fail_after(timeout_s):
                return await self.answer(body)
        except (trio.TooSlowError, trio.BrokenResourceError) as error:
            raise Lost(str(error) or "no answer in time") from None

    async def close(self) -> None:
        await self.stream.aclose()

    async def exactly(self, count: int) -> bytes:
        while len(self._unread) < count:
            more = await self.stream.receive_some()
            if not more:
                raise Lost("the server hung up")
            self._unread += more
        data, self._unread = self._unread[:count], self._unread[count:]
        return data


CAS = """
if redis.call('GET', KEYS[1]) ~= (ARGV[1] ~= '' and ARGV[1]) then return 0 end
redis.call('SET', KEYS[1], ARGV[2])
return 1
"""


class RedisWire(Wire):
    async def answer(self, body: Body) -> Response:
        match body:
            case Get(key):
                held = await self.ask("GET", key)
                return Found(1, held if isinstance(held, bytes) else None)
            case Put(key, value):
                await self.ask("SET", key, value)
                return Done(1)
            case Cas(key, expect, value):
                done = await self.ask("EVAL", CAS, "1", key, expect or b"", value)
                return Done(1) if done == 1 else Failed(1, "mismatch", "")
        raise NotSent(f"registers know no {type(body).__name__}")

    async def ask(self, *words: str | bytes) -> bytes | int | None:
        data = [word.encode() if isinstance(word, str) else word for word in words]
        asked = b"".join([b"$%d\r\n%s\r\n" % (len(word), word) for word in data])
        await self.stream.send_all(b"*%d\r\n%s" % (len(data), asked))
        kind, line = await self.exactly(1), b""
        while not line.endswith(b"\r\n"):
            line += await self.exactly(1)
        match kind:
            case b"$":
                return None if line == b"-1\r\n" else (await self.exactly(int(line) + 2))[:-2]
            case b":":
                return int(line)
            case b"-":
                raise Lost(line.decode().strip())
        return line


class RedisInMemory(Database):
    """Keeps nothing on disk."""

    name = "redis"
    port = 6379
    session = RedisWire
    persistence: ClassVar[tuple[str, ...]] = ("--save", "", "--appendonly", "no")

    def argv(self, site: Site) -> tuple[str, ...]:
        open_to_all = ("--bind", "0.0.0.0", "--protected-mode", "no", "--port", str(self.port))
        return ("redis-server", *open_to_all, "--dir", self.data(site), *self.persistence)


class RedisOnDisk(RedisInMemory):
    persistence = ("--save", "", "--appendonly", "yes", "--appendfsync", "always")


class PostgresWire(Wire):
    async def begin(self) -> None:
        body = b"\0\3\0\0user\0postgres\0database\0postgres\0\0"
        await self.stream.send_all((len(body) + 4).to_bytes(4, "big") + body)
        await self.rows()
        await self.query("CREATE TABLE IF NOT EXISTS registers (key text PRIMARY KEY, value text)")

    async def answer(self, body: Body) -> Response:
        match body:
            case Get(key):
                rows = await self.query(f"SELECT value FROM registers WHERE key = '{key}'")
                return Found(1, rows[0] if rows else None)
            case Put(key, value):
                await self.query(f"{_insert(key, value)} DO UPDATE SET value = excluded.value")
                return Done(1)
            case Cas(key, None, value):
                done = await self.query(f"{_insert(key, value)} DO NOTHING RETURNING key")
            case Cas(key, expect, value):
                where = f"key = '{key}' AND value = '{_text(expect)}'"
                done = await self.query(
                    f"UPDATE registers SET value = '{_text(value)}' WHERE {where} RETURNING key"
                )
            case _:
                raise NotSent(f"registers know no {type(body).__name__}")
        return Done(1) if done else Failed(1, "mismatch", "")

    async def query(self, sql: str) -> list[bytes]:
        body = sql.encode() + b"\0"
        await self.stream.send_all(b"Q" + (len(body) + 4).to_bytes(4, "big") + body)
        return await self.rows()

    async def rows(self) -> list[bytes]:
        """The first column of the answer; raises `Lost` for an error."""
        rows, error = [], b""
        while True:
            kind = await self.exactly(1)
            body = await self.exactly(int.from_bytes(await self.exactly(4), "big") - 4)
            if kind == b"D":
                rows.append(body[6 : 6 + int.from_bytes(body[2:6], "big")])
            elif kind == b"E":
                error = body
            if kind == b"Z" or b"FATAL" in error or b"PANIC" in error:
                if error:
                    raise Lost(error.replace(b"\0", b" ").decode())
                return rows


def _insert(key: str, value: bytes) -> str:
    return f"INSERT INTO registers VALUES ('{key}', '{_text(value)}') ON CONFLICT (key)"


def _text(value: bytes | None) -> str:
    """A value of the workload, which is a number."""
    return (value or b"").decode()


class PostgresWithoutFsync(Database):
    """Acknowledges writes before they are on disk."""

    name = "postgres"
    port = 5432
    session = PostgresWire
    fsync: ClassVar[str] = "off"
    run_as = ("setpriv", "--reuid", "postgres", "--regid", "postgres", "--init-groups")

    async def setup(self, site: Site, sites: Sequence[Site]) -> None:
        await super().setup(site, sites)
        data = f"{self.data(site)}/pg"
        await site.run(["install", "-d", "-o", "postgres", "-m", "700", data])
        words = [*self.run_as, f"{POSTGRES}/initdb", "-D", data, "-A", "trust", "-N", "--wal-segsize=1"]
        await site.host.run(words, sudo=True, timeout_s=120)
        await site.run(["sh", "-c", f"echo host all all all trust >> {data}/pg_hba.conf"])

    def argv(self, site: Site) -> tuple[str, ...]:
        settings = {"listen_addresses": "*", "unix_socket_directories": "", "fsync": self.fsync}
        given = [word for name, value in settings.items() for word in ("-c", f"{name}={value}")]
        return (*self.run_as, f"{POSTGRES}/postgres", "-D", f"{self.data(site)}/pg", *given)


class Postgres(PostgresWithoutFsync):
    fsync = "on"
