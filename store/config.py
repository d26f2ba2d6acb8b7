"""The configuration of a node: one TOML file, checked as a whole before the node opens anything.

The fields of `NodeConfig` are the only description of the keys: `load` reads a file by them, `to_toml` writes
one, and `reference` documents them for `kv node --help`.

`peers`, `replication`, `vnodes`, `buckets` and `await_load` describe the cluster at its start. The nodes
agree on all later changes among themselves; no file needs an edit for them.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from types import UnionType
from typing import Annotated, Any, Final, Literal, TypeVar, get_args, get_origin

from msgspec import Meta, Struct
from msgspec.structs import fields, replace

from stormcellar.encoding import encoding_of
from stormcellar.errors import InvalidInput
from stormcellar.loopback import is_loopback
from stormcellar.store.core.messages import REPLICATION_MAX, Bucket, Conflict, Layout
from stormcellar.store.core.messages.layout import BUCKETS_MAX
from stormcellar.store.core.options import MS, SECOND, Options
from stormcellar.store.core.ownership.layout import AWAITS_LOAD
from stormcellar.store.net.address import Address, is_wildcard, parse_address, parse_name
from stormcellar.store.net.peer_wire import POINTS_MAX

SEEDS_MAX: Final = 16
YEAR_S: Final = 365 * 86_400
COMMENT_COLUMN: Final = 40
REDIS_TIMEOUT_MS: Final = 2_000
"""By default, go-redis repeats a command after 3 seconds without a response, and redis-py after 5."""

S = TypeVar("S", bound=Struct)
T = TypeVar("T")


class ConfigError(InvalidInput):
    """One sentence with the file, the key, its value and the allowed values."""


def doc(text: str, least: int | None = None, most: int | None = None, example: object = None) -> Meta:
    """The description of a key. A key without a default value has an `example`."""
    return Meta(description=text, ge=least, le=most, examples=None if example is None else [example])


class TlsFiles(Struct, frozen=True):
    """Files in PEM: the node's certificate and private key, and the authority's certificate."""

    cert: Path
    key: Path
    ca: Path


class BucketConfig(Struct, frozen=True):
    """`n`: copies of each key; None: as many as `replication` says."""

    n: Annotated[int | None, doc("copies of each key", 1, REPLICATION_MAX)] = None
    conflict: Conflict = "lww"


class Timing(Struct, frozen=True):
    """The pace of a node's background protocols, in the units of the names."""

    probe_ms: Annotated[int, doc("time between two gossip probes; 0: no gossip", 0, 60_000)] = 1_000
    compare_s: Annotated[int, doc("time between comparisons with another replica; 0: none", 0, 86_400)] = 10
    scrub_s: Annotated[int, doc("time to read and check all records; 0: no checks", 0, YEAR_S)] = 86_400
    tombstone_grace_s: Annotated[int, doc("how long a deletion is kept at least", 1, 10 * YEAR_S)] = 86_400
    hint_life_s: Annotated[int, doc("how long a hint is kept; less than the grace", 1, 10 * YEAR_S)] = 10_800
    transfer_per_second: Annotated[int, doc("records that a new owner fetches", 1, 1_000_000)] = 50_000

    def options(self, **others: Any) -> Options:
        return Options(
            probe_nanos=self.probe_ms * MS,
            compare_nanos=self.compare_s * SECOND,
            scrub_nanos=self.scrub_s * SECOND,
            tombstone_grace_nanos=self.tombstone_grace_s * SECOND,
            hint_life_nanos=self.hint_life_s * SECOND,
            transfer_per_second=self.transfer_per_second,
            **others,
        )


FIRST_NODES: Final = {"n1": "127.0.0.1:7000", "n2": "127.0.0.1:7001", "n3": "127.0.0.1:7002"}
CERTIFICATES: Final = {"cert": "certs/n1.pem", "key": "certs/n1.key", "ca": "certs/ca.pem"}
CARTS: Final = {"carts": {"n": 3, "conflict": "siblings"}}


class NodeConfig(Struct, frozen=True, kw_only=True):
    """All keys of the file. `load` resolves paths from its directory, and removes the node from `peers`."""

    name: Annotated[str, doc("name of this node", example="n1")]
    cluster: Annotated[str, doc("nodes and clients of another cluster are refused", example="demo")]
    listen: Annotated[Address, doc("for nodes and clients; port 0: a free one", example="127.0.0.1:7000")]
    data: Annotated[Path, doc("data directory; relative paths start at this file", example="data/n1")]
    log: Annotated[Literal["text", "json"], doc("format of the log lines on stderr: text or json")] = "text"
    traces: Annotated[
        Path | None, doc("OpenTelemetry's JSON, for requests with traceparent", example="traces.jsonl")
    ] = None
    reserve_mb: Annotated[int, doc("free disk space that only deletions may use", 0, 1 << 20)] = 64
    memory_mb: Annotated[int, doc("requests and messages; the rest takes 250 MB more", 128, 1 << 20)] = 512
    replication: Annotated[int, doc("copies of each key, or all nodes if fewer", 1, REPLICATION_MAX)] = 3
    vnodes: Annotated[int, doc("points of each node on the hash ring", 1, 4096)] = 64
    join: Annotated[bool, doc("join a running cluster; it gives replication, vnodes and buckets")] = False
    await_load: Annotated[bool, doc("a new cluster refuses clients until 'kv load' has finished")] = False
    allow_remote: Annotated[bool, doc("listen on addresses that other machines can reach")] = False
    insecure: Annotated[bool, doc("accept other machines without tls or secret_file")] = False
    http: Annotated[Address | None, doc("also serve HTTP", example="127.0.0.1:8000")] = None
    redis: Annotated[Address | None, doc("also serve Redis' clients", example="127.0.0.1:9000")] = None
    redis_advertise: Annotated[
        Address | None, doc("what Sentinel names; port 0: that of 'redis'", example="n1.example.com:9000")
    ] = None
    redis_flush: Annotated[bool, doc("let FLUSHDB delete all linearizable keys")] = False
    redis_scripts: Annotated[bool, doc("let Redis' clients run Lua, in a child process")] = True
    redis_timeout_ms: Annotated[int, doc("for a command; less than clients wait", 100, 600_000)] = (
        REDIS_TIMEOUT_MS
    )
    advertise: Annotated[Address | None, doc("if others do not reach 'listen'", example="10.0.0.4:7000")] = (
        None
    )
    seeds: Annotated[tuple[Address, ...], doc("nodes that know the others", example=["10.0.0.1:7000"])] = ()
    secret_file: Annotated[
        Path | None, doc("for labs: authenticates, does not encrypt", example="secret")
    ] = None
    operators: Annotated[
        tuple[str, ...], doc("names of clients' certificates; only these change the cluster", example=["ops"])
    ] = ()
    peers: Annotated[
        Mapping[str, Address], doc("the first nodes; the same on all of them", example=FIRST_NODES)
    ] = {}
    buckets: Annotated[
        Mapping[str, BucketConfig],
        doc(f"keys carts/...; conflict: {' '.join(get_args(Conflict))}", example=CARTS),
    ] = {}
    tls: Annotated[
        TlsFiles | None, doc("made by 'kv certs init'; encrypts everything", example=CERTIFICATES)
    ] = None
    pinned: Annotated[
        Mapping[str, Address], doc("addresses that gossip does not change", example={"n2": "127.0.0.1:7001"})
    ] = {}
    timing: Annotated[Timing, doc("the pace of the background protocols")] = Timing()

    @property
    def nodes(self) -> tuple[str, ...]:
        """The first nodes of the cluster, this one included."""
        return tuple(sorted({self.name, *self.peers}))

    @property
    def ports(self) -> dict[str, Address]:
        """The addresses at which the node listens, by their keys."""
        every = {"listen": self.listen, "http": self.http, "redis": self.redis}
        return {key: address for key, address in every.items() if address is not None}

    def layout_buckets(self) -> tuple[Bucket, ...]:
        mark = {AWAITS_LOAD: BucketConfig()} if self.await_load else {}
        buckets = sorted({**self.buckets, **mark}.items())
        return tuple([Bucket(name, own.n or self.replication, own.conflict) for name, own in buckets])

    def ignored_keys(self, layout: Layout) -> dict[str, str]:
        """The keys that have no effect on a cluster with this layout, each with the reason and the remedy.
        Somebody who has raised `replication` after the first start would otherwise count on more replicas."""
        ignored = {}
        for key in ("replication", "vnodes"):
            if getattr(self, key) != (in_force := getattr(layout, key)):
                ignored[key] = (
                    f"the cluster began with {in_force}; to change that, load a dump into a new one"
                )
        for name in sorted(self.buckets.keys() - {bucket.name for bucket in layout.buckets}):
            ignored[f"buckets.{name}"] = "the cluster began without it; add it with the command kv bucket"
        if self.await_load and AWAITS_LOAD not in [bucket.name for bucket in layout.buckets]:
            ignored["await_load"] = "the cluster has been loaded, or began without this key; remove it"
        return ignored

    def options(self) -> Options:
        """Lack the address of the node itself, which is known once it listens."""
        peers = {peer: str(address) for peer, address in self.peers.items()}
        return self.timing.options(peers=peers, seeds=tuple(map(str, self.seeds)))


# Reading ---------------------------------------------------------------------------------------------


def load(path: Path) -> NodeConfig:
    """Read and check the file; raises `ConfigError`."""
    try:
        data = path.read_bytes()
        table = tomllib.loads(data.decode(encoding_of(data)))
    except OSError as error:
        raise ConfigError(f"{path}: cannot be read: {error.strerror}") from None
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"{path}: is not TOML: {error}") from None
    try:
        config = _struct("", NodeConfig, table, path.parent)
        peers = {peer: address for peer, address in config.peers.items() if peer != config.name}
        if "replication" not in table:
            config = replace(config, replication=min(config.replication, 1 + len(peers)))
        config = replace(config, peers=peers)
        _check_join(config, table)
        check(config)
    except ValueError as error:
        raise ConfigError(f"{path}: {error}") from None
    return config


def _struct(where: str, kind: type[S], table: Mapping[str, Any], base: Path) -> S:
    types = {field.name: field.type for field in fields(kind)}
    required = [field.name for field in fields(kind) if field.required]
    for name in table:
        if name not in types:
            raise ValueError(f"key {where + name!r} is unknown; allowed are {', '.join(types)}")
    for name in required:
        if name not in table:
            raise ValueError(f"key {where + name!r} is missing; required are {', '.join(required)}")
    return kind(**{name: _value(where + name, types[name], given, base) for name, given in table.items()})


def _value(key: str, kind: Any, given: Any, base: Path) -> Any:
    """`given` as a value of the annotated type `kind`, with paths below `base`; raises `ValueError`."""
    meta = Meta()
    if get_origin(kind) is Annotated:
        kind, meta = get_args(kind)
    if get_origin(kind) is UnionType:
        kind = get_args(kind)[0]
    form = get_origin(kind) or kind
    toml_type, allowed = _FORMS.get(form, (dict, "a table"))
    if form is Literal:
        allowed = f"one of {', '.join(get_args(kind))}"
    elif form is int:
        allowed = f"a whole number from {meta.ge} to {meta.le}"
    if (
        type(given) is not toml_type
        or (form is int and not meta.ge <= given <= meta.le)
        or (form is Literal and given not in get_args(kind))
        or (form is Path and (not given or "\0" in given))
    ):
        raise ValueError(f"key {key!r} must be {allowed}, not {given!r}")
    if form is str:
        return _parsed(key, parse_name, given)
    if form is Address:
        return _parsed(key, parse_address, given)
    if form is Path:
        return base / given
    if form is tuple:
        return tuple([_value(key, get_args(kind)[0], item, base) for item in given])
    if form is Mapping:
        item_kind = get_args(kind)[1]
        for name in given:
            _parsed(key, parse_name, name)
        return {name: _value(f"{key}.{name}", item_kind, item, base) for name, item in given.items()}
    return _struct(f"{key}.", form, given, base) if toml_type is dict else given


_FORMS: Final[dict[Any, tuple[Any, str]]] = {
    str: (str, "a string"),
    Address: (str, "a string HOST:PORT"),
    Path: (str, "a path"),
    Literal: (str, ""),
    int: (int, ""),
    bool: (bool, "true or false"),
    tuple: (list, "a list"),
}
"""The TOML type of each type of a field, and the description of the allowed values."""


def _parsed(key: str, parse: Callable[[str], T], text: str) -> T:
    try:
        return parse(text)
    except ValueError as error:
        raise ValueError(f"key {key!r}: {error}") from None


# Checks across keys ----------------------------------------------------------------------------------


def check(config: NodeConfig) -> None:
    """Raises `ValueError` for keys that contradict each other."""
    _check_access(config)
    _check_addresses(config)
    _check_sizes(config)


def _check_addresses(config: NodeConfig) -> None:
    others = [(f"peers.{name}", address) for name, address in config.peers.items()]
    others += [(f"pinned.{name}", address) for name, address in config.pinned.items()]
    others += [("seeds", address) for address in config.seeds]
    if config.advertise is not None:
        others.append(("advertise", config.advertise))
    elif is_wildcard(config.listen.host):
        raise ValueError(
            f"key 'advertise' is missing: other nodes cannot connect to '{config.listen}', which means all "
            "addresses of this machine"
        )
    for key, address in others:
        if address.port == 0:
            raise ValueError(f"key {key!r}: '{address}' needs a port from 1 to 65535")
    owners = {config.listen: f"{config.name} (key 'listen')"}
    for name, address in config.peers.items():
        if name != config.name and (other := owners.setdefault(address, name)) != name:
            raise ValueError(f"key 'peers': {other} and {name} have the same address {address}")
    keys: dict[Address, str] = {}
    for key, address in config.ports.items():
        if address.port and (other := keys.setdefault(address, key)) != key:
            raise ValueError(f"key {key!r}: {address} is already the address of {other!r}")
    if config.redis is None and (config.redis_flush or config.redis_timeout_ms != REDIS_TIMEOUT_MS):
        raise ValueError(
            "keys 'redis_flush' and 'redis_timeout_ms' need the key 'redis'; add it, or remove them"
        )
    if config.redis is None and not config.redis_scripts:
        raise ValueError("key 'redis_scripts' needs the key 'redis'; add it, or remove this one")
    if config.redis is None and config.redis_advertise is not None:
        raise ValueError("key 'redis_advertise' needs the key 'redis'; add it, or remove this one")
    if config.redis_advertise is not None and is_wildcard(config.redis_advertise.host):
        raise ValueError(
            f"key 'redis_advertise': clients cannot connect to '{config.redis_advertise}'; "
            "give the name or address by which they reach this node"
        )


def _check_access(config: NodeConfig) -> None:
    """Addresses that other machines can reach are allowed explicitly, and need authentication."""
    if config.operators and config.tls is None:
        raise ValueError("key 'operators' names clients' certificates, so it needs 'tls'")
    given = [name for name in ("tls", "secret_file", "insecure") if getattr(config, name)]
    if len(given) > 1:
        raise ValueError(f"keys {given[0]!r} and {given[1]!r} exclude each other; keep one of them")
    for key, address in config.ports.items():
        if is_loopback(address.host):
            continue
        if not config.allow_remote:
            raise ValueError(
                f"key {key!r}: other machines can reach '{address}'; "
                "allowed are loopback addresses, or any address with allow_remote = true"
            )
        if not given or (key != "listen" and config.insecure):
            other = ", or insecure = true" if key == "listen" else ""
            raise ValueError(
                f"key {key!r}: other machines can reach '{address}' and change all data "
                f"without authentication; set 'tls' or 'secret_file'{other}"
            )


def _check_join(config: NodeConfig, table: Mapping[str, Any]) -> None:
    if not config.join:
        return
    for key in ("replication", "vnodes", "buckets", "await_load"):
        if key in table:
            raise ValueError(
                f"key {key!r}: a node with join = true gets this from the cluster; remove the key"
            )
    if not config.peers and not config.seeds:
        raise ValueError("key 'join': a joining node needs 'seeds' or 'peers' to find the cluster")


def _check_sizes(config: NodeConfig) -> None:
    """The limits that depend on the number of nodes or on other keys."""
    count = len(config.nodes)
    sizes = [("replication", config.replication, count), ("vnodes", config.vnodes, POINTS_MAX // count)]
    sizes += [(f"buckets.{name}.n", bucket.n or 1, count) for name, bucket in config.buckets.items()]
    for key, value, most in sizes:
        if value > most:
            raise ValueError(f"key {key!r} must be 1 to {most} with {count} nodes, not {value}")
    buckets_max = BUCKETS_MAX - 1 if config.await_load else BUCKETS_MAX
    for key, items, most in (("seeds", config.seeds, SEEDS_MAX), ("buckets", config.buckets, buckets_max)):
        if len(items) > most:
            raise ValueError(f"key {key!r} must have at most {most} entries, not {len(items)}")
    life, grace = config.timing.hint_life_s, config.timing.tombstone_grace_s
    if life >= grace:
        raise ValueError(
            f"key 'timing.hint_life_s' must be less than tombstone_grace_s ({grace}), not {life}: "
            "a late hint would restore deleted data"
        )


# Writing ---------------------------------------------------------------------------------------------


def to_toml(config: NodeConfig) -> str:
    """A file that `load` reads as `config`. Default values are left out."""
    return "\n".join(_table("", config)) + "\n"


def reference() -> str:
    """All keys with their default values, as a file. Keys without one are commented out."""
    return "\n".join(_documented(NodeConfig)) + "\n"


def _table(header: str, values: Struct | Mapping[str, Any]) -> Iterator[str]:
    if isinstance(values, Struct):
        every = [(field.name, getattr(values, field.name), field.default) for field in fields(values)]
        values = {name: value for name, value, default in every if value != default}
    tables = {name: value for name, value in values.items() if isinstance(value, Struct | Mapping)}
    for name, value in values.items():
        if name not in tables:
            yield f"{_quoted(name)} = {_literal(value)}"
    for name, table in tables.items():
        if table:
            yield f"[{header}{_quoted(name)}]"
            yield from _table(f"{header}{_quoted(name)}.", table)


def _documented(kind: type[Struct]) -> Iterator[str]:
    for field in fields(kind):
        meta: Meta = get_args(field.type)[1]
        off = "# " if meta.examples and field.default in (None, ()) else ""
        shown = meta.examples[0] if meta.examples else field.default
        text = f"# {meta.description}" + (f" ({meta.ge} to {meta.le})" if meta.le is not None else "")
        if not isinstance(shown, Struct | Mapping):
            yield f"{off}{field.name} = {_literal(shown)}".ljust(COMMENT_COLUMN) + text
            continue
        yield ""
        yield f"{off}[{field.name}]".ljust(COMMENT_COLUMN) + text
        inner = _table(f"{field.name}.", shown) if isinstance(shown, Mapping) else _documented(type(shown))
        yield from [off + line for line in inner]


def _literal(value: Any) -> str:
    if isinstance(value, bool | int):
        return str(value).lower()
    if isinstance(value, list | tuple) and not isinstance(value, Address):
        return f"[{', '.join(map(_literal, value))}]"
    return json.dumps(str(value), ensure_ascii=False).replace("\x7f", "\\u007f")


def _quoted(name: str) -> str:
    return name if re.fullmatch(r"[A-Za-z0-9_-]+", name) else _literal(name)
