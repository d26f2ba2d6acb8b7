"""`kv dump` and `kv load`: all kinds of data, repeated and interrupted loads, files as users have them."""

from __future__ import annotations

import gzip
import json
import os
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import trio

from stormcellar.store.__main__ import main
from stormcellar.store.cli.dump_file import DumpedKey, DumpError, DumpFile, entry_line, first_line, last_line
from stormcellar.store.client import Cluster, open_cluster, streams
from stormcellar.store.config import BucketConfig
from stormcellar.store.core.messages import (
    COUNT_MAX,
    Admin,
    Bucket,
    Cas,
    Done,
    Failed,
    Found,
    FoundCount,
    FoundElements,
    FoundFields,
    FoundSiblings,
    Get,
    Put,
    ReadResponse,
    Request,
    Response,
)
from tests.support.fake_node import FakeNode, in_a_thread, know_each_other
from tests.support.nodes import real_nodes

BUCKETS = {
    "carts": BucketConfig(3, "siblings"),
    "visits": BucketConfig(2, "counter"),
    "tags": BucketConfig(3, "set"),
    "users": BucketConfig(3, "map"),
    "logs": BucketConfig(1),
}
HOUR_MS = 3_600_000
CONTENTS: list[tuple[str, str, ReadResponse]] = [
    ("ä\n", "linearizable", Found(0, "ö\u2028".encode())),
    ("empty", "linearizable", Found(0, b"")),
    ("ä\n", "quorum", Found(0, b"\xff\0", 0, 1_800_000_000_000)),
    ("carts/a", "quorum", FoundSiblings(0, (b"bread", b"milk"), b"")),
    ("tags/a", "quorum", FoundElements(0, (b"x", b"\xfe"))),
    ("users/a", "quorum", FoundFields(0, {"name": b"Ann", "key": b"value"})),
    ("visits/a", "quorum", FoundCount(0, -3)),
]
DUMP = b"".join(
    [
        first_line([Bucket("carts", 3, "siblings")]),
        *[entry_line(*content) for content in CONTENTS],
        last_line(len(CONTENTS)),
    ]
)


# The file ------------------------------------------------------------------------------------------------


def read(path: Path, data: bytes) -> list[DumpedKey]:
    path.write_bytes(data)
    with closing(DumpFile(str(path))) as file:
        assert file.buckets == [Bucket("carts", 3, "siblings")]
        return list(file)


@pytest.mark.parametrize(
    "save",
    [
        lambda text: text.encode(),
        lambda text: text.encode("utf-8-sig"),
        lambda text: text.encode("utf-16"),
        lambda text: text.encode("utf-16-be"),
        lambda text: text.replace("\n", "\r\n").encode(),
        lambda text: text.replace("\n", "\r\n").encode("utf-16"),
        lambda text: text.rstrip().encode(),
        lambda text: f"{text}\n\n".encode(),
        lambda text: gzip.compress(text.encode()),
        lambda text: gzip.compress(text.replace("\n", "\r\n").encode("utf-16")),
    ],
    ids=range(10),
)
def test_file_as_users_save_it(save: Callable[[str], bytes], tmp_path: Path) -> None:
    entries = read(tmp_path / "dump", save(DUMP.decode()))
    assert [(entry.line, entry.key, entry.level, entry.content) for entry in entries] == [
        (line, *content) for line, content in enumerate(CONTENTS, 2)
    ]


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_file_that_was_cut_off(pack: Callable[[bytes], bytes], tmp_path: Path) -> None:
    packed = pack(DUMP)
    for size in range(len(packed) - 1):
        with pytest.raises(DumpError, match=r"dump, line [0-9]+: "):
            read(tmp_path / "dump", packed[:size])


@pytest.mark.parametrize(
    ("line", "damage"),
    [
        (1, lambda line: line.replace(b'"version":2', b'"version":3')),
        (1, lambda line: line.replace(b'"time_ms":', b'"time_ms":-')),
        (1, lambda line: line.replace(b"siblings", b"sablings")),
        (1, lambda line: b"[]"),
        (3, lambda line: b""),
        (4, lambda line: line.replace(b'"expires_ms":1', b'"expires_ms":-')),
        (4, lambda line: line.replace(b"/wA=", b"/w!=")),
        (5, lambda line: line.replace(b"values", b"value")),
        (6, lambda line: line.replace(b"quorum", b"most")),
        (7, lambda line: line[:40] + b"\xff" + line[40:]),
        (8, lambda line: line.replace(b"-3", b'"-3"')),
        (9, lambda line: line.replace(b"7", b"8")),
        (9, lambda line: line + b"\n" + line),
    ],
    ids=range(13),
)
def test_damaged_line_is_named(line: int, damage: Callable[[bytes], bytes], tmp_path: Path) -> None:
    lines = DUMP.splitlines()
    damaged = damage(lines[line - 1])
    assert damaged != lines[line - 1]
    lines[line - 1 : line] = damaged.splitlines()
    expected = {3: 8}.get(line, line) + damaged.count(b"\n")
    with pytest.raises(DumpError, match=rf"dump, line {expected}: "):
        read(tmp_path / "dump", b"\n".join(lines))


def bound(path: Path, first: bytes) -> int:
    path.write_bytes(first + last_line(0))
    with closing(DumpFile(str(path))) as file:
        return file.revision_bound()


def test_revision_bound_grows_with_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also after a cluster was restored by a clock that was ahead, and on a machine whose clock is behind."""
    now_us, ahead = 1_800_000_000_000_000, 1_900_000_000_000_000
    monkeypatch.setattr("time.time_ns", lambda: now_us * 1_000)
    firsts = [
        b'{"format":"stormcellar-dump","version":1,"buckets":[]}\n',
        first_line([], 7),
        first_line([], ahead),
    ]
    dumped_us = now_us
    now_us += 5_000_000
    assert [bound(tmp_path / "dump", first) for first in firsts] == [now_us, now_us, ahead + 5_000_000]
    now_us = 0
    assert [bound(tmp_path / "dump", first) for first in firsts[1:]] == [dumped_us, ahead]


# Loading -------------------------------------------------------------------------------------------------


@pytest.fixture
def node() -> Iterator[FakeNode]:
    node = FakeNode("n1", lambda request: Done(request.id))
    with in_a_thread(node):
        know_each_other([node], 1)
        yield node


def load_lines(node: FakeNode, data: bytes) -> int:
    """The exit status of `kv load -`."""
    reading, writing = os.pipe()
    with os.fdopen(writing, "wb") as pipe:
        pipe.write(data)
    before = os.dup(0)
    os.dup2(reading, 0)
    try:
        return main(["load", "-", "--json", "--node", str(node.address)])
    finally:
        os.dup2(before, 0)
        os.close(before)
        os.close(reading)


def test_load_continues_past_problems(node: FakeNode, capsys: pytest.CaptureFixture[str]) -> None:
    """A node that is away for a moment, a key that no node accepts, and a key that has expired."""
    values = {"later": b"1", "invalid": b"2", "old": b"3"}
    codes = {"later": ["unavailable", "timeout"], "invalid": ["bad-request"]}

    def answer(request: Request) -> Response:
        if isinstance(request.body, Get):
            return Found(request.id, None)
        if isinstance(request.body, Admin):
            return Done(request.id)
        assert isinstance(request.body, Put)
        left = codes[request.body.key]
        return Failed(request.id, left.pop(0), "") if left else Done(request.id)

    node.answer = answer
    lines = [
        entry_line(key, "quorum", Found(0, value, 0, int(key == "old"))) for key, value in values.items()
    ]
    assert load_lines(node, b"".join([first_line([]), *lines, last_line(3)])) == 1
    loaded = json.loads(capsys.readouterr().out)
    refused = [{"line": 3, "key": "invalid", "error": "bad-request"}]
    assert loaded == {"written": 1, "kept": 0, "expired": 1, "refused": refused}
    assert codes == {"later": [], "invalid": []}


def test_load_raises_revisions_first(node: FakeNode, capsys: pytest.CaptureFixture[str]) -> None:
    """An old dump, and a node that is away for a moment and then turns out to be of an earlier release."""
    bodies, failures = [], [("unavailable", ""), ("bad-request", "action 'revisions' is not one of: join")]

    def answer(request: Request) -> Response:
        bodies.append(request.body)
        return Failed(request.id, *failures.pop(0)) if failures else Done(request.id)

    node.answer = answer
    first = b'{"format":"stormcellar-dump","version":1,"buckets":[]}\n'
    assert load_lines(node, first + entry_line("k", "linearizable", Found(0, b"v")) + last_line(1)) == 0
    assert [type(body) for body in bodies] == [Admin, Admin, Cas]
    assert int(bodies[0].arguments["above"]) > 10**15
    assert "fencing tokens may be lower" in json.loads(capsys.readouterr().out)["warning"]


def test_load_of_stream_that_ends_early(node: FakeNode, capsys: pytest.CaptureFixture[str]) -> None:
    lines = [entry_line(f"k{number}", "linearizable", Found(0, b"v")) for number in range(200)]
    assert load_lines(node, b"".join([first_line([]), *lines])) == 1
    loaded = json.loads(capsys.readouterr().out)
    assert (loaded["written"], loaded["code"], loaded["definite"]) == (200, "bad-request", False)
    assert "line 202" in loaded["error"]


# Whole clusters ------------------------------------------------------------------------------------------


async def fill(store: Cluster) -> None:
    """Data of all kinds, also in the forms that take several requests."""
    await store.put("greeting", "grüß dich\n".encode())
    await store.put("image", bytes(range(256)) * 100)
    await store.put("both", b"linearizable")
    await store.put("both", b"other", "quorum")
    await store.put("deleted", b"v")
    await store.delete("deleted")
    await store.put("session", b"ann", "quorum", ttl_ms=HOUR_MS)
    await store.put("short", b"gone", "one", ttl_ms=1)
    await store.put("carts/locked", b"a register in a bucket of siblings")
    for value in (b"milk", b"bread", b"\xff"):
        await store.put("carts/ann", value, "quorum")
    await store.incr("visits/today", 12)
    await store.incr("visits/today", -20)
    for first in range(0, 2_500, 500):
        await store.change_elements("tags/many", [b"%d" % number for number in range(first, first + 500)])
        await store.change_fields("users/many", {f"f{n}": b"%d" % n for n in range(first, first + 500)})
    await store.put("logs/1", b"one copy", "quorum")


def kv(capsysbinary: pytest.CaptureFixture[bytes], *words: str) -> tuple[int, bytes, bytes]:
    status = main([*words, "--cluster", "demo"])
    return (status, *capsysbinary.readouterr())


def contents(dump: bytes) -> dict[tuple[str, str], Any]:
    """The keys of a dump by level, with times of expiry in minutes."""
    _, *lines, last = map(json.loads, dump.splitlines())
    assert last == {"end": True, "keys": len(lines)}
    for line in lines:
        line["expires_ms"] = round(line.get("expires_ms", 0) / 60_000)
    return {(line.pop("level"), line.pop("key")): line for line in lines}


@pytest.mark.real
def test_load_into_another_cluster(tmp_path: Path, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    for name in ("old", "new"):
        (tmp_path / name).mkdir()

    async def change(address: str) -> None:
        """Leaves one set as an interrupted load does, and changes other keys."""
        async with open_cluster([address], "demo") as store:
            await store.change_elements("tags/many", remove=[b"%d" % number for number in range(100)])
            await store.put("greeting", b"newer")
            await store.put("session", b"newer", "quorum")
            await store.incr("visits/today", 100)

    async def first_fill(address: str) -> None:
        async with open_cluster([address], "demo") as store:
            await fill(store)

    with real_nodes(tmp_path / "old", 3, BUCKETS) as old:
        at_old = ("--node", old[0].address)
        trio.run(first_fill, old[0].address)
        status, dump, error = kv(capsysbinary, "dump", *at_old)
        assert (status, error) == (0, b"")
        file = tmp_path / "backup"
        file.write_bytes(dump)
        there = contents(dump)
        assert len(there) == 11
        with real_nodes(tmp_path / "new", 4) as new:
            at_new = ("--node", new[1].address)
            status, out, error = kv(capsysbinary, "load", str(file), *at_new)
            assert (status, out, b"kv bucket carts --n 3 --conflict siblings" in error) == (1, b"", True)
            loaded = json.loads(kv(capsysbinary, "load", str(file), "--buckets", "--json", *at_new)[1])
            assert loaded == {"written": 11, "kept": 0, "expired": 0, "refused": []}
            assert contents(kv(capsysbinary, "dump", *at_new)[1]) == there
            trio.run(change, new[2].address)
            assert kv(capsysbinary, "load", str(file), *at_new) == (
                0,
                b"keys: 1 written, 10 kept, 0 expired\n",
                b"",
            )
            kept = contents(kv(capsysbinary, "dump", *at_new)[1])
            assert {key for key in there if there[key] != kept[key]} == {
                ("linearizable", "greeting"),
                ("quorum", "session"),
                ("quorum", "visits/today"),
            }
            assert kv(capsysbinary, "load", str(file), "--existing", "overwrite", *at_new)[0] == 0
            assert contents(kv(capsysbinary, "dump", *at_new)[1]) == there
            assert list(contents(kv(capsysbinary, "dump", "carts/a", *at_new)[1])) == [
                ("quorum", "carts/ann")
            ]


@pytest.mark.real
def test_salvage_equals_dump(tmp_path: Path, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    async def first_fill(address: str) -> None:
        async with open_cluster([address], "demo") as store:
            await fill(store)
            for _ in range(40):
                await streams.append(store, "events/a", "paid")

    with real_nodes(tmp_path, 3, BUCKETS | {"events": BucketConfig(3, "stream")}) as nodes:
        trio.run(first_fill, nodes[0].address)
        dump = kv(capsysbinary, "dump", "--node", nodes[0].address)[1]
        assert main(["salvage", str(nodes[0].config)]) == 254
        assert b"is in use" in capsysbinary.readouterr().err
    assert main(["salvage", *[str(node.config) for node in nodes]]) == 0
    assert capsysbinary.readouterr().out.splitlines()[1:] == dump.splitlines()[1:]


@pytest.mark.real
def test_counter_beyond_one_replica_loads(tmp_path: Path, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    """Each replica may add `COUNT_MAX`. The load of `visits/begun` was interrupted after the first one."""
    counts = {"visits/up": 2 * COUNT_MAX, "visits/down": -COUNT_MAX - 7, "visits/begun": COUNT_MAX + 1}
    lines = [entry_line(key, "quorum", FoundCount(0, count)) for key, count in counts.items()]
    file = tmp_path / "backup"
    file.write_bytes(b"".join([first_line([]), *lines, last_line(len(lines))]))
    with real_nodes(tmp_path, 3, BUCKETS) as nodes:
        at = ("--node", nodes[0].address)
        assert kv(capsysbinary, "incr", "visits/begun", str(COUNT_MAX), *at)[0] == 0
        assert kv(capsysbinary, "load", str(file), *at) == (0, b"keys: 3 written, 0 kept, 0 expired\n", b"")
        loaded = contents(kv(capsysbinary, "dump", *at)[1])
        assert {key: line["count"] for (_, key), line in loaded.items()} == counts
