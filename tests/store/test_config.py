"""The configuration of a node: reading, writing, and the messages for invalid files."""

from __future__ import annotations

from pathlib import Path

import pytest

from stormcellar.store.config import (
    BucketConfig,
    ConfigError,
    NodeConfig,
    Timing,
    TlsFiles,
    load,
    reference,
    to_toml,
)
from stormcellar.store.core.options import MS, SECOND, Options
from stormcellar.store.net.address import Address, parse_address
from tests.support.golden import assert_golden

GOOD = {
    "name": '"n1"',
    "cluster": '"demo"',
    "listen": '"127.0.0.1:0"',
    "data": '"data"',
    "peers": '{n1 = "127.0.0.1:7000", n2 = "127.0.0.1:7001", n3 = "127.0.0.1:7002"}',
}


def written(directory: Path, **changes: str | None) -> Path:
    path = directory / "node.toml"
    entries = GOOD | changes
    path.write_text("".join(f"{key} = {value}\n" for key, value in entries.items() if value is not None))
    return path


def test_reference_is_file_of_defaults(tmp_path: Path) -> None:
    path = tmp_path / "n1.toml"
    path.write_text(reference())
    assert load(path) == NodeConfig(
        name="n1",
        cluster="demo",
        listen=Address("127.0.0.1", 7000),
        data=tmp_path / "data" / "n1",
        peers={"n2": Address("127.0.0.1", 7001), "n3": Address("127.0.0.1", 7002)},
        buckets={"carts": BucketConfig(3, "siblings")},
        pinned={"n2": Address("127.0.0.1", 7001)},
    )


@pytest.mark.parametrize("key", ["http", "advertise", "seeds", "secret_file", "tls"])
def test_reference_examples_are_valid(tmp_path: Path, key: str) -> None:
    text = reference()
    if key == "tls":
        head, _, tail = text.partition("# [tls]")
        example = "[tls]" + tail.partition("\n\n")[0].replace("\n# ", "\n") + "\n"
        text = head + example + tail.partition("\n\n")[2]
    else:
        text = text.replace(f"# {key} = ", f"{key} = ")
    path = tmp_path / "n1.toml"
    path.write_text(text)
    assert getattr(load(path), key)


def test_defaults_agree_with_options() -> None:
    assert Timing().options() == Options()


def test_written_file_is_read_back(tmp_path: Path) -> None:
    every = NodeConfig(
        name="n.4",
        cluster="demo",
        listen=Address("::", 7000),
        data=tmp_path / 'odd "name" \x7f\n é',
        log="json",
        reserve_mb=1,
        memory_mb=200,
        join=True,
        allow_remote=True,
        http=Address("10.0.0.4", 8000),
        advertise=Address("10.0.0.4", 7000),
        seeds=(Address("10.0.0.1", 7000), Address("fe80::1", 7000)),
        peers={"n.1": Address("10.0.0.1", 7000), "n2": Address("10.0.0.2", 7000)},
        pinned={"n.1": Address("10.0.0.9", 7001)},
        tls=TlsFiles(tmp_path / "a", tmp_path / "b", tmp_path / "c"),
        operators=("ops", "ann"),
        timing=Timing(probe_ms=7, hint_life_s=9),
    )
    first = NodeConfig(
        name="n1",
        cluster="demo",
        listen=Address("127.0.0.1", 0),
        data=tmp_path,
        replication=1,
        vnodes=8,
        insecure=True,
        secret_file=None,
        buckets={"b.1": BucketConfig(1, "set"), "plain": BucketConfig()},
    )
    for config in (every, first):
        path = tmp_path / "node.toml"
        path.write_text(to_toml(config), encoding="utf-8")
        assert load(path) == config


def test_timing_units_follow_names(tmp_path: Path) -> None:
    timing = "{probe_ms = 200, compare_s = 0, scrub_s = 60, tombstone_grace_s = 20, hint_life_s = 10}"
    options = load(written(tmp_path, timing=timing)).options()
    assert options.probe_nanos == 200 * MS
    assert options.compare_nanos == 0
    assert options.scrub_nanos == 60 * SECOND
    assert (options.tombstone_grace_nanos, options.hint_life_nanos) == (20 * SECOND, 10 * SECOND)


def test_defaults_of_single_node(tmp_path: Path) -> None:
    config = load(written(tmp_path, peers=None))
    assert (config.nodes, config.peers, config.replication, config.vnodes) == (("n1",), {}, 1, 64)


def test_peers_order_and_own_entry(tmp_path: Path) -> None:
    one = load(written(tmp_path, peers='{n3 = "127.0.0.1:3", n2 = "127.0.0.1:2"}'))
    other = load(written(tmp_path, peers='{n1 = "127.0.0.1:9", n2 = "127.0.0.1:2", n3 = "127.0.0.1:3"}'))
    assert one == other


REFUSED: list[dict[str, str | None]] = [
    {"colour": '"red"'},
    {"name": None},
    {"data": None},
    {"name": "1"},
    {"replication": '"3"'},
    {"replication": "true"},
    {"allow_remote": "1"},
    {"peers": '"n2"'},
    {"name": '"a b"'},
    {"name": '"-"'},
    {"cluster": f'"{"c" * 65}"'},
    {"data": '""'},
    {"listen": '"7000"'},
    {"listen": '"127.0.0.1:99999"'},
    {"listen": '"0.0.0.0:7000"'},
    {"listen": '"example.org:7000"'},
    {"peers": '{n2 = "nowhere"}'},
    {"peers": '{n2 = "127.0.0.1:0"}'},
    {"peers": "{n2 = 7000}"},
    {"peers": '{"n 2" = "127.0.0.1:1"}'},
    {"peers": '{n2 = "h:1", n3 = "h:1"}'},
    {"peers": '{n2 = "a..b:1"}'},
    {"listen": '"127.0.0.1:7001"'},
    {"replication": "4"},
    {"replication": "0"},
    {"vnodes": "0"},
    {"vnodes": "4097"},
    {"http": '"7000"'},
    {"listen": '"127.0.0.1:7"', "http": '"127.0.0.1:7"'},
    {"http": '"0.0.0.0:8000"'},
    {"http": '"10.0.0.1:8000"', "allow_remote": "true", "insecure": "true"},
    {"listen": '"10.0.0.1:7000"', "allow_remote": "true"},
    {"listen": '"0.0.0.0:7000"', "allow_remote": "true", "insecure": "true"},
    {"advertise": '"h:0"'},
    {"redis_advertise": '"h:0"'},
    {"redis": '"127.0.0.1:9000"', "redis_advertise": '"0.0.0.0:9000"'},
    {"insecure": "true", "secret_file": '"s"'},
    {"tls": '{cert = "c", key = "k", ca = "a"}', "secret_file": '"s"'},
    {"tls": '{cert = "c"}'},
    {"tls": '{cert = "c", key = "k", ca = ""}'},
    {"tls": '{colour = "c"}'},
    {"secret_file": '""'},
    {"operators": '["ops"]'},
    {"log": '"xml"'},
    {"memory_mb": "64"},
    {"reserve_mb": "-1"},
    {"seeds": '"h:1"'},
    {"seeds": "[1]"},
    {"seeds": '["h:0"]'},
    {"seeds": str(["h:1"] * 17)},
    {"join": "true", "peers": None},
    {"join": "true", "replication": "3"},
    {"join": "true", "buckets": "{b = {}}"},
    {"pinned": '{n2 = "h"}'},
    {"buckets": "{b = 3}"},
    {"buckets": '{"a/b" = {}}'},
    {"buckets": "{b = {n = 4}}"},
    {"buckets": '{b = {conflict = "none"}}'},
    {"buckets": "{b = {m = 1}}"},
    {"timing": "{probe_s = 1}"},
    {"timing": "{probe_ms = 1.5}"},
    {"timing": "{probe_ms = -1}"},
    {"timing": "{hint_life_s = 100, tombstone_grace_s = 100}"},
    {"peers": '{n2 = "h:1", n2 = "h:2"}'},
    {"name": "="},
    {"vnodes": "9" * 5000},
    {"name": "[" * 5000},
]


def test_refusals_name_key_value_and_range(tmp_path: Path) -> None:
    """The messages are in golden/config.txt, each below the changed keys."""
    lines = []
    for changes in REFUSED:
        path = written(tmp_path, **changes)
        with pytest.raises(ConfigError) as caught:
            load(path)
        message = str(caught.value)
        assert message.startswith(f"{path}: ")
        assert "\n" not in message
        shown = ", ".join([f"{key} = {value}"[:60] for key, value in changes.items()])
        message, toml, _ = message.removeprefix(f"{path}: ").partition("TOML: ")  # the rest is tomllib's
        lines.append(f"{shown}\n    {message}{toml.strip()}\n")
    assert_golden(Path(__file__).parent / "golden" / "config.txt", "".join(lines))


def test_load_when_file_is_unreadable(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"none\.toml: cannot be read: No such file or directory"):
        load(tmp_path / "none.toml")
    (tmp_path / "latin.toml").write_bytes(b'name = "\xe9"')
    with pytest.raises(ConfigError, match=r"latin\.toml: is not TOML: "):
        load(tmp_path / "latin.toml")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_load_in_other_encodings(tmp_path: Path, encoding: str) -> None:
    file = written(tmp_path)
    plain = load(file)
    file.write_bytes(file.read_text(encoding="utf-8").replace("\n", "\r\n").encode(encoding))
    assert load(file) == plain


def test_remote_address_with_authentication(tmp_path: Path) -> None:
    remote = {"listen": '"10.0.0.1:7000"', "allow_remote": "true"}
    for proof in (
        {"insecure": "true"},
        {"secret_file": '"s"'},
        {"tls": '{cert = "c", key = "k", ca = "a"}'},
    ):
        assert load(written(tmp_path, **remote, **proof)).listen == Address("10.0.0.1", 7000)
    for loopback in ("127.3.2.1:1", "localhost:1", "[::1]:1"):
        assert load(written(tmp_path, listen=f'"{loopback}"')).listen.port == 1


@pytest.mark.parametrize("text", ["127.0.0.1:7000", "[::1]:7000", "node.example:1"])
def test_address_round_trip(text: str) -> None:
    assert str(parse_address(text)) == text


@pytest.mark.parametrize(
    "text",
    [
        *("", ":", ":7000", "host", "host:", "host:x", "::1:7000", "host:-1", "host:1_0", "h:٣"),
        *("a..b:1", f"{'x' * 64}:1", "a\0b:1", "\udcff:1", "a b:1", "[]:1"),
    ],
)
def test_parse_address_when_malformed(text: str) -> None:
    with pytest.raises(ValueError, match="is not an address"):
        parse_address(text)
